/**
 * Schedules pushes to the git remote. Every member knows the fleet's recent pushes, so all observe one rate limit
 * without coordination. Each member also has its own wall-clock time slot in which it fetches and pushes, so pushes
 * rarely collide and get rejected.
 */

/** A push waits until the fleet has made fewer than `most` pushes in the last minute, and none for `quietMs`. */
export interface Pace {
  readonly most: number
  readonly quietMs: number
}

/**
 * GitHub recommends at most six pushes per minute per repository. A join or a key change may use all six: it is rare,
 * and an operator is waiting for it.
 */
export const newcomerPace: Pace = { most: 6, quietMs: 0 }
/** Leaves headroom for developers, who push to the same repository. */
export const claimPace: Pace = { most: 4, quietMs: 0 }
/** The quiet period leaves pushes available for claims, which callers wait for. */
export const changePace: Pace = { most: 4, quietMs: 30_000 }
const minuteMs = 60_000
/** The length of a slot. Measured: a fetch and a push take 1.2 s over the internet. */
export const pushSlotMs = 2_000

/**
 * Returns the start of a member's next slot. Members that have never pushed share one slot, and the first member does
 * not wait.
 */
export function nextTurnMs(members: readonly string[], member: string, nowMs: number): number {
  if (members.length === 0) return nowMs
  const slot = members.includes(member) ? members.toSorted().indexOf(member) : members.length
  const cycleMs = (members.length + 1) * pushSlotMs
  return nowMs + cycleMs - ((nowMs + cycleMs - slot * pushSlotMs) % cycleMs)
}

/**
 * Reports whether the limit allows a push now. `pushes` has the times of the fleet's recent pushes, including rejected
 * ones, oldest first.
 */
export function mayPush(pushes: readonly number[], { most, quietMs }: Pace, nowMs: number): boolean {
  const isFull = (pushes.at(-most) ?? -Infinity) > nowMs - minuteMs
  return !isFull && (pushes.at(-1) ?? -Infinity) <= nowMs - quietMs
}
