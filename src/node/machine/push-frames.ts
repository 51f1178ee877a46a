/** Builds the frames that push deltas to peers, chiefly for a delta that was just written or received. */
import type { Broadcast } from '../../gossip/plumtree.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import { encodeCompactDelta } from '../../wire/compact-delta.ts'
import { encodePacket } from '../../wire/codec.ts'
import type { Deltas, OriginId, Run, SpaceId } from '../../wire/frame-types.ts'

/** The compact encoding is used if a delta's context has at least this many dots. It saves 20 bytes per dot. */
const minCompactDots = 4
/**
 * Like `minCompactDots`, but for an origin's first delta. The threshold is higher because a first delta's context lists
 * all other writers. Those writers may also have just started, and a receiver that does not know them yet cannot decode
 * the compact encoding.
 */
const minCompactDotsFirst = 64

/**
 * A new delta, to be sent to all peers whose links are free. It is encoded only if there is such a peer, and the
 * encoding is shared among them.
 */
export class FreshDelta {
  readonly #applied: AppliedDelta
  readonly #broadcast: Pick<Broadcast, 'hops'>
  #fullFrame: Deltas | undefined
  #compactFrame: Deltas | undefined
  #packets: (Uint8Array | undefined)[] | undefined

  constructor(applied: AppliedDelta, broadcast: Pick<Broadcast, 'hops'>) {
    this.#applied = applied
    this.#broadcast = broadcast
  }

  get frame(): Deltas {
    return (this.#fullFrame ??= this.#frame(this.#applied.body))
  }

  #frame(body: Uint8Array): Deltas {
    const { space, delta } = this.#applied
    const run = { origin: delta.origin, seq: delta.seq, bodies: [body] }
    const hops = this.#broadcast.hops(space.id, delta.origin)
    return { kind: 'deltas', space: space.id, runs: [run], cause: 'push', more: false, hops }
  }

  /**
   * Returns the encoded packet. `compressed` compresses it, for links where bytes are expensive. `compact` allows the
   * compact encoding.
   */
  packet(compressed: boolean, compact: boolean): Uint8Array {
    const at = (compressed ? 1 : 0) + (compact ? 2 : 0)
    this.#packets ??= []
    return (this.#packets[at] ??= encodePacket(
      [compact ? (this.#compactFrame ??= this.#encodeCompact()) : this.frame],
      { compressed },
    ))
  }

  #encodeCompact(): Deltas {
    const { space, delta, body } = this.#applied
    const { seq, context } = delta
    if (context.length < (seq === 1 ? minCompactDotsFirst : minCompactDots)) return this.frame
    // Use the full encoding if a new origin has appeared recently. A peer that does not know the origin yet could not
    // decode the compact encoding.
    if (!space.history.ranks.isUnchanged() && seq > 1) return this.frame
    const compactBody = encodeCompactDelta(delta, body, space.history.ranks)
    return compactBody === undefined ? this.frame : this.#frame(compactBody)
  }
}

/** Groups runs into frames, in their order. All runs of a frame have the same hop count. */
export function toPushFrames(space: SpaceId, runs: readonly Run[], hopsOf: (origin: OriginId) => number): Deltas[] {
  const frames: (Deltas & { readonly runs: Run[] })[] = []
  for (const run of runs) {
    const hops = hopsOf(run.origin)
    const last = frames.at(-1)
    if (last?.hops === hops) last.runs.push(run)
    else frames.push({ kind: 'deltas', space, runs: [run], cause: 'push', more: false, hops })
  }
  return frames
}
