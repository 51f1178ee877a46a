/**
 * The membership rules for leaves. A leaf is a node without an address, such as a job of `skein run`. No member can
 * dial it, so it attaches itself to one host, and names that host in its member record.
 *
 * The leaf probes its host, and moves to another when that one stops answering. The host watches the leaf on behalf of
 * the fleet, and passes each membership update on to it. Other members never probe the leaf.
 */
import type { NodeId } from '../wire/frame-types.ts'
import { isActive, isLeaf, type KnownMember, type MemberTable } from './member-table.ts'
import type { MembershipTiming } from './swim-timing.ts'

/** A leaf looks for another host after this many probes in a row that its own has not acked. */
export const maxMissedProbes = 2
/** A leaf pings its host in every period. After this many periods of silence, the host pings the leaf. */
const pingAfterPeriods = 2
/** After this many periods of silence, the host suspects the leaf. A leaf that moves has done so by then. */
const suspectAfterPeriods = 4

/**
 * Chooses a leaf's host among its links. The leaf stays with `current` while that answers, unless it is diskless and a
 * host with a disk is linked, which is likely to run for longer.
 */
export function chooseLeafHost(
  members: MemberTable,
  current: NodeId | undefined,
  isSilent: boolean,
): NodeId | undefined {
  const usable = [...members.linked].filter((member) => {
    if (member.node === current) return isActive(member) && !isSilent
    return member.state === 'alive' && !isLeaf(member)
  })
  const durable = usable.filter(({ isDiskless }) => !isDiskless)
  const candidates = durable.length > 0 ? durable : usable
  if (candidates.some(({ node }) => node === current)) return current
  return candidates.sort((a, b) => b.heardMs - a.heardMs)[0]?.node ?? current
}

/**
 * Decides what the node `self` does in this period about a leaf that it lists as alive. `orphaned` means that the
 * leaf's host is gone, so that no member will report on the leaf unless it finds a new host.
 */
export function checkLeaf(
  leaf: KnownMember,
  self: Pick<KnownMember, 'node' | 'address'>,
  members: MemberTable,
  nowMs: number,
  { periodMs, exchangeMs }: Pick<MembershipTiming, 'periodMs' | 'exchangeMs'>,
): 'ping' | 'suspect' | 'orphaned' | undefined {
  const named = leaf.host && members.get(leaf.host)
  const host = named !== undefined && isLeaf(named) ? undefined : named
  if (host !== undefined && isActive(host)) return undefined
  const silentMs = nowMs - Math.max(leaf.heardMs, leaf.sinceMs)
  if (leaf.host === self.node || members.linked.has(leaf)) {
    if (silentMs >= suspectAfterPeriods * periodMs) return 'suspect'
    return silentMs >= pingAfterPeriods * periodMs ? 'ping' : undefined
  }
  if (host !== undefined) return 'orphaned'
  // The leaf names no host that is known here. A suspicion makes it show that it still runs.
  return !isLeaf(self) && silentMs >= exchangeMs ? 'suspect' : undefined
}
