/**
 * Decides which earlier epochs of this node are retired. A retired epoch will never write again, so its budget rights
 * can be taken over. An epoch is retired once this node has all its deltas on disk. That is certain if the store has
 * not been restored from a copy since. Otherwise, every roster member must have exactly as many of them.
 */
import { equalBytes } from '../base/bytes.ts'
import { nodeOf, type OriginId } from '../crdt/dot.ts'
import type { Replica, ReplicaConfig } from './replica.ts'
import { localKey } from './row-keys.ts'
import type { Space } from './space.ts'

export class Retirement {
  readonly #replica: Replica
  readonly #config: ReplicaConfig
  #isRecorded = false

  constructor(replica: Replica, config: ReplicaConfig) {
    this.#replica = replica
    this.#config = config
  }

  isRetired(space: Space, origin: OriginId): boolean {
    const { cut, origin: current } = this.#replica
    if (origin === current || nodeOf(origin) !== this.#config.node) return false
    const log = space.logs.get(origin)
    const seq = log?.seq ?? 0
    return (log?.storedSeq ?? 0) === seq && (this.#isComplete(origin) || cut.endsAt(space.id, origin, seq))
  }

  /** Reports whether the store is certain to have everything that this earlier epoch wrote. */
  #isComplete(origin: OriginId): boolean {
    const { continuity, rows } = this.#config
    const recorded = rows.get(continuityKey(origin))
    return continuity !== undefined && recorded !== undefined && equalBytes(recorded, continuity)
  }

  /**
   * Records the store's continuity id for the current epoch. Must be called before the epoch's first budget write is
   * stored.
   */
  note(): void {
    const { continuity } = this.#config
    if (this.#isRecorded || continuity === undefined) return
    this.#isRecorded = true
    this.#replica.keep(continuityKey(this.#replica.origin), continuity)
  }

  /**
   * Records an epoch that has never written and never will. Peers have heard of it, however, and may transfer budget
   * rights to it.
   */
  unused(origin: OriginId): void {
    const { continuity } = this.#config
    if (continuity !== undefined) this.#replica.keep(continuityKey(origin), continuity)
  }

  /**
   * Discards the record of the current epoch when it ends, because a copy of this node's memory may keep writing under
   * it.
   */
  forget(current: OriginId): void {
    if (this.#isRecorded) this.#replica.keep(continuityKey(current), undefined)
    this.#isRecorded = false
  }
}

function continuityKey(origin: OriginId): Uint8Array {
  return localKey(`continuity/${origin}`)
}
