/**
 * A secondary index that is only read by range scans, for queries and task listings. Each row is one posting. Its key
 * is the index's prefix, a sort key and the entry's key, and its value is the length of the entry's key.
 *
 * Unlike the postings that invariants look up (`secondary-index.ts`), these are a function of the entry alone. An
 * update therefore reads no index row: it compares the sort keys before and after the change.
 */
import { selectsKey } from '../../base/reserved-keys.ts'
import { binaryString, fromBinaryString, fromUtf8, isAscii, utf8Binary } from '../../base/encoding/bytes.ts'
import type { Row, RowSink } from '../../base/row-interfaces.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { KeyWriter } from '../rows/row-keys.ts'
import { indexKey } from './secondary-index.ts'

export interface SortedIndexDefinition {
  /** Identifies the definition across restarts. It must change whenever `sortKeys` would give other results. */
  readonly signature: string
  /** Only entries whose keys begin with this prefix are indexed. System entries are never indexed. */
  readonly prefix: string
  /**
   * Returns the binary strings under which an entry is listed. None may be a prefix of another that the function can
   * return. They must depend only on the cells of the entry.
   */
  sortKeys(entry: Entry): readonly string[]
}

/** A range of binary strings: of entry keys, or of sort keys that are followed by an entry key. */
export interface SortRange {
  readonly gte: string
  readonly lt: string
}

export interface PostingChange {
  readonly sortKey: string
  readonly key: string
  readonly isPresent: boolean
  /** Both keys as one binary string. The first reader that needs it fills it in. */
  position: string | undefined
}

const keys = new KeyWriter()
const keyLength = new Uint8Array(2)

export class SortedIndex {
  readonly number: number
  readonly definition: SortedIndexDefinition
  /** Whether every entry has been indexed. Some of the rows may not be stored yet. */
  isBuilt = false
  /** Whether the store has the postings of all entries that it has. A reader finds the others in `unstored`. */
  isReadable = false
  /** What all row keys of the index begin with, as a binary string. */
  readonly rowPrefix: string
  /** The changes that the store may lack, in order. The array only grows, and is replaced when a batch is stored. */
  unstored: PostingChange[] = []
  /** Called with the changes of a stored batch, just before they leave `unstored`. */
  onStored: ((batch: readonly PostingChange[]) => void) | undefined
  readonly #rowPrefixBytes: Uint8Array
  /** How many of the unstored changes are in the batch in flight. */
  #flushed = 0
  /** Whether the index was built when the last batch was taken. */
  #isFlushedBuilt = false

  constructor(space: number, number: number, definition: SortedIndexDefinition, isBuilt: boolean) {
    this.number = number
    this.definition = definition
    this.isBuilt = isBuilt
    this.isReadable = isBuilt
    this.#rowPrefixBytes = indexKey(space, number).slice()
    this.rowPrefix = binaryString(this.#rowPrefixBytes)
  }

  sortKeys(entry: Entry): readonly string[] {
    const { definition } = this
    return entry.types().length > 0 && selectsKey(definition.prefix, entry.key) ? definition.sortKeys(entry) : none
  }

  /** Returns the keys of the rows that list an entry. */
  rowKeys(entry: Entry): Uint8Array[] {
    return this.sortKeys(entry).map((sortKey) => fromBinaryString(this.rowPrefix + sortKey + utf8Binary(entry.key)))
  }

  /** Re-indexes an entry. `before` is the result of `sortKeys` before the entry changed. */
  update(entry: Entry, before: readonly string[]): void {
    const { key } = entry
    const after = this.sortKeys(entry)
    for (const sortKey of before)
      if (!after.includes(sortKey)) this.unstored.push({ sortKey, key, isPresent: false, position: undefined })
    for (const sortKey of after)
      if (!before.includes(sortKey)) this.unstored.push({ sortKey, key, isPresent: true, position: undefined })
  }

  flush(sink: RowSink): void {
    const prefix = this.#rowPrefixBytes
    for (const { sortKey, key, isPresent } of this.unstored) {
      const rowKey = keys.clear().raw(prefix).binary(sortKey).text(key).bytes
      const length = rowKey.length - prefix.length - sortKey.length
      keyLength[0] = length >> 8
      keyLength[1] = length
      if (isPresent) sink.put(rowKey, keyLength)
      else sink.del(rowKey)
    }
    this.#flushed = this.unstored.length
    this.#isFlushedBuilt = this.isBuilt
  }

  /** Reports that the batch this index was flushed into is stored. */
  stored(): void {
    this.onStored?.(this.unstored.slice(0, this.#flushed))
    this.unstored = this.unstored.slice(this.#flushed)
    this.#flushed = 0
    if (this.#isFlushedBuilt) this.isReadable = true
  }
}

/** Returns the key of the entry that a row of a sorted index lists. */
export function postedKeyOf([rowKey, value]: Row): string {
  const length = ((value[0] as number) << 8) | (value[1] as number)
  const start = rowKey.length - length
  return isAscii(rowKey, start, rowKey.length) ? binaryString(rowKey, start) : fromUtf8(rowKey.subarray(start))
}
