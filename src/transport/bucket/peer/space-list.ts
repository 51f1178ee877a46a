/** The spaces in a bucket, each in its latest generation. A deleted generation never reappears. */
import { limits } from '../../../base/limits.ts'
import { nodeOf } from '../../../crdt/version-vector.ts'
import type { Frame, Generation, ReplicatedSpace, NodeId, SpaceId } from '../../../wire/frame-types.ts'
import { createBucketSpace, type BucketSpace } from './stored-space.ts'

export class SpaceList {
  readonly #all = new Map<SpaceId, BucketSpace>()
  readonly #named = new Map<string, BucketSpace>()
  readonly #tombstones = new Map<string, number>()
  /** Space deletions that are not in the bucket yet. */
  endings: readonly Generation[] = []

  get all(): ReadonlyMap<SpaceId, BucketSpace> {
    return this.#all
  }

  get ended(): Frame {
    return { kind: 'tombstones', spaces: [...this.#tombstones].map(([name, generation]) => ({ name, generation })) }
  }

  /**
   * Registers a space that the node has announced or, if `isLogged`, that was read from the bucket. Returns whether the
   * space is new.
   */
  keep(held: ReplicatedSpace, isLogged: boolean, node: NodeId | undefined): boolean {
    const { id, name, generation } = held
    const same = this.#all.get(id)
    if (same !== undefined) same.isShared ||= !isLogged
    const current = this.#named.get(name)
    if (generation <= Math.max(this.#tombstones.get(name) ?? 0, current?.held.generation ?? 0)) return false
    // A snapshot lists all spaces in one frame.
    if (current === undefined && !isLogged && this.#all.size >= limits.frameSpaces) return false
    if (current !== undefined) {
      const before = { name, generation: generation - 1 }
      if (isLogged) this.forget(before)
      else if (!this.endedBy(before, node)) return false
    }
    const state = createBucketSpace(held, !isLogged)
    this.#all.set(id, state)
    this.#named.set(name, state)
    return true
  }

  /**
   * Handles the local node's deletion of a space, and returns whether the deletion applies to the bucket's space of
   * that name. It applies only if the node has replicated or written to the bucket's space. Otherwise the node may have
   * deleted an unrelated space with the same name before it joined the fleet.
   */
  endedBy(deletion: Generation, node: NodeId | undefined): boolean {
    const current = this.#named.get(deletion.name)
    if (current === undefined || current.held.generation > deletion.generation) return false
    const wrote = [...current.vector.keys()].some((origin) => nodeOf(origin) === node)
    if (!current.isShared && !wrote) return false
    this.forget(deletion)
    this.endings = [...this.endings, deletion]
    return true
  }

  /** Applies deletions found in the log. Returns whether any of them is new. */
  logged(spaces: readonly Generation[]): boolean {
    this.endings = this.endings.filter(
      (pending) => !spaces.some(({ name, generation }) => name === pending.name && generation >= pending.generation),
    )
    return spaces.filter((deletion) => this.forget(deletion)).length > 0
  }

  /** Records a space tombstone. Returns whether it is new. */
  forget({ name, generation }: Generation): boolean {
    if (generation <= (this.#tombstones.get(name) ?? 0)) return false
    this.#tombstones.set(name, generation)
    const current = this.#named.get(name)
    if (current !== undefined && current.held.generation <= generation) {
      this.#all.delete(current.held.id)
      this.#named.delete(name)
    }
    return true
  }
}
