/**
 * Waits until the store holds a space exactly as it was in memory at some instant, then passes on the version vector
 * and Merkle root of that instant. They describe a store snapshot taken in the callback. Every batch provides such an
 * instant, even under continuous writes.
 */
import type { SpaceState } from '../replica/adoption.ts'
import type { Replica } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'

export class StoredStates {
  readonly #replica: Replica
  readonly #waiting = new Map<Space, ((stored: SpaceState) => void)[]>()

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /** Calls `callback` as soon as it may start a scan: immediately, or when a batch has been stored. */
  next(space: Space, callback: (stored: SpaceState) => void): void {
    if (this.#replica.isStored(space)) return callback(space.state())
    space.imprint ??= { state: undefined, isStored: false }
    const waiting = this.#waiting.get(space)
    if (waiting === undefined) this.#waiting.set(space, [callback])
    else waiting.push(callback)
  }

  stored(): void {
    for (const [space, waiting] of this.#waiting) {
      const { imprint } = space
      const stored = imprint?.isStored === true ? imprint.state : undefined
      if (stored === undefined && !this.#replica.isStored(space)) continue
      space.imprint = undefined
      this.#waiting.delete(space)
      for (const callback of waiting) callback(stored ?? space.state())
    }
  }
}
