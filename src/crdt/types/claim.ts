/**
 * The claim: an exclusive lease under a monotonically increasing fencing token (as Kleppmann recommends for distributed
 * locks, 2016). It is one cell, {fence, owner, until, ttlMs, since}. Among siblings, the highest (fence, origin) holds
 * the claim. A release keeps the fence and clears the owner. Acquiring consults the clock but merging does not, so
 * replicas agree on the holder regardless of clock skew.
 *
 * A claim expires when `until` has passed on the acquiring node's clock, or when that node has observed it unchanged
 * for `ttlMs`. The second rule expires a claim that was taken while a clock was ahead.
 *
 * A claim is not a lock across a partition: both sides may acquire it. This is reported as `concurrent` (a double
 * claim), and the losing side gets `stale_fence` at its next renewal. The write that supersedes both leases copies them
 * into a second cell, where they stay until the conflict is decided.
 *
 * Either side may pass the claim on before the merge, so a lease also lists the tenures that preceded it. The list is
 * bounded, and some overlaps are therefore missed: no bounded summary can tell whether a given time lies within one of
 * arbitrarily many intervals.
 */
import { SkeinError } from '../../base/errors.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { asList, asString, isNonNegativeInteger, type Value } from '../../base/encoding/value.ts'
import { pathOf, rootPath, sameDot, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import { holdsOnly } from '../change-set.ts'
import type { Cells, Change, CrdtType } from '../crdt-type-interface.ts'
import { hasArgument, integerArgument, keyArgument, type Arguments } from '../type-helpers/argument-validators.ts'
import { mostRecentFirst, valueOf, type Loser } from '../type-helpers/cell-helpers.ts'
import { compareDots, type Dot } from '../version-vector.ts'
import { timeToMs } from '../hybrid-clock.ts'
import { none } from '../../base/collections/short-lists.ts'
import { dotsOf, versionOf } from '../entry-version.ts'

export interface ClaimState {
  readonly holder: string | null
  readonly fence: number
  /** When the claim expires, as wall-clock time in milliseconds. 0 if the claim has no holder. */
  readonly until: number
}

interface Lease {
  readonly fence: number
  readonly owner: string | null
  readonly until: number
  /** Infinity if the claim was released. */
  readonly ttlMs: number
  /** When the owner acquired the claim. A release keeps this, and names the owner in `last`. */
  readonly since: number
  readonly last: string | undefined
  /** When the lease was released, or else when it expires. */
  readonly ended: number
  /** The encoded tenures that preceded this one, oldest first. */
  readonly earlier: readonly Value[]
  /** The hybrid time up to which `earlier` may be incomplete. A writer that keeps no such list has dropped all. */
  readonly horizon: number
  readonly sibling: Sibling
}

/** The time for which one owner held a claim, and the write that shows it. */
export interface Tenure {
  readonly owner: string
  readonly fence: number
  readonly fromMs: number
  readonly untilMs: number
  readonly write: Dot & { readonly time: number }
}

const overlapPath = pathOf('overlap')
/** Tenures that a claim keeps as evidence. Untuned. */
const maxOverlapping = 16
/** Preceding tenures that a lease lists. Each adds about 75 bytes to every write of the claim. Untuned. */
const maxEarlier = 16

function decodeLease(sibling: Sibling): Lease | undefined {
  const value = valueOf(sibling)
  if (typeof value !== 'object' || value === null) return undefined
  const { fence, owner, until, ttlMs, since, last, ended, earlier, horizon } = value as Readonly<Record<string, Value>>
  if (!isNonNegativeInteger(fence) || !isNonNegativeInteger(until) || (owner !== null && typeof owner !== 'string'))
    return undefined
  return {
    fence,
    owner,
    until,
    ttlMs: isNonNegativeInteger(ttlMs) ? ttlMs : Infinity,
    since: isNonNegativeInteger(since) ? since : timeToMs(sibling.time),
    last: asString(last),
    ended: isNonNegativeInteger(ended) ? ended : until,
    earlier: asList(earlier).slice(-maxEarlier),
    horizon: isNonNegativeInteger(horizon) ? horizon : sibling.time,
    sibling,
  }
}

function leasesOf(cells: Cells): readonly Lease[] {
  return cells.get(rootPath).flatMap((sibling) => decodeLease(sibling) ?? none)
}

/** A renewal or a release changes the end of a tenure, but does not make it another one. */
function nameOf({ fence, fromMs, owner }: Pick<Tenure, 'fence' | 'fromMs' | 'owner'>): string {
  return `${fence} ${fromMs} ${owner}`
}

function overlap(a: Tenure, b: Tenure): boolean {
  return a.owner !== b.owner && a.fromMs < b.untilMs && b.fromMs < a.untilMs
}

/** Returns the tenures that overlap one of another owner, oldest first, including those that later writes replaced. */
export function overlappingTenures(cells: Cells, further: readonly Tenure[] = none): readonly Tenure[] {
  const copied = cells.get(overlapPath).flatMap((sibling) => asList(valueOf(sibling)).flatMap(decodeTenure))
  if (cells.get(rootPath).length < 2 && copied.length === 0) return none
  const leases = leasesOf(cells)
  const tenures = new Map<string, Tenure>()
  for (const tenure of [...copied, ...leases.flatMap(tenureOf), ...concurrentOverlaps(leases), ...further]) {
    const first = tenures.get(nameOf(tenure)) ?? tenure
    tenures.set(nameOf(tenure), { ...first, untilMs: Math.max(first.untilMs, tenure.untilMs) })
  }
  const all = [...tenures.values()].sort((a, b) => a.fromMs - b.fromMs || compareDots(a.write, b.write))
  const overlapping = all.filter((tenure) => all.some((other) => overlap(tenure, other)))
  if (overlapping.length <= maxOverlapping) return overlapping
  // The oldest identify the conflict. A decision may have accepted all of those, so the newest pair stays too.
  const newest = overlapping.at(-1) as Tenure
  const rival = overlapping.findLast((other) => overlap(newest, other))
  return overlapping.filter((tenure, index) => index < maxOverlapping - 2 || tenure === rival || tenure === newest)
}

/**
 * Compares the histories of concurrent leases, and returns the tenures that overlap although neither side had seen the
 * other's. Tenures that followed each other are never compared, since only clock skew can make them overlap.
 */
function concurrentOverlaps(leases: readonly Lease[]): Tenure[] {
  if (leases.length < 2) return []
  const latest = latestTenures(leases)
  const sides = leases.map((lease) => {
    const live = tenureOf(lease)
    // Another side may know that a tenure was renewed or released.
    const earlier = lease.earlier
      .flatMap(decodeTenure)
      .filter((tenure) => tenure.write.time === latest.get(nameOf(tenure))?.write.time)
    return { live, earlier, names: new Set(earlier.map(nameOf)), horizon: lease.horizon }
  })
  type Side = (typeof sides)[number]
  const unseenBy = ({ names, horizon }: Side, { live, earlier }: Side): Tenure[] => [
    ...earlier.filter((tenure) => tenure.write.time > horizon && !names.has(nameOf(tenure))),
    ...live,
  ]
  return sides.flatMap((side) =>
    sides.flatMap((other) => {
      const rivals = other === side ? none : unseenBy(side, other)
      return unseenBy(other, side).filter((tenure) => rivals.some((rival) => overlap(tenure, rival)))
    }),
  )
}

/** Returns the tenures that the leases show or list, each as of its last write, by name and in the order of these writes. */
function latestTenures(leases: readonly Lease[]): Map<string, Tenure> {
  const all = leases.flatMap((lease) => [...lease.earlier.flatMap(decodeTenure), ...tenureOf(lease)])
  const latest = new Map<string, Tenure>()
  for (const tenure of all.sort((a, b) => a.write.time - b.write.time || compareDots(a.write, b.write))) {
    latest.delete(nameOf(tenure))
    latest.set(nameOf(tenure), tenure)
  }
  return latest
}

/**
 * Returns the history for a lease that supersedes all present ones. `own` names its tenure, which is not listed. Times of
 * a clock that was far ahead are left out, because they would displace all later tenures.
 */
function historyBefore(cells: Cells, { time }: Change, own: string | undefined): Pick<Lease, 'earlier' | 'horizon'> {
  const leases = leasesOf(cells)
  const tenures = [...latestTenures(leases).values()].filter(
    (tenure) => nameOf(tenure) !== own && tenure.write.time <= time,
  )
  const droppedTime = tenures.at(-maxEarlier - 1)?.write.time ?? 0
  return {
    earlier: tenures.slice(-maxEarlier).map(encodeTenure),
    horizon: leases.reduce((max, { horizon }) => Math.max(max, Math.min(horizon, time)), droppedTime),
  }
}

function tenureOf(lease: Lease): Tenure[] {
  const owner = lease.owner ?? lease.last
  if (owner === undefined) return []
  const { origin, seq, time } = lease.sibling
  return [{ owner, fence: lease.fence, fromMs: lease.since, untilMs: lease.ended, write: { origin, seq, time } }]
}

function encodeTenure({ owner, fence, fromMs, untilMs, write }: Tenure): Value {
  return [owner, versionOf(new Map([[write.origin, write.seq]])), write.time, fence, fromMs, untilMs]
}

function decodeTenure(value: Value): Tenure[] {
  const [owner, version, ...numbers] = asList(value)
  const [dot] = dotsOf(asString(version) ?? '') ?? none
  if (typeof owner !== 'string' || dot === undefined || numbers.length !== 4) return []
  if (!numbers.every(isNonNegativeInteger)) return []
  const [time, fence, fromMs, untilMs] = numbers as [number, number, number, number]
  return [{ owner, fence, fromMs, untilMs, write: { ...dot, time } }]
}

/**
 * Call this before a write supersedes the leases, so that it does not erase the evidence of a double claim. If the write
 * grants a tenure, that can itself overlap a lease that has lost in the merge while its owner was still at work.
 */
function keepOverlap(cells: Cells, change: Change, granted?: Tenure): void {
  if (cells.get(rootPath).length < 2) return
  const isDisplaced = (lease: Lease): boolean =>
    lease.owner !== granted?.owner && activeLease(lease, change) !== undefined
  const tenures = overlappingTenures(
    cells,
    granted !== undefined && leasesOf(cells).some(isDisplaced) ? [granted] : none,
  )
  if (tenures.length > 0) change.put(overlapPath, tenures.map(encodeTenure))
}

/**
 * Returns the lease that `owner` can be granted in place of the present holder: its own, if both still hold a lease that
 * is part of the double claim.
 */
function leaseToGrant(cells: Cells, owner: string | undefined): Lease | undefined {
  const visible = highestLease(cells.get(rootPath))
  const tenures = overlappingTenures(cells)
  const isRival = (lease: Lease | undefined): boolean =>
    tenures.some((tenure) => tenure.owner === lease?.owner && tenure.fence === lease.fence)
  const own = highestLease(cells.get(rootPath).filter((sibling) => decodeLease(sibling)?.owner === owner))
  return visible?.owner !== owner && isRival(visible) && isRival(own) ? own : undefined
}

/** Returns the state in which `settleDoubleClaim` leaves a claim. */
export function claimAfterSettling(cells: Cells, owner: string | undefined): ClaimState {
  const granted = leaseToGrant(cells, owner)
  const state = claim.read(cells).value
  return granted === undefined ? state : { holder: granted.owner, fence: state.fence + 1, until: granted.until }
}

/**
 * Ends a double claim, in favour of `owner` if one is given. The lease with the highest fence is never just removed, so
 * two concurrent decisions cannot leave the claim without its fence.
 */
export function settleDoubleClaim(cells: Cells, change: Change, owner: string | undefined): void {
  const granted = leaseToGrant(cells, owner)
  const visible = highestLease(cells.get(rootPath))
  const others = cells.get(rootPath).filter((sibling) => !sameDot(sibling, visible?.sibling ?? sibling))
  if (granted !== undefined && visible !== undefined) {
    const { until, ttlMs, since } = granted
    const history = historyBefore(cells, change, tenureOf(granted).map(nameOf)[0])
    change.put(rootPath, { fence: visible.fence + 1, owner: granted.owner, until, ttlMs, since, ...history })
  } else if (others.length > 0) change.remove(rootPath, others)
  if (cells.get(overlapPath).length > 0) change.remove(overlapPath)
}

function outranks(a: Lease, b: Lease): boolean {
  if (a.fence !== b.fence) return a.fence > b.fence
  if (a.sibling.origin !== b.sibling.origin) return a.sibling.origin > b.sibling.origin
  return a.sibling.seq > b.sibling.seq
}

function highestLease(siblings: Siblings): Lease | undefined {
  let best: Lease | undefined
  for (const sibling of siblings) {
    const lease = decodeLease(sibling)
    if (lease !== undefined && (best === undefined || outranks(lease, best))) best = lease
  }
  return best
}

function write(cells: Cells, change: Change, value: Value, granted?: Tenure): void {
  const bytes = encodeValue(value)
  if (holdsOnly(cells.get(rootPath), bytes)) return
  keepOverlap(cells, change, granted)
  change.putBytes(rootPath, bytes)
}

function writeHolder(cells: Cells, change: Change, fence: number, owner: string, ttlMs: number): Value {
  const until = Math.floor(change.nowMs) + ttlMs
  const lease = highestLease(cells.get(rootPath))
  const since = lease?.fence === fence && lease.owner === owner ? lease.since : Math.floor(change.nowMs)
  const { origin, seq, time } = change
  const tenure = { owner, fence, fromMs: since, untilMs: until, write: { origin, seq, time } }
  write(cells, change, { fence, owner, until, ttlMs, since, ...historyBefore(cells, change, nameOf(tenure)) }, tenure)
  return { holder: owner, fence, until }
}

function release(cells: Cells, change: Change, { fence, owner, since, until }: Lease): void {
  const tenure = owner !== null && { since, last: owner, ended: Math.min(until, Math.floor(change.nowMs)) }
  const history = historyBefore(cells, change, owner === null ? undefined : nameOf({ fence, owner, fromMs: since }))
  write(cells, change, { fence, owner: null, until: 0, ...tenure, ...history })
}

function ownerOf(change: Change, args: Arguments): string {
  return hasArgument(args, 'owner') ? keyArgument(args, 'owner') : change.agent
}

function ttlOf(change: Change, args: Arguments): number {
  return integerArgument(args, 'ttlMs', { min: 1, max: Number.MAX_SAFE_INTEGER - Math.floor(change.nowMs) })
}

/**
 * Formats the remaining time for a user who is deciding whether to wait. Like all times of a claim, it is based on this
 * node's clock.
 */
function formatTimeLeft(ms: number): string {
  if (ms < 1000) return 'less than a second'
  const units = [
    [86_400_000, 'd'],
    [3_600_000, 'h'],
    [60_000, 'min'],
    [1000, 's'],
  ] as const
  // Use the largest unit that fits at least twice, and round up. So 1.5 minutes prints as 90 seconds, and 3.5 minutes
  // as 4 minutes.
  const [unitMs, unit] = units.find(([sizeMs]) => ms >= 2 * sizeMs) ?? [1000, 's']
  return `another ${Math.ceil(ms / unitMs)} ${unit}`
}

/** Returns the holder and remaining time as seen by this node, or undefined if the claim is free. */
function activeLease(lease: Lease | undefined, change: Change): ActiveLease | undefined {
  if (lease === undefined || lease.owner === null || lease.until < change.nowMs) return undefined
  const leftMs = Math.min(lease.until - change.nowMs, lease.ttlMs - change.unchangedMs(lease.sibling))
  return leftMs < 0 ? undefined : { owner: lease.owner, fence: lease.fence, leftMs }
}

interface ActiveLease {
  readonly owner: string
  readonly fence: number
  readonly leftMs: number
}

function claimHeld({ owner, fence, leftMs }: ActiveLease, nowMs: number): SkeinError {
  const message = `held by ${owner} for ${formatTimeLeft(leftMs)}`
  return new SkeinError('claim_held', message, { holder: owner, fence, until: nowMs + leftMs })
}

function staleFence(fence: number, lease: Lease | undefined): SkeinError {
  const now =
    lease === undefined
      ? 'it was never claimed'
      : `the current fence is ${lease.fence}, held by ${lease.owner ?? 'no agent'}`
  return new SkeinError('stale_fence', `fence ${fence} is stale: ${now}`, {
    fence: lease?.fence ?? 0,
    holder: lease?.owner ?? null,
  })
}

/** Returns the current lease. Throws unless `fence` is the latest and belongs to `owner`. */
function requireHolder(cells: Cells, fence: number, owner: string): Lease {
  const lease = highestLease(cells.get(rootPath))
  if (lease?.fence === fence && lease.owner === owner) return lease
  throw staleFence(fence, lease)
}

export const claim: CrdtType<ClaimState> = {
  id: 8,
  name: 'claim',
  merge: 'the highest fence wins; a second live holder is reported as concurrent',
  sendsAfterDurable: true,
  tracksAge: true,
  dependsOnAbsence: () => true,
  operations: {
    /** Acquires the claim. If the same owner already holds it, renews it under the same fencing token. */
    acquire: {
      parameters: ['ttlMs'],
      options: ['owner'],
      run(cells, change, args) {
        const ttlMs = ttlOf(change, args)
        const owner = ownerOf(change, args)
        const lease = highestLease(cells.get(rootPath))
        const live = activeLease(lease, change)
        if (live !== undefined && live.owner !== owner) throw claimHeld(live, change.nowMs)
        const fence = live?.fence ?? (lease?.fence ?? 0) + 1
        if (fence > Number.MAX_SAFE_INTEGER) {
          throw new SkeinError('out_of_range', 'the fence would exceed the safe integer range')
        }
        return writeHolder(cells, change, fence, owner, ttlMs)
      },
    },
    /** An expired claim can be renewed as long as no other owner has acquired it. */
    renew: {
      parameters: ['fence', 'ttlMs'],
      options: ['owner'],
      run(cells, change, args) {
        const fence = integerArgument(args, 'fence', { min: 1 })
        const ttlMs = ttlOf(change, args)
        const owner = ownerOf(change, args)
        requireHolder(cells, fence, owner)
        return writeHolder(cells, change, fence, owner, ttlMs)
      },
    },
    /**
     * Throws `stale_fence` unless the owner still holds the claim, and writes nothing. In a transaction, this makes all
     * other writes conditional on the claim.
     */
    check: {
      parameters: ['fence'],
      options: ['owner'],
      run(cells, change, args) {
        const fence = integerArgument(args, 'fence', { min: 1 })
        const owner = ownerOf(change, args)
        const lease = requireHolder(cells, fence, owner)
        if (activeLease(lease, change) !== undefined) return
        throw new SkeinError('stale_fence', `fence ${fence} has expired`, { fence, holder: null })
      },
    },
    release: {
      parameters: ['fence'],
      options: ['owner'],
      run(cells, change, args) {
        const fence = integerArgument(args, 'fence', { min: 1 })
        const owner = ownerOf(change, args)
        const lease = highestLease(cells.get(rootPath))
        if (lease === undefined || lease.fence !== fence) throw staleFence(fence, lease)
        if (lease.owner === null) return
        if (lease.owner !== owner) throw staleFence(fence, lease)
        release(cells, change, lease)
      },
    },
    /**
     * Removes a claim that will never be acquired again, including its fencing token. Without this operation, an
     * application that uses one claim per task would keep an entry for every task that ever existed.
     */
    forget: {
      parameters: [],
      run(cells, change) {
        const lease = highestLease(cells.get(rootPath))
        const live = activeLease(lease, change)
        if (live !== undefined) throw claimHeld(live, change.nowMs)
        keepOverlap(cells, change)
        change.remove(rootPath)
      },
    },
  },
  winner: (siblings) => highestLease(siblings)?.sibling,
  fenceOf: (sibling) => decodeLease(sibling)?.fence ?? 0,
  read(cells) {
    const siblings = cells.get(rootPath)
    const lease = highestLease(siblings)
    if (lease === undefined) return { value: { holder: null, fence: 0, until: 0 }, concurrent: [] }
    const losers: Loser[] = []
    for (const sibling of siblings) {
      if (sibling === lease.sibling) continue
      const other = decodeLease(sibling)
      if (other === undefined || other.owner === null) continue
      losers.push({ sibling, reported: { holder: other.owner, fence: other.fence, until: other.until } })
    }
    return {
      value: { holder: lease.owner, fence: lease.fence, until: lease.until },
      concurrent: mostRecentFirst(losers),
    }
  },
  /**
   * Deleting a claim only releases it, whoever holds it. The fencing token stays, so that the next holder does not get
   * a token that was already issued.
   */
  delete(cells, change) {
    const lease = highestLease(cells.get(rootPath))
    if (lease === undefined) change.remove(rootPath)
    else if (lease.owner !== null || cells.get(rootPath).length > 1) release(cells, change, lease)
  },
}
