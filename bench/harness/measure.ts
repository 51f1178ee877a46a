/** Summaries of the values that rounds have measured. */
import type { Spread } from './scenario.ts'

export function spread(values: readonly number[]): Spread {
  const sorted = values.toSorted((a, b) => a - b)
  const middle = sorted.length >> 1
  const upper = sorted[middle] ?? NaN
  const median = sorted.length % 2 === 1 ? upper : ((sorted[middle - 1] ?? NaN) + upper) / 2
  return { median, low: sorted[0] ?? NaN, high: sorted.at(-1) ?? NaN, rounds: sorted.length }
}

export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) * share)] ?? Number.NaN
}

export function exactly(value: number): Spread {
  return spread([value])
}
