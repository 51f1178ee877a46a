/** A worker process of a campaign. It runs the given seeds, and reports the result of each. */
import { runSeed, type SeedReport, type Workload } from './campaign.test-kit.ts'

export interface Share {
  readonly first: number
  readonly last: number
  readonly corruptionRate: number
  readonly work: Workload
}

export type WorkerMessage = { readonly kind: 'idle' } | { readonly kind: 'report'; readonly report: SeedReport }

const say = (message: WorkerMessage): void => {
  process.send?.(message)
}

process.on('message', ({ first, last, corruptionRate, work }: Share) => {
  for (let seed = first; seed <= last; seed++) say({ kind: 'report', report: runSeed(seed, corruptionRate, work) })
  say({ kind: 'idle' })
})
process.on('disconnect', () => process.exit(0))
say({ kind: 'idle' })
