/**
 * Tracks the deleted spaces of a replica. The row of a deleted space remains as its tombstone. Its other rows are
 * removed, but not while they may hold writes that the deleting node had not seen: those are rescued first
 * (node/machine/rescue.ts).
 */
import { Reader, encodeValue, tryDecodeValue, type Writer } from '../base/msgpack.ts'
import { asList } from '../base/value.ts'
import type { OriginId, ReadonlyVector } from '../crdt/dot.ts'
import type { SpaceId } from '../wire/frame.ts'
import { spaceIdOf } from '../wire/names.ts'
import type { SpaceIdentity } from './space-base.ts'

export interface SpaceDeletion {
  /** The version vector of the node that deleted the space, at that moment. */
  readonly seen: ReadonlyVector
  /** The rows may hold writes beyond `seen` that are not rescued yet. */
  readonly needsRescue: boolean
}

interface DeletedSpace extends SpaceIdentity {
  /**
   * Undefined if the deletion came from version 0.3 or through a bucket. Neither records what the deleting node had
   * seen.
   */
  deletion: SpaceDeletion | undefined
  touch(): void
}

export class Deletions<Space extends DeletedSpace> {
  /** Numbers of deleted spaces whose rows may be removed. The list only grows. */
  readonly dead: number[] = []
  /** The last deleted generation of each name, in the order of deletion. */
  readonly ended: Map<string, number> = new Map()
  /** Deleted spaces whose rows must stay until `rescued` is called, oldest first. */
  readonly unrescued: Set<Space> = new Set()
  readonly #seen = new Map<SpaceId, ReadonlyVector>()

  /** `space` is called only if the rows are still needed. */
  add({ number, name, generation }: SpaceIdentity, deletion: SpaceDeletion | undefined, space: () => Space): void {
    this.ended.delete(name)
    this.ended.set(name, generation)
    if (deletion !== undefined) this.#seen.set(spaceIdOf(name, generation), deletion.seen)
    if (deletion?.needsRescue === true) this.unrescued.add(Object.assign(space(), { deleted: true, deletion }))
    else this.dead.push(number)
  }

  /**
   * Remembers, in memory only, the version vector of a deletion that left nothing to rescue here, so that it can be
   * forwarded.
   */
  learn(space: SpaceId, seen: ReadonlyVector): void {
    this.#seen.set(space, seen)
  }

  seenByDeleter(space: SpaceId): ReadonlyVector | undefined {
    return this.#seen.get(space)
  }

  /** Releases the rows. Batches are stored in order, so their removal cannot reach the disk before the rescued values. */
  rescued(space: Space): void {
    this.unrescued.delete(space)
    space.deletion &&= { ...space.deletion, needsRescue: false }
    space.touch()
    this.dead.push(space.number)
  }
}

/**
 * Appends the deletion to the row of a deleted space. The 0 takes the position where version 0.3 tombstones have a
 * counter, which is followed by another number.
 */
export function writeDeletion(row: Writer, { seen, needsRescue }: SpaceDeletion): void {
  row.number(0)
  row.bin(encodeValue([needsRescue, [...seen]]))
}

const binHeaders: readonly unknown[] = [0xc4, 0xc5, 0xc6]

/** Reads the row of a deleted space. */
export function readDeletion(row: Uint8Array): SpaceDeletion | undefined {
  const reader = new Reader(row)
  reader.string()
  for (let field = 0; field < 3; field++) reader.uint()
  if (!binHeaders.includes(row[reader.at])) return undefined
  const [needsRescue, seen] = asList(tryDecodeValue(reader.bin()))
  return { needsRescue: needsRescue === true, seen: new Map(asList(seen) as readonly [OriginId, number][]) }
}
