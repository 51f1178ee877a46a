/** The entry point of a stage: `node stage-process.ts ENGINE FOLDER`. It serves the benchmark's calls. */
import { serveCalls, type ChildRpc } from './calls.ts'
import type { Cost, Sample } from './cost.ts'
import type { Account } from './engine.ts'
import { engineNamed } from './engines.ts'
import { kill, type Campaign, type Ends } from './kills.ts'
import type { Delays } from './payments.ts'
import { openStage, type Stage } from './stage.ts'
import type { WorkerCalls } from './worker.ts'

const [name, dir = ''] = process.argv.slice(2)
let stage: Stage | undefined
let worker: ChildRpc<WorkerCalls> | undefined

function opened(): Stage {
  if (stage === undefined) throw new Error('the stage is not open')
  return stage
}

const handlers = {
  async open(delays: Delays): Promise<void> {
    stage = await openStage(engineNamed(name), dir, delays)
  },
  async kill(campaign: Campaign): Promise<Readonly<Record<Account, Ends>>> {
    return kill(opened(), campaign)
  },
  /** All calls measure the same worker. */
  async cost(sample: Sample): Promise<Cost> {
    if (worker === undefined) {
      worker = opened().load()
      await opened().open(worker, sample.concurrency)
    }
    return worker.call('cost', sample)
  },
  async close(): Promise<void> {
    await worker?.kill()
    await stage?.[Symbol.asyncDispose]()
  },
}
export type StageCalls = typeof handlers

serveCalls(handlers)
