/**
 * Snapshots of LevelDB that may stay open for any time.
 *
 * LevelDB's own, *native*, snapshots must not. A merge keeps the old row that such a snapshot reads beside the row that
 * replaced it, and can put the two into adjacent tables. LevelDB 1.20 may later merge only the table with the newer
 * row, and the older one is then visible again (google/leveldb#320). Every iterator has a native snapshot too.
 *
 * Invariant: **no native snapshot is older than a batch that has left the write buffer**, so a merge keeps one row for
 * each key. LevelDB replaces its write buffer only at the start of a write or of `compactRange`. Before either, the
 * store calls `catchUp`. That copies what the previous batch replaced into the undo rows of each snapshot, and renews its
 * native snapshot. A read prefers the undo rows. A snapshot that ends before the second write copies nothing.
 */
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { binaryString, compareBytes } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import type { Database, LevelBatch } from './level-batch.ts'
import { encodings, openDatabase } from './level-opening.ts'
import {
  PAGE_ROWS,
  readStoredPage,
  splitAfter,
  type NativeSnapshot,
  type PageRequest,
  type StoredPage,
} from './level-pages.ts'
import type { Row, RowRange } from './store-interface.ts'
import { UndoRows } from './undo-rows.ts'

/** Each moment with undo rows on disk slows every batch. A further one fails with `busy`. */
export const maxMomentsOnDisk = 16
const undoTuning = { writeBufferSize: 1024 * 1024, cacheSize: 0, maxOpenFiles: 20 }
const absent = new Uint8Array(0)

/** Reads stored values, which end with their checksums. */
export interface LevelSnapshot extends Disposable {
  /** The rows that are kept as they were. It may only shrink. Others may show a later state. */
  scope: RowRange
  get(key: Uint8Array): Uint8Array | undefined
  page(request: PageRequest): Promise<StoredPage>
}

export class LevelSnapshots {
  readonly #undoDir: string
  /** A moment stays here until it has closed. */
  readonly #moments = new Set<Moment>()
  /** The moment that began since the last batch, which new snapshots share. */
  #current: Moment | undefined
  /** The keys of the last batch, and the moments whose native snapshots may be older than it. */
  #behind: { readonly keys: readonly Uint8Array[]; readonly moments: readonly Moment[] } | undefined

  constructor(undoDir: string) {
    this.#undoDir = undoDir
  }

