/** A store that keeps nothing after close: for tests and `memory: true`. Ranges and snapshots are isolated from writes, as in LevelDB. */
import type { ScanRange } from '../base/row-interfaces.ts'
import { assert } from '../base/assert.ts'
import { SkeinError } from '../base/errors.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { SortedRows } from '../base/collections/sorted-rows.ts'
import { allRows, reservedByte } from './store-interface.ts'
import type {
  Batch,
  BatchOperation,
  OpeningReport,
  Row,
  ScrubReport,
  Store,
  StoreSnapshot,
  StoreStatus,
  StoreSupport,
} from './store-interface.ts'

export function assertUserKey(key: Uint8Array): void {
  assert(key.length > 0 && key[0] !== reservedByte, 'row keys are non-empty and do not start with the reserved byte')
}

/** A batch that keeps copies of its operations in a list. Used by the memory store and the stores that extend it. */
export class ListBatch implements Batch {
  readonly operations: BatchOperation[] = []
  sizeBytes = 0
  spent = false

  get count(): number {
    return this.operations.length
  }

  put(key: Uint8Array, value: Uint8Array): void {
    assertUserKey(key)
    assert(!this.spent, 'a batch that was written is not filled again')
    this.operations.push([copy(key), copy(value)])
    this.sizeBytes += key.length + value.length
  }

  del(key: Uint8Array): void {
    assertUserKey(key)
    assert(!this.spent, 'a batch that was written is not filled again')
    this.operations.push([copy(key), undefined])
    this.sizeBytes += key.length
  }
}

/** Short rows share a buffer, because the overhead of a separate buffer would exceed the row itself. */
const slab = new Writer(4096)
const shortBytes = 512

/** Copies into a plain Uint8Array that no caller can change. */
function copy(bytes: Uint8Array): Uint8Array {
  if (bytes.length > shortBytes) return new Uint8Array(bytes)
  slab.begin()
  slab.reserve(bytes.length)
  slab.raw(bytes)
  return slab.finish()
}

interface MemoryStoreOptions {
  /** Lets a store that extends this one declare more capabilities. */
  readonly supports?: StoreSupport
  readonly opening?: OpeningReport
}

export class MemoryStore implements Store {
  readonly supports: StoreSupport
  readonly opening: OpeningReport
  lastBatch: number
  status: StoreStatus = 'open'
  readonly #rows = new SortedRows()
  #writing = false

  constructor({ supports, opening }: MemoryStoreOptions = {}) {
    this.supports = supports ?? { durability: 'memory', reason: 'it is a memory store', persistent: false }
    this.opening = opening ?? { found: 'fresh', lastBatch: 0, warnings: [] }
    this.lastBatch = this.opening.lastBatch
  }

  get(key: Uint8Array): Uint8Array | undefined {
    this.#assertOpen()
    assertUserKey(key)
    return this.#rows.get(key)
  }

  async *range(range: ScanRange): AsyncGenerator<readonly Row[]> {
    this.#assertOpen()
    for (const page of this.#rows.pages(range)) {
      yield page
      this.#assertOpen()
    }
  }

  snapshot(): StoreSnapshot {
    this.#assertOpen()
    const rows = this.#rows.copy()
    let disposed = false
    const assertUsable = (): void => {
      assert(!disposed, 'a snapshot is not read after its disposal')
      this.#assertOpen()
    }
    return {
      get: (key) => {
        assertUsable()
        assertUserKey(key)
        return rows.get(key)
      },
      range: async function* (range) {
        assertUsable()
        for (const page of rows.pages(range)) {
          yield page
          assertUsable()
        }
      },
      [Symbol.dispose]: () => {
        disposed = true
      },
    }
  }

  takeRecords(): readonly Uint8Array[] {
    return []
  }

  /** Nothing outlives this store, so a record need not be kept. */
  append(_record: Uint8Array): boolean {
    return this.status !== 'closed'
  }

  syncRecords(): boolean {
    return this.status !== 'closed'
  }

  batch(): ListBatch {
    this.#assertOpen()
    return new ListBatch()
  }

  async write(batch: Batch): Promise<void> {
    assert(!this.#writing, 'only one write of a store is in flight')
    assert(batch instanceof ListBatch && !batch.spent, 'a batch is written once, to the store that made it')
    this.#assertOpen()
    this.#writing = true
    try {
      // Commit asynchronously, as a disk store does, so that no caller comes to rely on a synchronous commit.
      await Promise.resolve()
      this.#assertOpen()
      this.apply(batch)
    } finally {
      this.#writing = false
    }
  }

  apply(batch: ListBatch): void {
    for (const [key, value] of batch.operations) {
      if (value === undefined) this.#rows.del(key)
      else this.#rows.put(key, value)
    }
    batch.spent = true
    this.lastBatch++
  }

  async scrub(): Promise<ScrubReport> {
    this.#assertOpen()
    let rows = 0
    let sizeBytes = 0
    for (const page of this.#rows.pages(allRows)) {
      rows += page.length
      for (const [key, value] of page) sizeBytes += key.length + value.length
    }
    return { rows, files: 0, sizeBytes, corruptions: [], complete: true }
  }

  compact(): Promise<void> {
    this.#assertOpen()
    return Promise.resolve()
  }

  /** Old rows are never kept. */
  get compactedMs(): number {
    return Date.now()
  }

  sizeBytes(): Promise<number> {
    this.#assertOpen()
    return Promise.resolve(0)
  }

  async close(): Promise<void> {
    this.status = 'closed'
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  #assertOpen(): void {
    if (this.status === 'closed') throw new SkeinError('closed', 'The store is closed.')
  }
}

export function openMemoryStore(options: MemoryStoreOptions = {}): MemoryStore {
  return new MemoryStore(options)
}
