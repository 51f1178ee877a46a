/** A worker process. It takes one job at a time from its parent, and responds with a report. */
import { mkdirSync } from 'node:fs'
import { flushCompileCache } from 'node:module'
import type { Counters, Job, Phase, Report, RunPhase } from './jobs.ts'
import { runClients } from './clients.ts'
import { runCuts } from './cuts.ts'
import { runFlips } from './flips.ts'
import { runExclusive } from './exclusive/run.ts'
import { runFull } from './full.ts'
import { runKills } from './kills.ts'
import { runRows } from './rows.ts'
import { runSectors } from './sectors.ts'
import { runTasks } from './tasks/run.ts'

export type WorkerMessage =
  | { readonly is: 'ready' }
  | { readonly is: 'progress'; readonly figures: Counters }
  | { readonly is: 'done'; readonly job: Job; readonly report: Report }
  | { readonly is: 'failed'; readonly job: Job; readonly stack: string }

const run: Readonly<Record<Phase, RunPhase>> = {
  kills: runKills,
  cuts: runCuts,
  flips: runFlips,
  rows: runRows,
  full: runFull,
  clients: runClients,
  tasks: runTasks,
  exclusive: runExclusive,
  sectors: runSectors,
}

function send(message: WorkerMessage): void {
  // Node writes its compile cache at exit. The processes under test are killed, so each would compile the node again.
  flushCompileCache()
  process.send?.(message)
}

// If the parent is gone, it ends with all processes that it started.
process.on('disconnect', () => process.exit(1))
process.on('message', (job: Job) => {
  mkdirSync(job.dir, { recursive: true })
  run[job.phase](job, (figures) => send({ is: 'progress', figures })).then(
    (report) => send({ is: 'done', job, report }),
    (error: unknown) =>
      send({ is: 'failed', job, stack: error instanceof Error ? (error.stack ?? error.message) : String(error) }),
  )
})
send({ is: 'ready' })
