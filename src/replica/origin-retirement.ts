/**
 * Decides which earlier epochs of this node are retired. A retired epoch will never write again, so its budget rights
 * can be taken over. An epoch is retired once this node is sure that it has all of the epoch's deltas on disk. The node
 * is sure in two cases:
 *
 * - The store has not been restored from a copy since that epoch.
 * - Every member that may have them has stored exactly as many of the epoch's deltas as this node.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { nodeOf, type OriginId } from '../crdt/version-vector.ts'
import type { Replica, ReplicaConfig } from './replica.ts'
import { localKey } from './rows/row-keys.ts'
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
    const { frontier, origin: current } = this.#replica
    if (origin === current || nodeOf(origin) !== this.#config.node) return false
    const log = space.logs.get(origin)
    const seq = log?.seq ?? 0
    // Dropping a space removed the epoch's deltas from the store, so only the members can vouch for them.
    const isComplete = !this.#replica.dropped.has(space.name) && this.#isComplete(origin)
    return (log?.storedSeq ?? 0) === seq && (isComplete || frontier.endsAt(space.id, origin, seq))
  }

  /** Reports whether the store is certain to have everything that this earlier epoch wrote. */
  #isComplete(origin: OriginId): boolean {
    const { continuity, rows } = this.#config
    const recorded = rows.get(continuityKey(origin))
    return continuity !== undefined && recorded !== undefined && equalBytes(recorded, continuity)
  }

  /**
   * Stores the current continuity id (see `Store.continuity`) under the current epoch. The id changes if the store is
   * restored from a copy. If a later epoch finds the same id, it knows that the store has all of this epoch's deltas,
   * and can retire this epoch. Must be called before the current epoch's first budget write is stored.
   */
  note(): void {
    const { continuity } = this.#config
    if (this.#isRecorded || continuity === undefined) return
    this.#isRecorded = true
    this.#replica.putLocal(continuityKey(this.#replica.origin), continuity)
  }

  /**
   * Marks an epoch that never wrote and never will as retired. Peers may have transferred budget rights to that epoch,
   * and this node can take those rights over only from a retired epoch.
   */
  unused(origin: OriginId): void {
    const { continuity } = this.#config
    if (continuity !== undefined) this.#replica.putLocal(continuityKey(origin), continuity)
  }

  /**
   * Removes the continuity id that `note` stored for the current epoch. Called when this process abandons the epoch. A
   * clone of the process may keep writing under that epoch, so the local store cannot be assumed to have all of its
   * deltas.
   */
  forget(current: OriginId): void {
    if (this.#isRecorded) this.#replica.putLocal(continuityKey(current), undefined)
    this.#isRecorded = false
  }
}

function continuityKey(origin: OriginId): Uint8Array {
  return localKey(`continuity/${origin}`)
}
