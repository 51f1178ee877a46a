/**
 * Detects the loss of the newest batches. A LevelDB log that has lost its tail looks like a valid, shorter log. The
 * last batch is therefore also recorded in a small file beside the database, the high-water mark.
 *
 * The file is written to the page cache after every batch, and synced about once a second and at close. After a power
 * failure it may therefore be about a second behind. The batches of that second rely on LevelDB's own sync.
 *
 * The file holds two checksummed copies of the record, called slots, on separate pages. They are written alternately,
 * so if a torn write spoils one slot, the other slot is only one batch older.
 */
import { closeSync, fstatSync, fsync, fsyncSync, openSync, readFileSync, statSync, writeSync } from 'node:fs'
import { checksum32 } from '../base/encoding/murmur-hash.ts'

/**
 * Identifies a batch by its number, its chain hash (see batch-hash-chain.ts) and the wall time of its acknowledgement.
 */
export interface MarkedBatch {
  readonly number: number
  readonly chain: Uint8Array
  readonly timeMs: number
}

interface MarkState {
  /** The store was closed properly after this batch. */
  readonly clean: boolean
  readonly last: MarkedBatch
}

export const CHAIN_BYTES = 16
const SLOT_BYTES = 64
/**
 * The file offset of the second copy of the record. It is on a different page from the first, so that one torn write
 * cannot spoil both.
 */
const SECOND_SLOT = 4096
const FILE_BYTES = SECOND_SLOT + SLOT_BYTES
const MAGIC = 0x4b4d4b53 // "SKMK"
/**
 * Maximum time from the acknowledgement of a batch until the high-water mark file is synced. A sync costs about a
 * millisecond of disk time.
 */
const SYNC_INTERVAL_MS = 1000

export const noBatch: MarkedBatch = { number: 0, chain: new Uint8Array(CHAIN_BYTES), timeMs: 0 }

export interface MarkReading {
  /** The newer of the two copies of the record in the file, or the only readable one. */
  readonly state: MarkState | undefined
  readonly sequence: number
  /**
   * How many of the file's two copies of the record are readable: both (`whole`), one (`half`) or none (`unreadable`).
   * If only one is readable, `state` may be one commit out of date. `absent` means that there is no file.
   */
  readonly condition: 'whole' | 'half' | 'unreadable' | 'absent'
}

export function readMark(path: string): MarkReading {
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    return { state: undefined, sequence: 0, condition: 'absent' }
  }
  const slots = [readSlot(bytes, 0), readSlot(bytes, SECOND_SLOT)].filter((slot) => slot !== undefined)
  const newest = slots.sort((a, b) => b.sequence - a.sequence)[0]
  return {
    state: newest?.state,
    sequence: newest?.sequence ?? 0,
    condition: slots.length === 2 ? 'whole' : slots.length === 1 ? 'half' : 'unreadable',
  }
}

function readSlot(bytes: Uint8Array, at: number): { sequence: number; state: MarkState } | undefined {
  if (bytes.length < at + SLOT_BYTES) return undefined
  const view = new DataView(bytes.buffer, bytes.byteOffset + at, SLOT_BYTES)
  const check = checksum32(bytes, at, at + SLOT_BYTES - 4, MAGIC)
  if (view.getUint32(0, true) !== MAGIC || view.getUint32(SLOT_BYTES - 4, true) !== check) return undefined
  const last = {
    number: view.getFloat64(16, true),
    timeMs: view.getFloat64(24, true),
    chain: bytes.slice(at + 32, at + 32 + CHAIN_BYTES),
  }
  return { sequence: view.getFloat64(8, true), state: { clean: view.getUint32(4, true) === 1, last } }
}

/**
 * The open high-water mark file, which records the last acknowledged batch. A failure to write or sync the file does
 * not fail the commit; it only weakens the checks at the next open.
 */
