/**
 * Tracks how long a node has known of deltas that it is missing. Members report what they have stored. A delta that is
 * missing here at that moment is a gap from then on, regardless of when its age is queried.
 */
import type { Dot, OriginId, ReadonlyVector } from '../../crdt/dot.ts'

/** A space, of which only the version vector is needed. */
interface VersionedSpace {
  readonly vector: ReadonlyVector
}

/** Since `atMs`, the origin has been known to have written up to `seq`. */
interface Observation {
  readonly seq: number
  readonly atMs: number
}

/** The relative precision of a gap's age. More frequent reports are dropped, so a week needs only a few dozen. */
const precision = 1 / 4

export class Gaps {
  readonly #observations = new WeakMap<VersionedSpace, Map<OriginId, readonly Observation[]>>()

  /**
   * Records that a member has stored this dot. Returns the time since which a delta up to it has been known to be
   * missing here, or undefined if none is missing.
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
