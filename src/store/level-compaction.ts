/**
 * Removes overwritten and deleted rows from LevelDB's tables, in steps that each need little free disk.
 *
 * LevelDB keeps the inputs of a merge until it ends, so compacting all keys at once can double the database. It also
 * rewrites a table only to merge a higher one into it. An old row can be in three places, and each has its pass:
 *
 * 1. at the start of a table, if the row that replaced it ends the previous table of the same level;
 * 2. in a table that a table of another level overlaps;
 * 3. in the same table as the row that replaced it, if both were in one write buffer.
 *
 * All three are found in the files. No progress is recorded, and tables far from any change are not rewritten.
 *
 * Only version 0.7 left the first case, a *split key*. Merging one of its two tables alone would bring the older row back
 * (see level-snapshots.ts), so split keys are joined before any other merge.
 */
import { randomBytes } from 'node:crypto'
import { compareBytes, equalBytes } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { hasObsoleteRows, ManifestReader, totalBytesOf, type KeySpan, type LevelTable } from './level-files.ts'
import { reservedByte } from './store-interface.ts'

/** A slice ends once tables of this total size have begun in it. LevelDB's tables have about 2 MiB. */
const sliceBytes = 8 * 1024 * 1024
/** How often a pass is repeated if concurrent writes have kept LevelDB from merging a table. */
const maxAttempts = 4

/** Sorts above all rows. */
const lastKey = Uint8Array.of(reservedByte, 0xfe)
/** No table contains this key, so compacting it only writes LevelDB's log to a table. */
const beyondKeys = Uint8Array.of(reservedByte, 0xff)

/** What a compaction needs from the store. */
export interface CompactionHost {
  /** The directory of the database. */
  readonly location: string
  readonly signal: AbortSignal | undefined
  /** The numbers of the tables in which an earlier compaction has found no obsolete row. Tables never change. */
  readonly cleanTables: Set<number>
  /** Resolves once a step may write tables, or throws. `tableBytes` is the size of all tables. */
  admitStep(tableBytes: number): Promise<void>
  /** LevelDB's `CompactRange`, which reports no errors. */
  compactRange(span: KeySpan): Promise<void>
  /** Deletes keys that belong to no row. Throws if LevelDB has failed, also in an earlier `compactRange`. */
  deleteKeys(keys: readonly Uint8Array[]): Promise<void>
}

export class LevelCompaction {
  readonly #host: CompactionHost
  readonly #manifest: ManifestReader

  constructor(host: CompactionHost) {
    this.#host = host
    this.#manifest = new ManifestReader(host.location)
  }

