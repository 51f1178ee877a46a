/**
 * Seeds that fail today, each with the property that it violates. docs/internals/decisions/conflicts.md describes the
 * kinds of failure. A change that fixes one removes it from this list, and adds a regression test.
 */
import type { Work } from '../simulation/campaign.test-kit.ts'
import type { rules } from '../simulation/rules.ts'

interface KnownFailure {
  readonly seed: number
  readonly violates: keyof typeof rules
}

/** Histories of the conflict oracle. `node scripts/test/shrink-history.ts SEED` shows the steps that fail. */
export const failingHistories: readonly KnownFailure[] = [
  { seed: 205, violates: 'withdrawn rules' },
  { seed: 283, violates: 'lasting conflicts' },
  { seed: 280576297, violates: 'lasting conflicts' },
  { seed: 500000154, violates: 'lasting conflicts' },
  { seed: 600000323, violates: 'discarded writes' },
  { seed: 600000375, violates: 'decidable conflicts' },
  { seed: 700000297, violates: 'decidable conflicts' },
  { seed: 700000382, violates: 'later writes' },
  { seed: 900000140, violates: 'conflicts' },
  { seed: 900000403, violates: 'lasting conflicts' },
  { seed: 910000419, violates: 'lasting conflicts' },
  { seed: 920000085, violates: 'disputed cells' },
  { seed: 920000715, violates: 'lasting conflicts' },
  { seed: 930000159, violates: 'conflicts' },
  { seed: 930000162, violates: 'decidable conflicts' },
  { seed: 930000165, violates: 'decidable conflicts' },
  { seed: 930000169, violates: 'later writes' },
  { seed: 930000221, violates: 'lasting conflicts' },
]

/** Simulated fleets. `npm run test:suite -- simulation --WORK --shrink SEED` shows the actions that fail. */
export const failingSimulations: readonly (KnownFailure & { readonly work: Work })[] = [
  { seed: 7700037, work: 'conflicts', violates: 'lasting conflicts' },
]
