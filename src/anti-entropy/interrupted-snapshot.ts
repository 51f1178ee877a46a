/**
 * What a receiver needs to continue a snapshot transfer after a cut or a restart. See
 * docs/internals/decisions/sync.md#snapshots.
 */
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import { SkeinError } from '../base/errors.ts'
import type { ReadonlyVector } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import { decodePacket, encodeFrame } from '../wire/codec.ts'
import type { NodeId, SnapshotBegin } from '../wire/frame-types.ts'
import type { SyncLimits } from './outputs-and-limits.ts'

/**
 * A transfer that has stopped halfway, because its link is down or its sender is silent. At first the space keeps
 * deferring the deltas that the snapshot covers. Once other peers have waited for `sessionTimeoutMs`, the transfer is
 * set aside: the space syncs with them as usual, and the staged chunks stay until one of them supplies what was missing.
 */
export class Interruption {
  readonly #space: Space
  readonly #snapshot: ReadonlyVector
  readonly #limits: SyncLimits
  #othersWaitedMs = 0
  #otherHeardMs: number | undefined
  /** How many of the snapshot's deltas the space had when the transfer was set aside. */
  #sharedDeltas: number | undefined

  constructor(space: Space, snapshot: ReadonlyVector, limits: SyncLimits) {
    this.#space = space
    this.#snapshot = snapshot
    this.#limits = limits
  }

  /** Notes a digest from another peer. Time in which no peer is heard does not count: this node is then cut off itself. */
  otherHeard(nowMs: number): void {
    const { roundMs, sessionTimeoutMs } = this.#limits
    this.#othersWaitedMs += Math.min(2 * roundMs, nowMs - (this.#otherHeardMs ?? nowMs))
    this.#otherHeardMs = nowMs
    if (this.isSetAside || this.#othersWaitedMs < sessionTimeoutMs) return
    this.#sharedDeltas = this.#countSharedDeltas()
    this.#space.target = undefined
  }

  get isSetAside(): boolean {
    return this.#sharedDeltas !== undefined
  }

  /**
   * Whether another peer has supplied deltas that the snapshot covers. The transfer must not continue then, because its
   * check for forks and its comparison of Merkle trees did not include those deltas.
   */
  get isOvertaken(): boolean {
    return this.isSetAside && this.#countSharedDeltas() !== this.#sharedDeltas
  }

  #countSharedDeltas(): number {
    let count = 0
    for (const [origin, seq] of this.#snapshot) count += Math.min(seq, this.#space.vector.get(origin) ?? 0)
    return count
  }
}

/** The offer of a snapshot, as it is stored beside the staged chunks. All other state is derived from the chunks. */
export interface StoredOffer {
  readonly peer: NodeId
  readonly session: number
  readonly frames: readonly SnapshotBegin[]
}

export function encodeOffer({ peer, frames }: Omit<StoredOffer, 'session'>): Uint8Array {
  const writer = new Writer()
  writer.string(peer)
  for (const frame of frames) {
    const packet = new Writer()
    encodeFrame(packet, frame)
    writer.bin(packet.finish())
  }
  return writer.finish()
}

/** Returns undefined if the bytes cannot be read, for example because a later release wrote them. */
export function decodeOffer(bytes: Uint8Array): StoredOffer | undefined {
  try {
    const reader = new Reader(bytes)
    const peer = reader.string() as NodeId
    const frames: SnapshotBegin[] = []
    while (!reader.done) {
      const [frame] = decodePacket(reader.bin()).frames
      if (frame?.kind !== 'snapshot-begin') return undefined
      frames.push(frame)
    }
    return frames[0] && { peer, session: frames[0].session, frames }
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    return undefined
  }
}