export class HighWaterMark {
  readonly #path: string
  readonly #file: number
  readonly #slot: Uint8Array = new Uint8Array(SLOT_BYTES)
  readonly #view: DataView = new DataView(this.#slot.buffer)
  #sequence: number
  #last: MarkedBatch
  #timer: NodeJS.Timeout | undefined
  #syncing: Promise<void> | undefined
  #closed = false

  /**
   * Opens or creates the file, and durably records that the store is not closed cleanly. If the process crashes from
   * now on, the next open can tell.
   */
  constructor(path: string, sequence: number, last: MarkedBatch) {
    this.#path = path
    this.#sequence = sequence
    this.#last = last
    this.#file = openForUpdate(path)
    try {
      this.#writeBoth(false)
      fsyncSync(this.#file)
    } catch (error) {
      closeSync(this.#file)
      throw error
    }
  }

  /**
   * Reports whether the store's files were deleted or moved while the store was open. Writes through the open handles
   * would still succeed, and LevelDB would mistake any new files at the old paths for its own. Unless `force` is set,
   * the check runs only for the first batch of each second, and returns false otherwise.
   */
  wasMoved(force: boolean): boolean {
    if (this.#closed || (this.#timer !== undefined && !force)) return false
    try {
      if (statSync(this.#path, { throwIfNoEntry: false })?.ino === fstatSync(this.#file).ino) return false
      // The inode numbers differ, but some file systems change the inode number of an open file. Compare the content
      // instead: if the file at the path holds the record that was written last, it has not moved.
      return readMark(this.#path).sequence !== this.#sequence
    } catch {
      // An I/O error does not mean that the file is gone.
      return false
    }
  }

  /** Records a batch that the database has on disk. */
  record(batch: MarkedBatch): void {
    this.#last = batch
    try {
      this.#write(false)
    } catch {
      // Ignore the error: the commit itself has succeeded, and an outdated high-water mark only weakens the checks at
      // the next open.
    }
    if (this.#timer === undefined && !this.#closed) {
      this.#timer = setTimeout(() => this.#sync(), SYNC_INTERVAL_MS)
      this.#timer.unref()
    }
  }

  /**
   * Syncs and closes the file. Set `clean` if the database has already been closed properly, to record that for the
   * next open.
   */
  async close(clean: boolean): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    clearTimeout(this.#timer)
    await this.#syncing
    try {
      if (clean) this.#writeBoth(true)
      fsyncSync(this.#file)
    } catch {
      // Ignore the error. At worst, the next open checks the database as it would after a crash.
    }
    closeSync(this.#file)
  }

  #sync(): void {
    this.#timer = undefined
    this.#syncing = new Promise((resolve) => {
      fsync(this.#file, () => {
        this.#syncing = undefined
        resolve()
      })
    })
  }

  #writeBoth(clean: boolean): void {
    for (let slot = 0; slot < 2; slot++) this.#write(clean)
  }

  /** Writes the record over the older of the file's two copies. */
  #write(clean: boolean): void {
    const view = this.#view
    view.setUint32(0, MAGIC, true)
    view.setUint32(4, clean ? 1 : 0, true)
    view.setFloat64(8, ++this.#sequence, true)
    view.setFloat64(16, this.#last.number, true)
    view.setFloat64(24, this.#last.timeMs, true)
    this.#slot.set(this.#last.chain, 32)
    view.setUint32(SLOT_BYTES - 4, checksum32(this.#slot, 0, SLOT_BYTES - 4, MAGIC), true)
    const at = this.#sequence % 2 === 0 ? 0 : SECOND_SLOT
    const written = writeSync(this.#file, this.#slot, 0, SLOT_BYTES, at)
    if (written !== SLOT_BYTES)
      throw new Error(`only ${written} of ${SLOT_BYTES} bytes of the high-water mark were written`)
  }
}

function openForUpdate(path: string): number {
  try {
    return openSync(path, 'r+')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    const file = openSync(path, 'wx+')
    // Allocate the whole file now, so that a full disk cannot prevent later updates.
    writeSync(file, new Uint8Array(FILE_BYTES), 0, FILE_BYTES, 0)
    return file
  }
}
