/**
 * A local secondary index, which finds the entries that have a given value. See
 * docs/internals/decisions/queries.md#indexes.
 *
 * An entry is indexed as a whole or in parts. A *term* is a value under which a part is indexed, with an optional
 * amount to be summed. A *posting* is the row that links one value to one part. Each row key begins with the table, the
 * space and the index id, and continues:
 *
 * | row | rest of the key | value |
 * | --- | --- | --- |
 * | posting | 1, value, key, part | the previous and next posting of this value |
 * | head | 2, value | the number of postings, the sum of their amounts, and the most recently changed posting |
 * | terms | 3, key, part | the terms under which this part of the entry is indexed |
 * | page | 4, the name of the page | a page of the interval trees. Each value that has ranges has one tree |
 * | pages | 5 | the last number that a page was given |
 *
 * Postings are sorted by value, for range scans. The replica itself can only read single rows, so the postings of one
 * value also form a doubly linked list. A change touches a constant number of rows, however many entries share the
 * value.
 */
import { binaryString, equalBytes, fromBinaryString } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import type { RowRange, RowReader, RowSink } from '../../base/row-interfaces.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { assertIntact } from '../rows/assert-intact.ts'
import { encodeIndexValue } from './index-value-codec.ts'
import { IntervalTrees, type Interval, type IntervalSearch, type PageStore } from './interval-tree.ts'
import { KeyWriter, prefixRange, table } from '../rows/row-keys.ts'

export type IndexTerm = {
  readonly value: Value
  /** The term's contribution to the sum that the index keeps for this value. */
  readonly amount?: number
  /** Extra data that is stored with the term but not indexed. */
  readonly data?: Value
  /**
   * Lists the entry in the interval tree that the value names, instead of among its postings. The value must be a string,
   * and the entry must have no other range there.
   */
  readonly range?: readonly [start: number, end: number]
}

export interface IndexDefinition {
  /** Identifies the definition across restarts and nodes. */
  readonly signature: string
  /** The index is rebuilt unless it was stored with this revision. Change it or the signature whenever `terms` changes. */
  readonly revision?: number
  /** Only entries whose keys begin with this prefix are indexed. System entries are never indexed. */
  readonly prefix: string
  /**
   * Maps a cell (given by its `cellKey`) to the name of the entry's part that contains it, or to undefined if the index
   * ignores the cell. Each part of an entry is indexed separately, so that appending to a long log, for example, does
   * not re-read the whole log. The empty string means the entry as a whole.
   */
  partOf(cell: string): string | undefined
  /** Set if `partOf` never names a part but the whole. A large entry is then deleted and scanned without reading its cells. */
  readonly isWhole?: true
  /**
   * Returns the terms under which to index a part of the entry. Must not read any other entry.
   */
  terms(entry: Entry, part: string): readonly IndexTerm[]
  /**
   * A shortcut for a large entry whose `terms` are costly. It returns true only if an entry that had no terms can do
   * without them after a change of these cells.
   */
  readonly staysUnlisted?: (entry: Entry, changed: Iterable<string>) => boolean
  /**
   * Set if the terms of a value are judged together, as in a sum, so that an entry also matters once it has left them.
   * Returns whether an entry with this key can have such terms.
   */
  readonly isAggregated?: (key: string) => boolean
}

export type Posting = readonly [key: string, part: string]

export interface TermsChange {
  readonly before: readonly IndexTerm[]
  readonly after: readonly IndexTerm[]
}

type Links = readonly [previous: Posting | null, next: Posting | null]
type Head = readonly [count: number, sum: string, first: Posting | null]
type StoredPageItem = readonly [start: number, key: string, end: number, child: number | null]

const emptyHead: Head = [0, '0', null]
const keys = new KeyWriter()
const lastPageRow = '\x05'
const billion = 1_000_000_000

/**
 * Converts an amount to an integer number of billionths. Integer sums are exact, so they do not depend on the order of
 * the changes.
 */
