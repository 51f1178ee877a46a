/**
 * Tracks how long this node has known that it is missing deltas. It learns of missing deltas when members report what
 * they have stored. The age of a missing delta counts from the first report that included it.
 */
import type { Dot, OriginId, ReadonlyVector } from '../../../crdt/version-vector.ts'

/** A space, of which only the version vector is needed. */
interface VersionedSpace {
  readonly vector: ReadonlyVector
}

/** Records that this node learned at `atMs` that an origin has written deltas up to sequence number `seq`. */
interface Observation {
  readonly seq: number
  readonly atMs: number
}

/**
 * The relative precision with which the age of missing deltas is tracked. The longer deltas have been missing, the
 * fewer peer reports are recorded: after an hour, at most one every 15 minutes. Tracking a week of lag therefore takes
 * only a few dozen records.
 */
const precision = 1 / 4

export class GapAges {
  readonly #observations = new WeakMap<VersionedSpace, Map<OriginId, readonly Observation[]>>()

  /**
   * Records that a member has stored this dot. If this node is missing any delta of that origin up to the dot, returns
   * the time since which that has been known. Otherwise returns undefined.
   */
  since(space: VersionedSpace, { origin, seq }: Dot, nowMs: number): number | undefined {
    const localSeq = space.vector.get(origin) ?? 0
    let origins = this.#observations.get(space)
    if (seq <= localSeq) {
      if ((origins?.get(origin)?.at(-1)?.seq ?? Infinity) <= localSeq) origins?.delete(origin)
      return undefined
    }
    if (origins === undefined) this.#observations.set(space, (origins = new Map<OriginId, readonly Observation[]>()))
    const open = (origins.get(origin) ?? []).filter((observation) => observation.seq > localSeq)
    const oldest = open[0] ?? { seq, atMs: nowMs }
    const newest = open.at(-1)
    const isNewer = newest === undefined || seq > newest.seq
    if (isNewer && nowMs - (newest?.atMs ?? -Infinity) >= precision * (nowMs - oldest.atMs)) {
      open.push({ seq, atMs: nowMs })
    }
    origins.set(origin, open)
    return oldest.atMs
  }
}
