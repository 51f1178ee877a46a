/**
 * Finds the writes of this node that peers reject, and that therefore keep a space from replicating. Only Skein 0.9 and
 * earlier committed such writes; see `maxStoredExpiry`.
 *
 * A purge of their entries lets the space replicate again. It takes the deltas out of the log, so peers fetch a snapshot
 * instead, and it takes the values out of that snapshot.
 */
import { SkeinError } from '../../../base/errors.ts'
import { hasDot } from '../../../crdt/cell-model-and-merge.ts'
import { decodeDelta, decodeStoredDelta, type Delta } from '../../../crdt/delta.ts'
import { nodeOf, type Dot } from '../../../crdt/version-vector.ts'
import { decodeExpiryKey } from '../../../replica/indexes/expiry-index.ts'
import type { LogEntry } from '../../../replica/log/origin-delta-log.ts'
import type { Replica } from '../../../replica/replica.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'

/**
 * Returns the sorted keys of the entries to purge, which may have been deleted since, or undefined if there is no such
 * write. The list is empty if this node cannot read the write either.
 */
export async function findUndecodableWrites(
  { replica, store }: Pick<NodeCore, 'replica' | 'store'>,
  space: Space,
): Promise<readonly string[] | undefined> {
  const next = space.damage.unlessDamaged(() => nextDeltasForPeers(replica, space)) ?? []
  const rejected = next.filter((logged) => decodeUnlessMalformed(decodeDelta, logged) === undefined)
  const writes = rejected.flatMap((logged) => decodeUnlessMalformed(decodeStoredDelta, logged)?.writes ?? [])
  const keys = new Set(writes.flatMap(({ key, expires }) => (Number.isSafeInteger(expires) ? [] : key)))
  if (space.expiries.nextMs !== Infinity) {
    for await (const rows of store.range({ ...space.expiries.undecodableRange, expectedRows: 1, isLenient: true })) {
      for (const [rowKey] of rows) {
        const { key, name, dot } = decodeExpiryKey(rowKey).expiring
        // The row outlives its value until the next checkpoint.
        const isLive = (): boolean => !space.deleted && hasDot(replica.read(space).entry(key).at(name), dot)
        if (space.damage.unlessDamaged(isLive) === true) keys.add(key)
      }
    }
  }
  return rejected.length + keys.size === 0 ? undefined : [...keys].sort()
}

/** A peer applies an origin's deltas in order, so only the first one that it lacks can be what holds it up. */
function nextDeltasForPeers({ frontier, ownOrigin }: Replica, space: Space): readonly (Dot & LogEntry)[] {
  const peers = frontier.waitedFor(space.id)
  return [...space.logs].flatMap(([origin, log]) => {
    if (nodeOf(origin) !== nodeOf(ownOrigin)) return []
    const seqs = new Set(peers.map((peer) => frontier.storedBy(space.id, peer, origin) + 1))
    return [...seqs].flatMap((seq) => {
      const entry = log.entry(seq)
      return entry === undefined ? [] : { ...entry, origin, seq }
    })
  })
}

function decodeUnlessMalformed(decode: typeof decodeDelta, { origin, seq, body }: Dot & LogEntry): Delta | undefined {
  try {
    return decode(origin, seq, body)
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    return undefined
  }
}
