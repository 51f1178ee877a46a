/**
 * Schedules pushes to the git remote. Every member knows the fleet's recent pushes, so all observe one rate limit
 * without coordination. Each member also has its own wall-clock time slot in which it fetches and pushes, so pushes
 * rarely collide and get rejected.
 */

/**
 * A rate limit for pushes. A push is allowed if the fleet has made fewer than `maxPushes` pushes in the last minute,
 * and no push in the last `quietMs`.
 */
export interface Pace {
  readonly maxPushes: number
  readonly quietMs: number
}

/**
 * The rate limit for pushes that join the fleet or change a key. GitHub recommends at most six pushes per minute per
 * repository. These pushes may use all six, because they are rare and an operator is waiting for them.
 */
export const joinPace: Pace = { maxPushes: 6, quietMs: 0 }
/**
 * The rate limit for pushes that a caller waits for, such as claims. It leaves headroom for developers, who push to the
 * same repository.
 */
export const claimPace: Pace = { maxPushes: 4, quietMs: 0 }
/**
 * The rate limit for pushes of ordinary changes. `quietMs` keeps these pushes from using the whole allowance, so that a
 * claim, whose caller is waiting, can usually be pushed soon.
 */
export const changePace: Pace = { maxPushes: 4, quietMs: 30_000 }
const minuteMs = 60_000
/**
 * The length of the time slot in which one member fetches and pushes. Measured: a fetch and a push take 1.2 s over the
 * internet.
 */
export const pushSlotMs = 2_000

/**
 * Returns the start of a member's next time slot. Members that have never pushed share one slot. If no member has
 * pushed yet, returns the current time.
 */
export function nextPushMs(members: readonly string[], member: string, nowMs: number): number {
  if (members.length === 0) return nowMs
  const slot = members.includes(member) ? members.toSorted().indexOf(member) : members.length
  const cycleMs = (members.length + 1) * pushSlotMs
  return nowMs + cycleMs - ((nowMs + cycleMs - slot * pushSlotMs) % cycleMs)
}

/**
 * Reports whether the limit allows a push now. `pushes` has the times of the fleet's recent pushes, including rejected
 * ones, oldest first.
 */
export function mayPush(pushes: readonly number[], { maxPushes, quietMs }: Pace, nowMs: number): boolean {
  const isFull = (pushes.at(-maxPushes) ?? -Infinity) > nowMs - minuteMs
  return !isFull && (pushes.at(-1) ?? -Infinity) <= nowMs - quietMs
}
