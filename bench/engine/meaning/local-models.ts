/** Measures the two local models of the guide in a real node: what they find, what they cost, and whom they delay. */
import { spawn } from 'node:child_process'
import { homedir } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../packages/client/local/index.ts'
import type { SkeinClient } from '../../../packages/client/index.ts'
import { memoryOf } from '../../../packages/memory/client.ts'
import { entryOf, keyOfText } from '../../../packages/memory/storage-layout.ts'
import { embeddingsModel } from '../../../test/e2e/models/real-models.ts'
import { daemon } from '../../../test/support/cli/cli.test-kit.ts'
import { modelProcessOf } from '../../../test/support/memory/processes.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { usageOf } from '../../convergence/usage.ts'
import { memoryRounds } from './compared-memories.ts'
import { contradicting } from './labelled-memories.ts'

const pollMs = 100
/** This only ends a hang. */
const waitTimeoutMs = 1_800_000
/** The detector and the other busy process take turns, so that a change in the machine's load affects both. */
const turns = 5
const turnMs = 2_000
/** Enough to keep the detector busy for a turn. */
const pairsPerTurn = 24

interface Figure {
  readonly name: string
  readonly value: number
  readonly goal?: readonly ['at least' | 'at most', number]
}

/** Prints the figures, and returns whether they meet their goals. It reads the usage of processes from Linux. */
export async function measureLocalModels(conflictModel: string, isVerbose: boolean): Promise<boolean> {
  await using folder = await temporaryDir()
  const flags = ['--dir', folder.dir, '--embeddings-model', embeddingsModel, '--conflict-model', conflictModel]
  await using node = await daemon(flags, { environment: { HOME: homedir() } })
  await using client = await connect({ node: node.ready.http })
  await waitUntil(() => {
    if (node.log().includes('model failed')) throw new Error(`a model did not load:\n${node.log()}`)
    return node.log().split('model loaded').length > 2
  })
  const detector = [modelProcessOf(node.child.pid!, 'contradiction')]
  const loaded = usageOf(detector)

  const rounds = memoryRounds()
  for (const memories of rounds) {
    await memoryOf(client).addAll(memories)
    await waitUntil(() => isExamined(client))
  }
  const facts = rounds.flat().length
  const cpuSeconds = usageOf(detector).cpuSeconds - loaded.cpuSeconds
  const alarms = await Array.fromAsync(client.conflicts.list())
  const labelled = contradicting.map(([about, text, rival, rivalAbout = about]) => [
    entryOf(about, keyOfText(text)),
    entryOf(rivalAbout, keyOfText(rival)),
  ])
  const found = alarms.filter(({ keys }) => labelled.some((pair) => pair.every((key) => keys.includes(key))))
  if (isVerbose) for (const alarm of alarms) console.log(found.includes(alarm) ? 'found' : 'false', alarm.summary)

  const { besideDetector, besideOther } = await compareDelays(client)
  const figures: readonly Figure[] = [
    { name: `contradictions found, of ${labelled.length}`, value: found.length, goal: ['at least', 17] },
    { name: `false alarms, in ${facts} facts`, value: alarms.length - found.length, goal: ['at most', 2] },
    { name: "the detector's processor time per fact, s", value: cpuSeconds / facts, goal: ['at most', 0.2] },
    { name: "the detector's peak memory, GB", value: usageOf(detector).peakBytes / 1e9, goal: ['at most', 1.5] },
    { name: 'median call beside the detector, ms', value: besideDetector },
    { name: 'median call beside another busy process, ms', value: besideOther },
    // The margin is for noise. A model in the node's own thread would make this about a hundred.
    { name: 'ratio of the two', value: besideDetector / besideOther, goal: ['at most', 1.25] },
  ]
  console.log(`${conflictModel}, with ${embeddingsModel}\n\n| Figure | Value | Goal |\n| --- | --- | --- |`)
  for (const figure of figures) {
    const goal = `${figure.goal?.join(' ') ?? ''}${meetsGoal(figure) ? '' : ': MISSED'}`
    console.log(`| ${figure.name} | ${Number(figure.value.toPrecision(3))} | ${goal} |`)
  }
  return figures.every(meetsGoal)
}

function meetsGoal({ value, goal }: Figure): boolean {
  return goal === undefined || (goal[0] === 'at least' ? value >= goal[1] : value <= goal[1])
}

async function waitUntil(isDone: () => boolean | Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + waitTimeoutMs; !(await isDone()); await sleep(pollMs))
    if (performance.now() > endMs) throw new Error('the models have made no progress')
}

async function isExamined(client: SkeinClient): Promise<boolean> {
  return (await client.conflicts.stats()).every(({ pending }) => pending === 0)
}

/** Returns the median time of a write and a read, while the detector works and while a process spins instead. */
async function compareDelays(client: SkeinClient): Promise<Record<'besideDetector' | 'besideOther', number>> {
  const withDetector: number[] = []
  const withOther: number[] = []
  const record = client.space('probe').record('probe')
  const timeCalls = async (times: number[]): Promise<void> => {
    for (const endMs = performance.now() + turnMs; performance.now() < endMs; await sleep(5)) {
      const startMs = performance.now()
      await record.set({ count: times.length })
      await record.get()
      times.push(performance.now() - startMs)
    }
  }
  for (let turn = 0; turn < turns; turn++) {
    const subjects = Array.from({ length: pairsPerTurn }, (_, at) => `customers/${turn}-${at}`)
    const texts = ['lives in Lima', 'lives in Oslo']
    await memoryOf(client).addAll(subjects.flatMap((about) => texts.map((text) => ({ about, text }))))
    await timeCalls(withDetector)
    await waitUntil(() => isExamined(client))
    const spin = `for (const end = Date.now() + ${2 * turnMs}; Date.now() < end; );`
    using _busy = spawn(process.execPath, ['--eval', spin], { stdio: 'ignore' })
    await timeCalls(withOther)
  }
  const median = (times: readonly number[]): number => times.toSorted((a, b) => a - b)[times.length >> 1] ?? NaN
  return { besideDetector: median(withDetector), besideOther: median(withOther) }
}
