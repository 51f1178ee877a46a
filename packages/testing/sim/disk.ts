/**
 * A simulated disk with the store's guarantees and faults. Batches are atomic and always synced. A redo log holds what
 * was committed since the last batch, and a power failure loses its latest unsynced records. A full disk rejects writes,
 * and corrupt rows are unreadable or missing.
 */
import { SkeinError } from '@skein/core/base'
import { binaryString } from '@skein/core/primitives'
import {
  SortedRows,
  type Prng,
  type Row,
  type RowRange,
  type RowReader,
  type RowSink,
  type ScanRange,
} from '@skein/core/simulator'
import type { OriginId } from '@skein/core'

/** With `os`, a write is acknowledged once the operating system has it, and a power failure may lose it. */
export type DiskDurability = 'os' | 'disk'

/** For each space, the version vector that the disk covers. */
export type StoredVectors = ReadonlyMap<string, ReadonlyMap<OriginId, number>>

/** What the replica had when a batch or a record was taken from it. Recovery must arrive at the same. */
export interface StoredState {
  readonly reach: StoredVectors
  /** Describes the spaces beyond their version vectors. */
  readonly summary: string
}

interface SimRecord {
  readonly bytes: Uint8Array
  readonly state: StoredState
}

interface DiskImage {
  readonly rows: SortedRows
  /** The state of the rows alone. */
  state: StoredState
  /** The records that no batch covers, of which the first `synced` survive a power failure. */
  readonly records: SimRecord[]
  synced: number
  /** Whether some rows are corrupt. */
  corrupt: boolean
}

const allRows: RowRange = { gte: Uint8Array.of(), lt: Uint8Array.of(0xff) }

export class SimBatch implements RowSink {
  readonly operations: (readonly [key: Uint8Array, value: Uint8Array | undefined])[] = []
  /** Undefined if the batch is not a checkpoint. */
  state: StoredState | undefined
  /** The number of records that the batch covers. */
  covers = 0
  /** Whether the batch was rejected because the disk was full. */
  refused = false

  put(key: Uint8Array, value: Uint8Array): void {
    this.operations.push([key.slice(), value.slice()])
  }

  del(key: Uint8Array): void {
    this.operations.push([key.slice(), undefined])
  }
}

export class SimDisk implements RowReader {
  /** Writes are rejected until this time. */
  fullUntil = 0
  /** Until this time, each write takes `slowMs` longer. */
  slowUntil = 0
  slowMs = 0
  version = 0
  /**
   * A number that changes whenever the data directory is replaced (wiped, restored or overwritten by a copy). Writes
   * that were in flight to the previous directory are discarded.
   */
  directory = 1
  #current: DiskImage = emptyImage()
  #backup: DiskImage | undefined
  readonly #unreadable = new Set<string>()

  get(key: Uint8Array): Uint8Array | undefined {
    if (this.#unreadable.size > 0 && this.#unreadable.has(binaryString(key))) {
      throw new SkeinError('store_corrupt', 'Row checksum mismatch.')
    }
    return this.#current.rows.get(key)
  }

  /** The state that survives a process kill. */
  get state(): StoredState {
    return (this.#current.records.at(-1) ?? this.#current).state
  }

  get reach(): StoredVectors {
    return this.state.reach
  }

  /** The version vectors that survive a power failure. */
  get durableReach(): StoredVectors {
    return (this.#current.records[this.#current.synced - 1] ?? this.#current).state.reach
  }

  get records(): readonly SimRecord[] {
    return this.#current.records
  }

  get corrupt(): boolean {
    return this.#current.corrupt
  }

  get size(): number {
    return this.#current.rows.list(allRows).length
  }

  apply({ operations, state, covers }: SimBatch): void {
    const image = this.#current
    this.version++
    for (const [key, value] of operations) {
      if (value === undefined) image.rows.del(key)
      else image.rows.put(key, value)
      this.#unreadable.delete(binaryString(key))
    }
    image.state = state ?? image.state
    image.records.splice(0, covers)
    image.synced = Math.max(0, image.synced - covers)
  }

  append(bytes: Uint8Array, state: StoredState): void {
    this.#current.records.push({ bytes: bytes.slice(), state })
  }

  sync(): void {
    this.#current.synced = this.#current.records.length
  }

  /** Simulates a power failure, which preserves a random prefix of the unsynced records. Returns the number lost. */
  powerCut(chance: Prng): number {
    const image = this.#current
    image.synced += chance.below(image.records.length - image.synced + 1)
    return image.records.splice(image.synced).length
  }

  /** Lists the rows of a range in key order. */
  list(range: ScanRange): readonly Row[] {
    const rows = this.#current.rows.list(range)
    if (this.#unreadable.size > 0 && range.isLenient === true)
      return rows.map(([key, row]) => [key, this.#unreadable.has(binaryString(key)) ? new Uint8Array(0) : row])
    if (this.#unreadable.size > 0 && rows.some(([key]) => this.#unreadable.has(binaryString(key)))) {
      throw new SkeinError('store_corrupt', 'A row cannot be read.')
    }
    return rows
  }

  /** The content of all rows, including unreadable ones. */
  get values(): Uint8Array[] {
    return this.#current.rows.list(allRows).map(([, value]) => value)
  }

  snapshot(): SimDisk {
    const view = new SimDisk()
    view.#current = copy(this.#current)
    for (const name of this.#unreadable) view.#unreadable.add(name)
    return view
  }

  backUp(): void {
    this.#backup = copy(this.#current)
  }

  restore(): boolean {
    if (this.#backup === undefined) return false
    this.#replaceWith(this.#backup)
    return true
  }

  wipe(): void {
    this.#replaceWith(emptyImage())
  }

  copyOf(other: SimDisk): void {
    this.#replaceWith(other.#current)
  }

  /** Deletes a random row of `tables`, or makes it unreadable. Returns false if there is no such row. */
  damage(how: 'vanish' | 'unreadable', tables: readonly number[], chance: Prng): boolean {
    const rows = this.#current.rows.list(allRows).filter(([key]) => tables.includes(key[0] as number))
    if (rows.length === 0) return false
    const [key] = chance.pick(rows)
    this.version++
    this.#current.corrupt = true
    if (how === 'unreadable') this.#unreadable.add(binaryString(key))
    else this.#current.rows.del(key)
    return true
  }

  #replaceWith(image: DiskImage): void {
    this.directory++
    this.version++
    this.#current = copy(image)
    this.sync()
    this.#unreadable.clear()
    this.fullUntil = 0
  }
}

function emptyImage(): DiskImage {
  return { rows: new SortedRows(), state: { reach: new Map(), summary: '' }, records: [], synced: 0, corrupt: false }
}

function copy(image: DiskImage): DiskImage {
  return { ...image, rows: image.rows.copy(), records: [...image.records] }
}
