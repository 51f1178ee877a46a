/**
 * Decides which members count as unreachable, for the status, the health report, the metrics and the console. A node
 * cannot tell a member that is down from one beyond a partition, so the description always names both causes.
 */

interface MemberSummary {
  readonly state: string
  readonly linked: boolean
  readonly onRoster: boolean
  readonly diskless?: boolean | undefined
  readonly unreachableForMs?: number | undefined
}

export interface Outage<Member> {
  readonly members: readonly Member[]
  /** The size of the fleet, including this node and the unreachable members. */
  readonly fleetSize: number
  /** For how long all of the members have been unreachable, if that is known. */
  readonly forMs: number | undefined
}

export function isReachable({ linked, state }: MemberSummary): boolean {
  return linked || state === 'alive' || state === 'suspect'
}

/** Reports whether the fleet is incomplete without the member. A diskless member that is dead will not return. */
export function isExpected(member: MemberSummary): boolean {
  const { state, onRoster, diskless = false } = member
  return state !== 'left' && (isReachable(member) || onRoster || (state === 'dead' && !diskless))
}

/** Returns the expected members that are unreachable, or undefined if there are none. */
export function findOutage<Member extends MemberSummary>(peers: readonly Member[]): Outage<Member> | undefined {
  const expected = peers.filter(isExpected)
  const members = expected.filter((member) => !isReachable(member))
  if (members.length === 0) return undefined
  const durations = members.flatMap(({ unreachableForMs }) => unreachableForMs ?? [])
  return { members, fleetSize: expected.length + 1, forMs: durations.length === 0 ? undefined : Math.min(...durations) }
}

/** Returns `2 of 4 nodes unreachable since 18:34 (down, or a partition)`. The caller formats `since` in its time zone. */
export function outageText(count: number, fleetSize: number, since?: string): string {
  return `${count} of ${fleetSize} nodes unreachable${since === undefined ? '' : ` since ${since}`} (down, or a partition)`
}
