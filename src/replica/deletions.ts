/**
 * What a replica keeps of deleted spaces. The row of a deleted space stays as its tombstone. Its other rows are removed, but not while
 * they may hold writes that the deleter had not seen: those are rescued first (node/machine/rescue.ts).
 */
import { Reader, encodeValue, valueIn, type Writer } from '../base/msgpack.ts'
import { listIn } from '../base/value.ts'
import type { OriginId, ReadonlyVector } from '../crdt/dot.ts'
import type { SpaceId } from '../wire/frame.ts'
import { spaceIdOf } from '../wire/names.ts'
import type { SpaceFacts } from './space-base.ts'

export interface SpaceDeletion {
  /** The version vector of the node that deleted the space, at that moment. */
  readonly seen: ReadonlyVector
  /** The rows may hold writes beyond `seen` that are not rescued yet. */
  readonly needsRescue: boolean
}

interface DeletedSpace extends SpaceFacts {
  /** Undefined if the deletion came from version 0.3 or through a bucket. Neither says what the deleter had seen. */
  deletion: SpaceDeletion | undefined
  touch(): void
}

export class Deletions<Space extends DeletedSpace> {
  /** Numbers of deleted spaces whose rows may be removed. The list only grows. */
  readonly dead: number[] = []
  /** The last deleted generation of each name, in the order of deletion. */
  readonly ended: Map<string, number> = new Map()
  /** Deleted spaces whose rows must stay until `rescued` is called, the oldest first. */
  readonly unrescued: Set<Space> = new Set()
  readonly #seen = new Map<SpaceId, ReadonlyVector>()

  /** `space` is called only if the rows are still needed. */
  add({ number, name, generation }: SpaceFacts, deletion: SpaceDeletion | undefined, space: () => Space): void {
    this.ended.delete(name)
    this.ended.set(name, generation)
    if (deletion !== undefined) this.#seen.set(spaceIdOf(name, generation), deletion.seen)
    if (deletion?.needsRescue === true) this.unrescued.add(Object.assign(space(), { deleted: true, deletion }))
    else this.dead.push(number)
  }

  /** Keeps the vector of a deletion that has left nothing to rescue here, in memory, to pass it on. */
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

/** Ends the row of a deleted space. The 0 stands where the tombstones of version 0.3 have a counter, followed by another number. */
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
  const [needsRescue, seen] = listIn(valueIn(reader.bin()))
  return { needsRescue: needsRescue === true, seen: new Map(listIn(seen) as readonly [OriginId, number][]) }
}