export function fixedPoint(amount: number): bigint {
  const whole = Math.trunc(amount)
  return BigInt(whole) * BigInt(billion) + BigInt(Math.round((amount - whole) * billion))
}

export function fromFixedPoint(sum: bigint): number {
  return Number(sum) / billion
}

export function sumOfTerms(terms: readonly IndexTerm[]): bigint {
  return terms.reduce((sum, { amount }) => (amount === undefined ? sum : sum + fixedPoint(amount)), 0n)
}

/** Returns the intervals among the terms of an entry, each with the name of its tree. */
export function intervalsOf(
  key: string,
  terms: readonly IndexTerm[],
): readonly (Interval & { readonly tree: string })[] {
  return terms.flatMap(({ value, range }) =>
    range === undefined ? none : { tree: value as string, key, start: range[0], end: range[1] },
  )
}

/** Groups the terms that have postings by their encoded values. */
export function termsByValue(terms: readonly IndexTerm[]): ReadonlyMap<string, readonly IndexTerm[]> {
  const posted = terms.filter(({ range }) => range === undefined)
  return Map.groupBy(posted, ({ value }) => encodeIndexValue(value))
}

/**
 * Returns the key prefix that all rows of an index share. The index id 0 is reserved for the row that lists the space's
 * indexes.
 */
export function indexKey(space: number, index: number): Uint8Array {
  return keys.start(table.index).short(space).ordered(index).bytes
}

export class SecondaryIndex {
  readonly number: number
  readonly definition: IndexDefinition
  /** Whether every entry has been indexed. Until then, lookups return correct but possibly incomplete results. */
  isBuilt = false
  readonly #prefix: string
  readonly #rows: RowReader
  /**
   * Index rows that may not be on disk yet, by their key without `#prefix`. There is one map per batch, newest first.
   * The first map collects the current changes.
   */
  readonly #unstored = [new Map<string, Uint8Array | undefined>()]
  readonly #trees = new IntervalTrees(this.#pageStore())

  constructor(space: number, number: number, definition: IndexDefinition, rows: RowReader) {
    this.number = number
    this.definition = definition
    this.#prefix = binaryString(indexKey(space, number))
    this.#rows = rows
  }

  get intervals(): IntervalSearch {
    return this.#trees
  }

  /** Returns how many entries, or parts of entries, are indexed under a value. */
  count(value: Value): number {
    return this.#head(encodeIndexValue(value))[0]
  }

