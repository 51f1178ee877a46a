/** The delay before a resource that keeps failing is started again. The values are those of Kubernetes. */
import type { Difference } from '@skein/core/tasks'
import type { EarlierRepair } from './repair-policy.ts'

const minDelayMs = 10_000
const maxDelayMs = 300_000
/** A resource that has run for this long has recovered, and its next delay is the shortest again. */
export const recoveredMs = 600_000

/** Returns twice the time for which the resource was down before its last start. `earlier` has the latest repair first. */
export function restartDelayMs({ since }: Pick<Difference, 'since'>, earlier: readonly EarlierRepair[]): number {
  const last = earlier.find(({ state, hasActed }) => state === 'done' && hasActed)
  if (last?.difference === undefined || since - last.at >= recoveredMs) return minDelayMs
  return Math.min(Math.max(2 * (last.at - last.difference.since), minDelayMs), maxDelayMs)
}
