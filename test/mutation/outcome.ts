import { stripVTControlCharacters } from 'node:util'

export type Outcome = 'passed' | 'failed' | 'timed out'

/** Judges a run of vitest that stops at its first failure. A run without an exit code was killed because it hung. */
export function outcomeOf({ code, output }: { readonly code: number | null; readonly output: string }): Outcome {
  if (code === 0) return 'passed'
  const hasTimedOut = code === null || /^\w*Error: (?:Test|Hook) timed out in/m.test(stripVTControlCharacters(output))
  return hasTimedOut ? 'timed out' : 'failed'
}
