/**
 * Tracks the deleted spaces of a replica. A deleted space keeps one row as its tombstone, and its other rows are
 * removed. If this replica has writes that the deleting node had not seen, the removal waits until those writes have
 * been saved elsewhere, which is up to a protocol of the machine.
 */
import { encodeValue } from '../base/encoding/encode-value.ts'
import { Reader, tryDecodeValue, type Writer } from '../base/encoding/msgpack.ts'
import { asList } from '../base/encoding/value.ts'
import type { OriginId, ReadonlyVector } from '../crdt/version-vector.ts'
import type { Deleter, NodeId, SpaceId } from '../wire/frame-types.ts'
import { spaceIdOf } from '../wire/short-ids.ts'
import type { SpaceIdentity } from './rows/space-base.ts'

/**
 * The name in the row of a space that was dropped from this node only. The row marks the space as deleted, so that its
 * other rows are removed. Under the real name, that would be a tombstone, and would delete the space on all nodes.
 */
export const droppedSpaceName = '\0dropped'

export interface SpaceDeletion {
  /** The version vector of the node that deleted the space, at that moment. */
  readonly seen: ReadonlyVector
  /**
   * Whether the space's rows may still hold writes that the deleting node had not seen. Those writes must be saved
   * before the rows are removed.
   */
  readonly needsRescue: boolean
  readonly deleter?: Deleter
}

/** Where a deletion came from, for the audit log. */
export interface DeletionSource {
  /** As the peers report it. Undefined if they do not know it, or the space was empty. */
  readonly deleter?: Deleter | undefined
  /** The peer that reported the deletion to this node. */
  readonly reportedBy?: NodeId
}

interface DeletedSpace extends SpaceIdentity {
  /** What the deleting node had seen. Undefined if the peer that reported the deletion did not know it. */
  deletion: SpaceDeletion | undefined
  touch(): void
}

export class Deletions<Space extends DeletedSpace> {
  /** The numeric ids of deleted spaces whose rows may be removed from disk. The list only grows. */
  readonly reclaimable: number[] = []
  /** The last deleted generation of each space name, in the order of deletion. */
  readonly tombstones: Map<string, number> = new Map()
  /**
   * Deleted spaces that may hold writes which the deleting node had not seen, oldest first. Their rows must stay until
   * `rescued` is called.
   */
  readonly unrescued: Set<Space> = new Set()
  readonly #seen = new Map<SpaceId, ReadonlyVector>()
  readonly #deleters = new Map<SpaceId, Deleter>()

  /**
   * Records a deleted space. The callback `space` is called only if the space may hold writes that must be saved before
   * its rows are removed.
   */
  add({ number, name, generation }: SpaceIdentity, deletion: SpaceDeletion | undefined, space: () => Space): void {
    if (name === droppedSpaceName) return void this.reclaimable.push(number)
    this.tombstones.delete(name)
    this.tombstones.set(name, generation)
    if (deletion !== undefined) this.learn(spaceIdOf(name, generation), deletion.seen, deletion.deleter)
    if (deletion?.needsRescue === true) this.unrescued.add(Object.assign(space(), { deleted: true, deletion }))
    else this.reclaimable.push(number)
  }

  /**
   * Remembers the version vector of the node that deleted a space, so that it can be forwarded to peers. The vector is
   * kept in memory only. Use this instead of `add` if this node has no writes of its own to save from the space.
   */
  learn(space: SpaceId, seen: ReadonlyVector, deleter: Deleter | undefined): void {
    this.#seen.set(space, seen)
    if (deleter !== undefined) this.#deleters.set(space, deleter)
  }

  deleterOf(space: SpaceId): Deleter | undefined {
    return this.#deleters.get(space)
  }

  seenByDeleter(space: SpaceId): ReadonlyVector | undefined {
    return this.#seen.get(space)
  }

  /**
   * Allows the rows of a deleted space to be removed. Call this after saving the writes that the deleting node had not
   * seen. Batches are stored in order, so the saved values reach the disk before the removal does.
   */
  rescued(space: Space): void {
    this.unrescued.delete(space)
    space.deletion &&= { ...space.deletion, needsRescue: false }
    space.touch()
    this.reclaimable.push(space.number)
  }
}

/** Appends a `SpaceDeletion` to the row of a deleted space. */
export function writeDeletion(row: Writer, { seen, needsRescue, deleter }: SpaceDeletion): void {
  row.bin(encodeValue([needsRescue, [...seen], ...(deleter ? [deleter.node, deleter.agent] : [])]))
}

/** Reads the row of a deleted space. */
export function readDeletion(row: Uint8Array): SpaceDeletion | undefined {
  const reader = new Reader(row)
  reader.string()
  for (let field = 0; field < 2; field++) reader.uint()
  if (reader.done) return undefined
  const [needsRescue, seen, node, agent] = asList(tryDecodeValue(reader.bin()))
  return {
    needsRescue: needsRescue === true,
    seen: new Map(asList(seen) as readonly [OriginId, number][]),
    ...(typeof node === 'string' && typeof agent === 'string' && { deleter: { node: node as NodeId, agent } }),
  }
}
