/**
 * A seal is the checksum of an entry's row, stored in a row of its own in the same batch. Counters and budgets have one,
 * because a write replaces its origin's running totals: built on a row that has gone back or vanished, it would erase
 * earlier additions on every replica, and no repair could restore them. The Merkle tree cannot vouch for a single row,
 * because a leaf sums entries whose keys are unknown.
 *
 * A seal that does not match only raises a suspicion. The check of the rows decides, so a wrong seal costs one check.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { checksum32 } from '../../base/encoding/murmur-hash.ts'
import type { RowSink } from '../../base/row-interfaces.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { addDigest, digestEncoded } from '../merkle-tree.ts'
import { KeyWriter, table } from '../rows/row-keys.ts'
import type { SpaceBase } from '../rows/space-base.ts'
import type { Damage } from './damage.ts'
import type { StoredEntry } from './entry.ts'

const keys = new KeyWriter()
/** No entry has this key. Its seal says that the space has others, which spares most spaces a read for each absent key. */
const markerKey = ''
const unreadable = Uint8Array.of(0)

export function isSealedType(type: TypeId): boolean {
  return typeOf(type)?.countsByOrigin === true
}

export class RowSeals {
  readonly #space: Pick<SpaceBase, 'number' | 'rows'>
  readonly #damage: Damage
  /** The cached entries that have a seal on disk. */
  readonly #sealed = new WeakSet<StoredEntry>()
  /** The seals that did not match. They are removed in the batch that stores the suspicion. */
  readonly #broken = new Set<string>()
  #hasMarker: boolean | undefined

  constructor(space: Pick<SpaceBase, 'number' | 'rows'>, damage: Damage) {
    this.#space = space
    this.#damage = damage
  }

  /** Suspects damage if an entry that has just been read from `row` is not the one that was sealed. */
  check(entry: StoredEntry, row: Uint8Array | undefined): void {
    if (!(this.#hasMarker ??= this.#read(markerKey) !== undefined)) return
    if (row !== undefined && !entry.types().some(isSealedType)) return
    const seal = this.#read(entry.key)
    if (seal === undefined) return
    this.#sealed.add(entry)
    if (row !== undefined && equalBytes(seal, sealOf(row)) && this.#matchesChunks(entry)) return
    this.remove(entry.key)
    if (!this.#damage.isReplacing(entry.leaf)) this.#damage.suspect()
  }

  remove(key: string): void {
    this.#broken.add(key)
  }

  /** Call this before `write`, for each batch. */
  flush(sink: RowSink): void {
    for (const key of this.#broken) sink.del(this.#rowKey(key))
    this.#broken.clear()
  }

  /** Seals the row that has just been written for an entry, or removes a seal that the entry no longer needs. */
  write(sink: RowSink, entry: StoredEntry, row: Uint8Array | undefined): void {
    if (row !== undefined && entry.types().some(isSealedType)) {
      sink.put(this.#rowKey(entry.key), sealOf(row))
      this.#sealed.add(entry)
      if (this.#hasMarker !== true) sink.put(this.#rowKey(markerKey), Uint8Array.of(1))
      this.#hasMarker = true
    } else if (this.#hasMarker === true && this.#sealed.delete(entry)) sink.del(this.#rowKey(entry.key))
  }

  /** The row of a large entry holds only the sum of its chunks. */
  #matchesChunks(entry: StoredEntry): boolean {
    const rest = entry.summarizedSum?.slice()
    if (rest === undefined) return true
    this.#damage.unlessDamaged(() =>
      entry.eachEncoded((sibling) => {
        digestEncoded(sibling)
        addDigest(rest, 0, -1)
      }),
    )
    return rest.every((lane) => lane === 0)
  }

  #read(key: string): Uint8Array | undefined {
    try {
      return this.#space.rows.get(this.#rowKey(key))
    } catch (error) {
      if (!this.#damage.notice(error)) throw error
      return unreadable
    }
  }

  #rowKey(key: string): Uint8Array {
    return keys.start(table.seal).short(this.#space.number).text(key).bytes
  }
}

function sealOf(row: Uint8Array): Uint8Array {
  const sum = checksum32(row, 0, row.length, 0x7365616c)
  return Uint8Array.of(sum >>> 24, sum >>> 16, sum >>> 8, sum)
}
