/**
 * Stores with faults on request: one whose writes fail or wait, and one whose disk can
 * lose power. Nothing here is random by itself. A crash draws from a seeded generator.
 */
import { assert } from '../../../src/base/assert.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import type { Prng } from '../../../src/base/prng.ts'
import type { Row, RowRange } from '../../../src/base/row-interfaces.ts'
import { ListBatch, MemoryStore } from '../../../src/store/memory-store.ts'
import type {
  Batch,
  BatchOperation,
  OpeningReport,
  CompactOptions,
  ScrubOptions,
  ScrubReport,
  Store,
  StoreSnapshot,
  StoreStatus,
  StoreSupport,
} from '../../../src/store/store-interface.ts'

export class FaultyStore implements Store {
  readonly #inner: Store
  #failures = 0
  #failureCode: 'store_full' | 'store_failed' = 'store_full'
  #arrives = false
  #isHeld = false
  #gate: Promise<void> = Promise.resolve()
  #openGate: () => void = () => {}
  #arrived: Batch | undefined
  #readFault: ((key: Uint8Array) => boolean) | undefined
  status: StoreStatus = 'open'
  /** The number of writes that wait for `release`. */
  heldWrites = 0

  constructor(inner: Store) {
    this.#inner = inner
  }

  /**
   * Rejects the next `count` writes. With `arrives`, the rows reach the store all the same, as when a sync fails
   * after the bytes were written. Writing the same batch again then succeeds without a second commit.
   */
  failWrites(count: number, code: 'store_full' | 'store_failed' = 'store_full', arrives: boolean = false): void {
    this.#failures = count
    this.#failureCode = code
    this.#arrives = arrives
  }

  /** Makes writes wait until `release`. */
  holdWrites(): void {
    this.#isHeld = true
    this.#gate = new Promise((resolve) => {
      this.#openGate = resolve
    })
  }

  release(): void {
    this.#isHeld = false
    this.heldWrites = 0
    this.#openGate()
  }

  /** Makes reads of the keys that `isDamaged` accepts throw `store_corrupt`. */
  corruptReads(isCorrupt: ((key: Uint8Array) => boolean) | undefined): void {
    this.#readFault = isCorrupt
  }

  get supports(): StoreSupport {
    return this.#inner.supports
  }

  get opening(): OpeningReport {
    return this.#inner.opening
  }

  get lastBatch(): number {
    return this.#inner.lastBatch
  }

  get(key: Uint8Array): Uint8Array | undefined {
    if (this.#readFault?.(key)) {
      throw new SkeinError('store_corrupt', 'Row checksum mismatch.', { key })
    }
    return this.#inner.get(key)
  }

  range(range: RowRange): AsyncIterable<readonly Row[]> {
    return this.#inner.range(range)
  }

  snapshot(): StoreSnapshot {
    return this.#inner.snapshot()
  }

  takeRecords(): readonly Uint8Array[] {
    return this.#inner.takeRecords()
  }

  /** While writes fail or wait, the redo log is full, so that every commit meets the fault. */
  append(record: Uint8Array): boolean {
    return this.#failures === 0 && !this.#isHeld && this.#inner.append(record)
  }

  syncRecords(): boolean | Promise<boolean> {
    return this.#inner.syncRecords()
  }

  batch(): Batch {
    return this.#inner.batch()
  }

  async write(batch: Batch): Promise<void> {
    if (this.#isHeld) this.heldWrites++
    await this.#gate
    if (this.#failures > 0) {
      this.#failures--
      this.status = 'failing'
      if (this.#arrives && this.#arrived !== batch) {
        await this.#inner.write(batch)
        this.#arrived = batch
      }
      const message = this.#failureCode === 'store_full' ? 'No space is left on the disk.' : 'The disk failed.'
      throw new SkeinError(this.#failureCode, `${message} (injected fault)`)
    }
    if (this.#arrived === batch) this.#arrived = undefined
    else await this.#inner.write(batch)
    this.status = this.#inner.status
  }

  scrub(options: ScrubOptions = {}): Promise<ScrubReport> {
    return this.#inner.scrub(options)
  }

  sizeBytes(): Promise<number> {
    return this.#inner.sizeBytes()
  }

  get compactedMs(): number {
    return this.#inner.compactedMs
  }

  compact(options?: CompactOptions): Promise<void> {
    return this.#inner.compact(options)
  }

  async close(): Promise<void> {
    this.release()
    await this.#inner.close()
    this.status = 'closed'
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

/** How much of the unsynced records survives a power failure. */
export type Survival = 'none' | 'prefix' | 'all'

const disk: StoreSupport = { durability: 'disk', persistent: true }

/**
 * A memory store that pretends to be a disk. It remembers which records were synced, and a crash returns the store
 * that the next process would open. The crashed store is closed.
 */
export class CrashableStore extends MemoryStore {
  /** The content of the disk, as the last operation on each key, so that it does not grow with history. */
  readonly #base: Map<string, BatchOperation>
  /** The records that no batch covers. The first has the position `#covered`. */
  readonly #records: Uint8Array[]
  readonly #positions = new WeakMap<Batch, number>()
  #covered = 0
  #synced: number
  #areTaken = false

  constructor(base: Map<string, BatchOperation> = new Map(), records: Uint8Array[] = [], opening?: OpeningReport) {
    super({ supports: disk, ...(opening && { opening }) })
    this.#base = base
    this.#records = records
    this.#synced = records.length
    const batch = new ListBatch()
    for (const [key, value] of base.values()) if (value !== undefined) batch.put(key, value)
    const last = this.lastBatch
    this.apply(batch)
    this.lastBatch = last
  }

  override takeRecords(): readonly Uint8Array[] {
    const records = this.#areTaken ? [] : [...this.#records]
    this.#areTaken = true
    return records
  }

  override append(record: Uint8Array): boolean {
    if (!super.append(record)) return false
    this.#areTaken = true
    this.#records.push(record.slice())
    return true
  }

  override syncRecords(): boolean {
    if (!super.syncRecords()) return false
    this.#synced = this.#covered + this.#records.length
    return true
  }

  override batch(): ListBatch {
    const batch = super.batch()
    this.#positions.set(batch, this.#covered + (this.#areTaken ? this.#records.length : 0))
    return batch
  }

  override async write(batch: Batch): Promise<void> {
    assert(batch instanceof ListBatch, 'a batch is written to the store that made it')
    await super.write(batch)
    for (const operation of batch.operations) this.#base.set(Buffer.from(operation[0]).toString('latin1'), operation)
    if (batch.count > 0)
      this.#covered += this.#records.splice(0, (this.#positions.get(batch) ?? 0) - this.#covered).length
  }

  /** The process dies: all records are kept. */
  crashProcess(): CrashableStore {
    return this.#reopen(this.#records.length)
  }

  /** The power fails: the synced records are kept, and some of the others. */
  crashPower(survival: Survival, prng: Prng): CrashableStore {
    const synced = Math.max(0, this.#synced - this.#covered)
    const unsynced = this.#records.length - synced
    return this.#reopen(synced + (survival === 'prefix' ? prng.below(unsynced + 1) : survival === 'all' ? unsynced : 0))
  }

  #reopen(records: number): CrashableStore {
    this.status = 'closed'
    for (const [name, operation] of this.#base) if (operation[1] === undefined) this.#base.delete(name)
    const opening: OpeningReport = { found: 'unclean', lastBatch: this.lastBatch, warnings: [] }
    return new CrashableStore(this.#base, this.#records.slice(0, records), opening)
  }
}

export function openCrashableStore(): CrashableStore {
  return new CrashableStore()
}