  async run(): Promise<void> {
    await this.#flush()
    const original = new Set((await this.#manifest.tables()).map(({ number }) => number))
    const survivors = async (): Promise<LevelTable[]> =>
      (await this.#manifest.tables()).filter(({ number }) => original.has(number))
    const { cleanTables } = this.#host
    for (const number of cleanTables) if (!original.has(number)) cleanTables.delete(number)

    await this.#joinSplitKeys()
    for (const slice of slicesOf(await this.#manifest.tables())) await this.#mergeLevels(slice)
    for await (const span of this.#untilNone(async () => this.#spansWithObsoleteRows(await survivors()))) {
      await this.#rewrite(span)
    }

    // LevelDB deletes the replaced tables that a scan was reading only when it next writes its log to a table.
    await this.#flush()
    await this.#throwIfFailed()
  }

  /** Writes LevelDB's log to a table, and waits for the merge that LevelDB may be running. */
  async #flush(): Promise<void> {
    const before = await this.#manifest.logNumber()
    await this.#admitStep()
    await this.#host.compactRange({ first: beyondKeys, last: beyondKeys })
    if ((await this.#manifest.logNumber()) > before) return
    await this.#throwIfFailed()
    throw new SkeinError('store_failed', `LevelDB could not start a new log in ${this.#host.location}.`)
  }

  #throwIfFailed(): Promise<void> {
    return this.#host.deleteKeys([lastKey])
  }

  async #admitStep(): Promise<void> {
    await this.#host.admitStep(totalBytesOf(await this.#manifest.tables()))
  }

  async #joinSplitKeys(): Promise<void> {
    for await (const span of this.#untilNone(async () => splitKeys(await this.#manifest.tables()))) {
      await this.#rewrite(span)
    }
  }

  /** Merges a slice into its deepest level, and again if LevelDB has moved a table deeper meanwhile. */
  async #mergeLevels(slice: KeySpan): Promise<void> {
    for (let mergedLevel = -1; ;) {
      const tables = (await this.#manifest.tables()).filter((table) => overlaps(table, slice))
      const deepestLevel = Math.max(...tables.map(({ level }) => level))
      if (deepestLevel <= mergedLevel || !hasOverlap(tables)) return
      await this.#admitStep()
      await this.#host.compactRange(slice)
      mergedLevel = deepestLevel
    }
  }

  /** Rewrites the tables in a span. A dummy deletion on each side gives LevelDB something to merge into them. */
  async #rewrite(span: KeySpan): Promise<void> {
    await this.#admitStep()
    const first = dummyKeyBefore(span.first)
    const last = dummyKeyAfter(span.last)
    await this.#host.deleteKeys([first, last])
    await this.#host.compactRange({ first, last })
  }

  /** Yields the spans that `find` returns, for the caller to rewrite, until it returns none. */
  async *#untilNone(find: () => Promise<readonly KeySpan[]>): AsyncGenerator<KeySpan> {
    for (let attempt = 0; ; attempt++) {
      const spans = await find()
      if (spans.length === 0) return
      if (attempt === maxAttempts)
        throw new SkeinError('busy', `Concurrent writes kept tables in ${this.#host.location} from being rewritten.`)
      yield* spans
    }
  }

  async #spansWithObsoleteRows(tables: readonly LevelTable[]): Promise<KeySpan[]> {
    const { location, cleanTables, signal } = this.#host
    const spans: KeySpan[] = []
    for (const table of tables) {
      signal?.throwIfAborted()
      if (cleanTables.has(table.number)) continue
      if (await hasObsoleteRows(location, table)) spans.push(table)
      else cleanTables.add(table.number)
    }
    return spans
  }
}

function overlaps(a: KeySpan, b: KeySpan): boolean {
  return compareBytes(a.first, b.last) <= 0 && compareBytes(b.first, a.last) <= 0
}

function inKeyOrder(tables: readonly LevelTable[]): LevelTable[] {
  return tables.toSorted((a, b) => compareBytes(a.first, b.first) || compareBytes(a.last, b.last))
}

function hasOverlap(tables: readonly LevelTable[]): boolean {
  return inKeyOrder(tables).some((table, at, sorted) => at > 0 && overlaps(sorted[at - 1] as LevelTable, table))
}

/** Divides all keys into adjacent slices. */
function* slicesOf(tables: readonly LevelTable[]): Generator<KeySpan> {
  let first: Uint8Array = new Uint8Array(0)
  let sizeBytes = 0
  for (const table of inKeyOrder(tables)) {
    if (sizeBytes >= sliceBytes) {
      yield { first, last: table.first }
      first = table.first
      sizeBytes = 0
    }
    sizeBytes += table.sizeBytes
  }
  yield { first, last: beyondKeys }
}

/** Returns the keys that end one table and begin the next of its level, highest first. */
function splitKeys(tables: readonly LevelTable[]): KeySpan[] {
  const spans: KeySpan[] = []
  const previousByLevel = new Map<number, LevelTable>()
  for (const table of inKeyOrder(tables)) {
    const previous = previousByLevel.get(table.level)
    previousByLevel.set(table.level, table)
    if (table.level === 0 || previous === undefined || !equalBytes(previous.last, table.first)) continue
    spans.push({ first: table.first, last: table.first })
  }
  return spans.reverse()
}

/** Returns a key just above `key`. Its random end keeps it from being that of a row. */
function dummyKeyAfter(key: Uint8Array): Uint8Array {
  return Buffer.concat([key, Uint8Array.of(0), randomBytes(16)])
}

/** Returns a key just below `key` that belongs to no row. */
function dummyKeyBefore(key: Uint8Array): Uint8Array {
  const at = key.findLastIndex((byte) => byte > 0)
  if (at === -1) return new Uint8Array(0)
  return Buffer.concat([key.subarray(0, at), Uint8Array.of((key[at] as number) - 1, 0xff), randomBytes(16)])
}
