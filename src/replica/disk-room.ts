/**
 * Decides what a replica may still store, from the free space of its disk. The last part of the disk is a reserve, so
 * that deletions can be stored, and the store can rewrite its files to free what they deleted.
 *
 * See docs/internals/storage.md#a-full-disk.
 */
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { isObject } from '../base/encoding/value.ts'
import { isSystemKey, revocationSpace } from '../base/reserved-keys.ts'
import { notesTypeId } from '../crdt/crdt-type-interface.ts'
import type { Delta } from '../crdt/delta.ts'
import { claim } from '../crdt/types/claim.ts'
import { compactionRoomBytes } from '../base/row-interfaces.ts'
import type { Space } from './space.ts'

/**
 * A compaction writes its output before it deletes its input. The reserve is there for that, so local writes ignore a
 * drop of the free space that is this small and this short.
 */
const maxDip = { bytes: compactionRoomBytes, ms: 10_000 }

/** The reserve is near once the room before it is less than this share of it. */
const nearShare = 1 / 2
/** The share of the reserve that peers may fill. Replicas that fill up together thus still get each other's last writes. */
const peerShare = 1 / 3
/** The share of the last free bytes that a snapshot may take, since it may bring deletions. */
const snapshotShare = 1 / 8

export class DiskRoom {
  /** The spaces whose last snapshot did not fit, each with the time of the next attempt. */
  readonly oversized: Map<Space, number> = new Map()
  readonly #waitingBytes: () => number
  #measuredBytes = Infinity
  #reserveBytes = 0
  /** The recent measurements that exceed all later ones, oldest first. Each is reduced by what was stored since. */
  #peaks: { readonly atMs: number; freeBytes: number }[] = []

  constructor(waitingBytes: () => number) {
    this.#waitingBytes = waitingBytes
  }

  /** Until the first call, the room is unlimited. */
  measured(freeBytes: number, totalBytes: number, nowMs: number): void {
    this.#measuredBytes = freeBytes
    this.#reserveBytes = reserveOf(totalBytes)
    const maxBytes = freeBytes + Math.min(maxDip.bytes, this.#reserveBytes)
    this.#peaks = this.#peaks.filter(
      (peak) => nowMs - peak.atMs < maxDip.ms && peak.freeBytes > freeBytes && peak.freeBytes <= maxBytes,
    )
    this.#peaks.push({ atMs: nowMs, freeBytes })
    for (const space of this.oversized.keys()) if (space.deleted) this.oversized.delete(space)
  }

  /** Called when this many of the waiting bytes have been stored. */
  stored(sizeBytes: number): void {
    for (const peak of this.#peaks) peak.freeBytes -= sizeBytes
  }

  get reserveBytes(): number {
    return this.#reserveBytes
  }

  /** The free space once the changes in memory are stored. */
  get freeBytes(): number {
    return this.#measuredBytes - this.#waitingBytes()
  }

  /** What local writes may still take. It is negative within the reserve. */
  get localBytes(): number {
    return (this.#peaks[0]?.freeBytes ?? Infinity) - this.#waitingBytes() - this.#reserveBytes
  }

  /** Whether the reserve is reached or near. */
  get isShort(): boolean {
    return this.localBytes < nearShare * this.#reserveBytes
  }

  get #remoteBytes(): number {
    return this.freeBytes - (1 - peerShare) * this.#reserveBytes
  }

  /** Whether the replica takes only deletions from its peers. */
  get defersPeers(): boolean {
    return this.#remoteBytes < 0
  }

  /** What the merge of a snapshot may take. */
  get snapshotBytes(): number {
    return Math.max(0, this.#remoteBytes, snapshotShare * this.freeBytes)
  }

  /**
   * Reports whether a peer's delta may be stored. A deletion or a purge also writes Skein's notes about it, and a deleted
   * claim keeps its fence.
   */
  admits(space: Space, { writes }: Delta): boolean {
    if (!this.defersPeers || mayUseReserve(space.name)) return true
    return writes.every(
      ({ key, type, value }) =>
        value === undefined || type === notesTypeId || isSystemKey(key) || (type === claim.id && isRelease(value)),
    )
  }
}

function isRelease(lease: Uint8Array): boolean {
  const value = tryDecodeValue(lease)
  return isObject(value) && value['owner'] === null
}

/**
 * The reserve is a quarter of the disk, and between one and four times what a compaction needs. Half of a tiny disk is
 * enough, because a compaction never needs more than the size of the store.
 */
function reserveOf(totalBytes: number): number {
  const minBytes = Math.min(compactionRoomBytes, totalBytes / 2)
  return Math.floor(Math.min(Math.max(totalBytes / 4, minBytes), 4 * compactionRoomBytes))
}

/** A token must not escape its revocation by filling the disk. */
export function mayUseReserve(space: string): boolean {
  return space === revocationSpace
}
