/**
 * Lets anti-entropy scan a space on disk and know which version vector and Merkle root the scanned rows have. The store
 * usually lags behind memory, so the current in-memory values would not do.
 *
 * This class waits until the store holds the space exactly as it was in memory at some instant. It then passes the
 * vector and root of that instant to a callback, which can take a store snapshot. Every stored batch provides such an
 * instant, even under continuous writes.
 */
import type { SpaceState } from '../replica/snapshot-merge.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'

export class StoredStates {
  readonly #replica: Replica
  readonly #waiting = new Map<Space, ((stored: SpaceState) => void)[]>()

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /**
   * Calls `callback` with a state of the space that the store holds exactly, so that the callback can scan that state.
   * The call is immediate if the space has no unstored changes, and otherwise follows a later stored batch.
   */
  next(space: Space, callback: (stored: SpaceState) => void): void {
    if (this.#replica.isStored(space)) return callback(space.state())
    space.checkpoint ??= { state: undefined, isStored: false }
    const waiting = this.#waiting.get(space)
    if (waiting === undefined) this.#waiting.set(space, [callback])
    else waiting.push(callback)
  }

  stored(): void {
    for (const [space, waiting] of this.#waiting) {
      const { checkpoint } = space
      const stored = checkpoint?.isStored === true ? checkpoint.state : undefined
      if (stored === undefined && !this.#replica.isStored(space)) continue
      space.checkpoint = undefined
      this.#waiting.delete(space)
      for (const callback of waiting) callback(stored ?? space.state())
    }
  }
}