  /** Returns the sum of the amounts of all terms with this value, in billionths (see `fixedPoint`). */
  sum(value: Value): bigint {
    return BigInt(this.#head(encodeIndexValue(value))[1])
  }

  /**
   * Yields up to `max` of the entries, or parts of entries, that are indexed under a value, the most recently changed
   * first. The index must not change during the iteration. The iteration starts at `from` if that posting still exists,
   * and otherwise at the beginning.
   */
  *postings(value: Value, max: number = Infinity, from?: Posting): Generator<Posting, void, void> {
    const encoded = encodeIndexValue(value)
    const [count, , first] = this.#head(encoded)
    let posting = from !== undefined && this.#get(postingRow(encoded, from)) !== undefined ? from : first
    for (let left = Math.min(count, max); posting !== null && left > 0; left--) {
      yield posting
      posting = this.#links(encoded, posting)[1]
    }
  }

  terms(posting: Posting): readonly IndexTerm[] {
    return (this.#read(termsRow(posting)) as readonly IndexTerm[] | undefined) ?? none
  }

  /** Returns the key range of the index rows for values from `min` to `max`, both inclusive. */
  range(min: Value, max: Value): RowRange {
    const rowsOf = (value: Value): RowRange =>
      prefixRange(fromBinaryString(`${this.#prefix}\x01${encodeIndexValue(value)}`))
    return { gte: rowsOf(min).gte, lt: rowsOf(max).lt }
  }

  /** Re-indexes one part of an entry from its current content. */
  update(entry: Entry, part: string): TermsChange {
    const posting = [entry.key, part] as const
    const before = this.terms(posting)
    const after = this.definition.terms(entry, part)
    if (before.length === after.length && equalBytes(encodeValue(before), encodeValue(after))) return { before, after }
    for (const [value, terms] of termsByValue(before)) this.#unlink(value, posting, sumOfTerms(terms))
    for (const [value, terms] of termsByValue(after)) this.#link(value, posting, sumOfTerms(terms))
    for (const interval of intervalsOf(entry.key, before)) this.#trees.remove(interval.tree, interval)
    for (const interval of intervalsOf(entry.key, after)) this.#trees.add(interval.tree, interval)
    this.#write(termsRow(posting), after.length === 0 ? undefined : after)
    return { before, after }
  }

  #link(value: string, posting: Posting, amount: bigint): void {
    const [count, sum, first] = this.#head(value)
    if (first !== null) this.#write(postingRow(value, first), [posting, this.#links(value, first)[1]])
    this.#write(postingRow(value, posting), [null, first])
    this.#write(headRow(value), [count + 1, String(BigInt(sum) + amount), posting])
  }

  #unlink(value: string, posting: Posting, amount: bigint): void {
    const [count, sum, first] = this.#head(value)
    assertIntact(count > 0, 'a posting of an index has no head row')
    const [previous, next] = this.#links(value, posting)
    if (previous !== null) this.#write(postingRow(value, previous), [this.#links(value, previous)[0], next])
    if (next !== null) this.#write(postingRow(value, next), [previous, this.#links(value, next)[1]])
    this.#write(postingRow(value, posting), undefined)
    const head: Head = [count - 1, String(BigInt(sum) - amount), previous === null ? next : first]
    this.#write(headRow(value), count === 1 ? undefined : head)
  }

  #pageStore(): PageStore {
    return {
      get: (name) =>
        (this.#read(pageRow(name)) as readonly StoredPageItem[] | undefined)?.map(([start, key, end, child]) => ({
          start,
          key,
          end,
          child: child ?? undefined,
        })),
      set: (name, page) =>
        this.#write(
          pageRow(name),
          page?.map(({ start, key, end, child }): StoredPageItem => [start, key, end, child ?? null]),
        ),
      allocate: () => {
        const number = ((this.#read(lastPageRow) as number | undefined) ?? 0) + 1
        this.#write(lastPageRow, number)
        return number
      },
    }
  }

  #head(value: string): Head {
    return (this.#read(headRow(value)) as Head | undefined) ?? emptyHead
  }

  #links(value: string, posting: Posting): Links {
    const links = this.#read(postingRow(value, posting))
    assertIntact(links !== undefined, 'a posting of an index has no row')
    return links as unknown as Links
  }

  #get(row: string): Uint8Array | undefined {
    for (const batch of this.#unstored) if (batch.has(row)) return batch.get(row)
    return this.#rows.get(fromBinaryString(this.#prefix + row))
  }

  #read(row: string): Value | undefined {
    const bytes = this.#get(row)
    return bytes && decodeValue(bytes)
  }

  #write(row: string, value: Value | undefined): void {
    this.#unstored[0]?.set(row, value === undefined ? undefined : encodeValue(value))
  }

  flush(sink: RowSink): void {
    for (const [row, bytes] of this.#unstored[0] ?? none) {
      const key = fromBinaryString(this.#prefix + row)
      if (bytes === undefined) sink.del(key)
      else sink.put(key, bytes)
    }
    this.#unstored.unshift(new Map())
  }

  /** Reports that the oldest batch this index was flushed into is stored. */
  stored(): void {
    this.#unstored.pop()
  }
}

function postingRow(value: string, [key, part]: Posting): string {
  return `\x01${value}${encodeIndexValue(key)}${part}`
}

function headRow(value: string): string {
  return `\x02${value}`
}

function termsRow([key, part]: Posting): string {
  return `\x03${encodeIndexValue(key)}${part}`
}

function pageRow(name: string | number): string {
  return `\x04${encodeIndexValue(name)}`
}