  open(database: Database, scope: RowRange): LevelSnapshot {
    if (this.#current?.isOpenOn(database) !== true) {
      const moment = new Moment(database, () => this.#createUndoDatabase())
      this.#current = moment
      this.#moments.add(moment)
      void moment.closed.then(() => this.#moments.delete(moment))
    }
    return this.#current.share(scope)
  }

  /** Must be called as soon as a batch is in the database. */
  written(batch: LevelBatch): void {
    this.#current = undefined
    if (this.#moments.size > 0) this.#behind = { keys: batch.keys(), moments: [...this.#moments] }
  }

  get isBehind(): boolean {
    return this.#behind !== undefined
  }

  /** Nothing may be written meanwhile. It never rejects: a snapshot that cannot be kept fails instead of the write. */
  async catchUp(): Promise<void> {
    const { keys = [], moments = [] } = this.#behind ?? {}
    this.#behind = undefined
    for (const moment of moments) await moment.catchUp(keys)
  }

  /** The moments that keep old rows, each until it has `closed`. One that is no longer open is removing them. */
  get moments(): Pick<Moment, 'isOpen' | 'closed'>[] {
    return [...this.#moments]
  }

  /** Waits for the pages that are being read, whose iterators keep replaced tables on disk. */
  async awaitReads(): Promise<void> {
    await Promise.all(Array.from(this.#moments, (moment) => moment.awaitReads()))
  }

  /** Ends all snapshots. Their reads then throw `reason`. */
  async closeAll(reason: SkeinError): Promise<void> {
    await Promise.all(Array.from(this.#moments, (moment) => moment.close(reason)))
  }

  #createUndoDatabase(): Promise<Database> {
    if ([...this.#moments].filter(({ isOnDisk }) => isOnDisk).length >= maxMomentsOnDisk)
      throw new Error(`${maxMomentsOnDisk} other long scans are open`)
    return openDatabase(join(this.#undoDir, randomUUID()), undoTuning)
  }
}

/** The state of the database between two batches. It closes with the last snapshot that reads it. */
class Moment {
  readonly #database: Database
  readonly #createUndoDatabase: () => Promise<Database>
  readonly #snapshots = new Set<LevelSnapshot>()
  /** The work in flight that uses the native snapshot or the undo rows. */
  readonly #reads = new Set<Promise<unknown>>()
  readonly #closed = Promise.withResolvers<void>()
  #native: NativeSnapshot
  #undo: UndoRows | undefined
  #isOpen = true
  #failure: SkeinError | undefined

  constructor(database: Database, createUndoDatabase: () => Promise<Database>) {
    this.#database = database
    this.#createUndoDatabase = createUndoDatabase
    this.#native = database.snapshot()
  }

  get closed(): Promise<void> {
    return this.#closed.promise
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  get isOnDisk(): boolean {
    return this.#undo?.isOnDisk === true
  }

  isOpenOn(database: Database): boolean {
    return this.#isOpen && database === this.#database && database.status === 'open'
  }

  share(scope: RowRange): LevelSnapshot {
    const checkOpen = (): void => {
      if (this.#failure !== undefined) throw this.#failure
      if (!this.#snapshots.has(snapshot)) throw new SkeinError('busy', 'The snapshot has ended.')
    }
    const snapshot: LevelSnapshot = {
      scope,
      get: (key) => {
        checkOpen()
        return this.#get(key)
      },
      page: (request) => {
        checkOpen()
        return this.#track(this.#page(request))
      },
      [Symbol.dispose]: () => {
        this.#snapshots.delete(snapshot)
        if (this.#snapshots.size === 0) void this.close()
      },
    }
    this.#snapshots.add(snapshot)
    return snapshot
  }

  #get(key: Uint8Array): Uint8Array | undefined {
    const old = this.#undo?.get(key)
    if (old === undefined) return this.#database.getSync(key, { ...encodings, snapshot: this.#native })
    return old.length === 0 ? undefined : old
  }

  async #page(request: PageRequest): Promise<StoredPage> {
    const page = await readStoredPage(this.#database, request, this.#native)
    if (this.#undo === undefined) return page
    const covered = page.endKey === undefined ? request : splitAfter(request, page.endKey).head
    const undone = await this.#undo.page({ ...covered, maxRows: PAGE_ROWS })
    if (undone.rows.length === 0) return page

    const range = undone.endKey === undefined ? covered : splitAfter(request, undone.endKey).head
    const byKey = new Map([...page.rows, ...undone.rows].map((row) => [binaryString(row[0]), row]))
    const rows = [...byKey.values()].filter(([key, stored]) => stored.length > 0 && contains(range, key))
    rows.sort(([a], [b]) => (request.isReversed ? compareBytes(b, a) : compareBytes(a, b)))
    return { rows, endKey: undone.endKey ?? page.endKey }
  }

  /** Resolves once the present native snapshot has closed. `keys` are those that have changed since it was taken. */
  async catchUp(keys: readonly Uint8Array[]): Promise<void> {
    try {
      await this.#track(this.#saveOldRows(keys))
      if (!this.#isOpen) return await this.closed
      const previous = this.#native
      this.#native = this.#database.snapshot()
      await this.awaitReads()
      await previous.close()
    } catch (error) {
      const message = `The store ended a scan, because it could not keep the rows that changed meanwhile: ${(error as Error).message}`
      await this.close(new SkeinError('busy', message, {}, error))
    }
  }

  async #saveOldRows(keys: readonly Uint8Array[]): Promise<void> {
    const options = { ...encodings, snapshot: this.#native, fillCache: false }
    for (let from = 0; from < keys.length && this.#isOpen; from += PAGE_ROWS) {
      const scopes = Array.from(this.#snapshots, ({ scope }) => scope)
      const unsaved = keys
        .slice(from, from + PAGE_ROWS)
        .filter((key) => scopes.some((scope) => contains(scope, key)) && this.#undo?.get(key) === undefined)
      if (unsaved.length === 0) continue
      const values = await this.#database.getMany(unsaved, options)
      this.#undo ??= new UndoRows(this.#createUndoDatabase)
      await this.#undo.add(unsaved.map((key, at): Row => [key, values[at] ?? absent]))
    }
  }

  #track<T>(read: Promise<T>): Promise<T> {
    this.#reads.add(read)
    return read.finally(() => this.#reads.delete(read))
  }

  async awaitReads(): Promise<void> {
    await Promise.allSettled(this.#reads)
  }

  async close(failure?: SkeinError): Promise<void> {
    if (!this.#isOpen) return this.closed
    this.#isOpen = false
    this.#failure = failure
    if (this.#reads.size > 0) await this.awaitReads()
    // Undo rows that cannot be removed now are removed when the store next opens.
    await Promise.allSettled([this.#native.close(), this.#undo?.discard()])
    this.#undo = undefined
    this.#closed.resolve()
  }
}

function contains({ gte, lt }: RowRange, key: Uint8Array): boolean {
  return compareBytes(gte, key) <= 0 && compareBytes(key, lt) < 0
}
