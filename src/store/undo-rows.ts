/** The rows that have changed since a snapshot was taken, as they were then. See level-snapshots.ts. */
import { rm } from 'node:fs/promises'
import { SortedRows } from '../base/collections/sorted-rows.ts'
import type { Database } from './level-batch.ts'
import { readStoredPage, type PageRequest, type StoredPage } from './level-pages.ts'
import { allRows, type Row } from './store-interface.ts'

/** More rows than this move to a temporary database. */
const maxMemoryBytes = 2 * 1024 * 1024
/** An estimate of the memory that a row takes besides its key and value. */
const rowOverheadBytes = 256

/** Each key is added once. An empty value means that the row did not exist, since a stored one has its checksum. */
export class UndoRows {
  readonly #createDatabase: () => Promise<Database>
  #memory: SortedRows | undefined = new SortedRows()
  #memoryBytes = 0
  /** Holds all rows once `#memory` is undefined. It is never synced, because no snapshot outlives the process. */
  #database: Database | undefined

  constructor(createDatabase: () => Promise<Database>) {
    this.#createDatabase = createDatabase
  }

  get isOnDisk(): boolean {
    return this.#database !== undefined
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.#memory === undefined ? this.#database?.getSync(key) : this.#memory.get(key)
  }

  async page(request: PageRequest): Promise<StoredPage> {
    if (this.#memory === undefined) return readStoredPage(this.#database as Database, request)
    return { rows: [...this.#memory.pages(request)].flat(), endKey: undefined }
  }

  /** Calls must not overlap. */
  async add(rows: readonly Row[]): Promise<void> {
    if (this.#memory === undefined) return this.#write(rows)
    for (const [key, stored] of rows) {
      this.#memory.put(key, stored)
      this.#memoryBytes += key.length + stored.length + rowOverheadBytes
    }
    if (this.#memoryBytes <= maxMemoryBytes) return
    await this.#write(this.#memory.list(allRows))
    this.#memory = undefined
  }

  async #write(rows: readonly Row[]): Promise<void> {
    this.#database ??= await this.#createDatabase()
    await this.#database.batch(rows.map(([key, value]) => ({ type: 'put', key, value })))
  }

  async discard(): Promise<void> {
    if (this.#database === undefined) return
    await this.#database.close()
    await rm(this.#database.location, { recursive: true, force: true })
  }
}
