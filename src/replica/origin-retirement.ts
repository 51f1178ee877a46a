/**
 * Decides which earlier epochs of this node are retired. A retired epoch will never write again, so its budget rights
 * can be taken over. An epoch is retired once this node is sure that it has all of the epoch's deltas on disk. The node
 * is sure in two cases:
 *
 * - The store has not been restored from a copy since that epoch.
 * - Every roster member has stored exactly as many of the epoch's deltas as this node.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { nodeOf, type OriginId } from '../crdt/version-vector.ts'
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
    const { frontier, origin: current } = this.#replica
    if (origin === current || nodeOf(origin) !== this.#config.node) return false
    const log = space.logs.get(origin)
    const seq = log?.seq ?? 0
    return (log?.storedSeq ?? 0) === seq && (this.#isComplete(origin) || frontier.endsAt(space.id, origin, seq))
  }

  /** Reports whether the store is certain to have everything that this earlier epoch wrote. */
  #isComplete(origin: OriginId): boolean {
    const { continuity, rows } = this.#config
    const recorded = rows.get(continuityKey(origin))
    return continuity !== undefined && recorded !== undefined && equalBytes(recorded, continuity)
  }

  /**
   * Prepares for the current epoch to be retired later, by storing a row with the store's continuity id (see
   * `Store.continuity`). A later epoch compares the ids to tell whether the store was restored from a copy in between.
   * Must be called before the current epoch's first budget write is stored.
   */
  note(): void {
    const { continuity } = this.#config
    if (this.#isRecorded || continuity === undefined) return
    this.#isRecorded = true
    this.#replica.putLocal(continuityKey(this.#replica.origin), continuity)
  }

  /**
   * Records that an epoch has never written and never will, so that it counts as retired. This matters because peers
   * have heard of the epoch, and may transfer budget rights to it.
   */
  unused(origin: OriginId): void {
    const { continuity } = this.#config
    if (continuity !== undefined) this.#replica.putLocal(continuityKey(origin), continuity)
  }

  /**
   * Removes the row that `note` wrote for the current epoch, when that epoch ends. A clone of this process may keep
   * writing under the epoch, so the local store can no longer be assumed to have all of its deltas.
   */
  forget(current: OriginId): void {
    if (this.#isRecorded) this.#replica.putLocal(continuityKey(current), undefined)
    this.#isRecorded = false
  }
}

function continuityKey(origin: OriginId): Uint8Array {
  return localKey(`continuity/${origin}`)
}
