/**
 * Seeds that fail today, each with the property that it violates. docs/internals/decisions/conflicts.md describes the
 * kinds of failure. A change that fixes one removes it from this list, and adds a regression test.
 */
import type { rules } from '../simulation/rules.ts'

interface KnownFailure {
  readonly seed: number
  readonly violates: keyof typeof rules
}

/** Histories of the conflict oracle. `node scripts/test/shrink-history.ts SEED` shows the steps that fail. */
export const failingHistories: readonly KnownFailure[] = [
  { seed: 41001168, violates: 'lasting conflicts' },
  { seed: 74000053, violates: 'repeated values' },
  { seed: 74000145, violates: 'decidable conflicts' },
  { seed: 74000149, violates: 'later writes' },
  { seed: 74000477, violates: 'decidable conflicts' },
]
