/**
 * A local secondary index: derived rows that map values to the entries that have them. See
 * docs/internals/decisions/indexes.md. After the table, the space and the number of the index, a row key continues:
 *
 * | row | rest of the key | value |
 * | --- | --- | --- |
 * | posting | 1, value, key, part | the neighbours among the postings of this value |
 * | head | 2, value | the number of postings, the sum of their amounts, and the most recently changed posting |
 * | terms | 3, key, part | the terms under which this part of the entry is indexed |
 *
 * Postings are in the order of their values, for range scans. The replica itself has only point reads, so the postings
 * of one value also form a doubly linked list: a change touches a constant number of rows, however many entries share
 * the value.
 */
import { binaryString, equalBytes, fromBinaryString } from '../base/bytes.ts'
import { decodeValue, encodeValue } from '../base/msgpack.ts'
import type { RowRange, RowReader, RowSink } from '../base/rows.ts'
import { none } from '../base/short-lists.ts'
import type { Value } from '../base/value.ts'
import type { Entry } from '../crdt/change.ts'
import { assertIntact } from './damage.ts'
import { encodeIndexValue } from './index-value.ts'
import { KeyWriter, prefixRange, table } from './row-keys.ts'

export type IndexTerm = {
  readonly value: Value
  /** Added to the sum of the value. */
  readonly amount?: number
  /** Stored with the term, and not indexed. */
  readonly data?: Value
}

export interface IndexDefinition {
  /** Identifies the definition across restarts. It must change whenever `terms` would give other results. */
  readonly signature: string
  /** Only entries whose keys begin with this are indexed, and no system entries. */
  readonly prefix: string
  /**
   * The part of an entry that a cell (see `cellKey`) belongs to, or undefined if the index ignores the cell. Parts are
   * indexed separately, so that appending to a long log does not read all of it. The entry as a whole is the part ''.
   */
  partOf(cell: string): string | undefined
  /** Must read no other entry. `previous` are the terms that the part is indexed under now. */
  terms(entry: Entry, part: string, previous: readonly IndexTerm[]): readonly IndexTerm[]
}

export type Posting = readonly [key: string, part: string]

export interface TermsChange {
  readonly before: readonly IndexTerm[]
  readonly after: readonly IndexTerm[]
}

type Links = readonly [previous: Posting | null, next: Posting | null]
type Head = readonly [count: number, sum: string, first: Posting | null]

const emptyHead: Head = [0, '0', null]
const keys = new KeyWriter()
const billion = 1_000_000_000

/** An amount in billionths. Sums of these are exact, so they do not depend on the order of the changes. */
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

/** The common prefix of the rows of an index. Number 0 is the catalog of the space. */
export function indexKey(space: number, index: number): Uint8Array {
  return keys.start(table.index).short(space).ordered(index).bytes
}

export class SecondaryIndex {
  readonly number: number
  readonly definition: IndexDefinition
  /** Whether every entry has been indexed. Until then, lookups return a subset of the postings, all of them valid. */
  isBuilt = false
  readonly #prefix: string
  readonly #rows: RowReader
  /** Rows that may not be in the store yet, by key suffix. There is one map per batch, with the open batch first. */
  readonly #unstored = [new Map<string, Uint8Array | undefined>()]

  constructor(space: number, number: number, definition: IndexDefinition, rows: RowReader) {
    this.number = number
    this.definition = definition
    this.#prefix = binaryString(indexKey(space, number))
    this.#rows = rows
  }

  /** The number of postings of a value. */
  count(value: Value): number {
    return this.#head(encodeIndexValue(value))[0]
  }

  /** The sum of the amounts of a value: see `fixedPoint`. */
  sum(value: Value): bigint {
    return BigInt(this.#head(encodeIndexValue(value))[1])
  }

  /**
   * Up to `max` postings of a value, the most recently changed first. The index must not change during the iteration. It
   * resumes at `from` if that posting still exists, and otherwise starts at the beginning.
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

  /** The stored posting rows with values from `min` to `max`, both inclusive. */
  range(min: Value, max: Value): RowRange {
    const rowsOf = (value: Value): RowRange =>
      prefixRange(fromBinaryString(`${this.#prefix}\x01${encodeIndexValue(value)}`))
    return { gte: rowsOf(min).gte, lt: rowsOf(max).lt }
  }

  /** Indexes a part of an entry as it is now. With `forget`, the definition is not given the previous terms. */
  update(entry: Entry, part: string, forget: boolean): TermsChange {
    const posting = [entry.key, part] as const
    const before = this.terms(posting)
    const after = this.definition.terms(entry, part, forget ? none : before)
    if (before.length === after.length && equalBytes(encodeValue(before), encodeValue(after))) return { before, after }
    for (const [value, terms] of byValue(before)) this.#unlink(value, posting, sumOfTerms(terms))
    for (const [value, terms] of byValue(after)) this.#link(value, posting, sumOfTerms(terms))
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

function byValue(terms: readonly IndexTerm[]): ReadonlyMap<string, readonly IndexTerm[]> {
  return Map.groupBy(terms, ({ value }) => encodeIndexValue(value))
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
