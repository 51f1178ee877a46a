/**
 * Detects the loss of the newest batches. A LevelDB log that has lost its tail looks like a valid, shorter log. The
 * last acknowledged batch is therefore also recorded in a small file beside the database, the high-water mark.
 *
 * The file is written to the page cache after every commit, before the commit is acknowledged. That takes a few
 * microseconds, and keeps the file exact if only the process dies.
 *
 * The file is synced about once a second and at close, since a sync per commit would double the cost of commits. After
 * a power failure it may therefore be about a second behind, and cannot reveal the loss of that second's batches. Those
 * batches rely on LevelDB's own sync.
 *
 * The file holds two checksummed copies of the record, called slots, on separate pages. They are written alternately,
 * so if a torn write spoils one slot, the other slot is only one commit older.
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
  /** The store was closed properly after these batches. */
  readonly clean: boolean
  /** The last batch that was acknowledged at any durability, and the last one that was synced. */
  readonly acknowledged: MarkedBatch
  readonly synced: MarkedBatch
  /** The boot id of the machine. All zeros if the system does not provide one. */
  readonly boot: Uint8Array
}

export const CHAIN_BYTES = 16
const SLOT_BYTES = 128
/**
 * The file offset of the second copy of the record. It is on a different page from the first, so that one torn write
 * cannot spoil both.
 */
const SECOND_SLOT = 4096
const FILE_BYTES = SECOND_SLOT + SLOT_BYTES
const MAGIC = 0x4b4d4b53 // "SKMK"
/**
 * Maximum time from the acknowledgement of a batch until the high-water mark file is synced. Untuned; a sync costs
 * about a millisecond of disk time.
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
  const batch = (from: number): MarkedBatch => ({
    number: view.getFloat64(from, true),
    timeMs: view.getFloat64(from + 8, true),
    chain: bytes.slice(at + from + 16, at + from + 16 + CHAIN_BYTES),
  })
  return {
    sequence: view.getFloat64(8, true),
    state: {
      clean: view.getUint32(4, true) === 1,
      acknowledged: batch(16),
      synced: batch(48),
      boot: bytes.slice(at + 80, at + 96),
    },
  }
}

/** Returns the boot id of the machine, which Linux provides. */
export function readBootId(): Uint8Array {
  const boot = new Uint8Array(16)
  try {
    const hex = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').replaceAll(/[^0-9a-f]/g, '')
    boot.set(Buffer.from(hex, 'hex').subarray(0, 16))
  } catch {
    // Only Linux has this file. Elsewhere the id stays all zeros, so reboots cannot be detected.
  }
  return boot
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
  readonly #boot: Uint8Array
  /** The batch whose record `prepare` has already encoded in `#slot`. */
  #prepared: MarkedBatch | undefined
  #sequence: number
  #acknowledged: MarkedBatch
  #synced: MarkedBatch
  #timer: NodeJS.Timeout | undefined
  #syncing: Promise<void> | undefined
  #closed = false

  /**
   * Opens or creates the file, and durably records that the store is not closed cleanly. If the process crashes from
   * now on, the next open can tell.
   */
  constructor(path: string, sequence: number, acknowledged: MarkedBatch, synced: MarkedBatch) {
    this.#path = path
    this.#sequence = sequence
    this.#acknowledged = acknowledged
    this.#synced = synced
    this.#boot = readBootId()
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

  /**
   * Encodes the record of a batch in advance, so that `record` only has to write it. Called while the batch is being
   * written, when the thread would otherwise be idle.
   */
  prepare(batch: MarkedBatch, synced: boolean): void {
    this.#fill(false, batch, synced ? batch : this.#synced)
    this.#prepared = batch
  }

  /** Writes a batch to the file as the last acknowledged one. Called after the commit, before it is acknowledged. */
  record(batch: MarkedBatch, synced: boolean): void {
    this.#acknowledged = batch
    if (synced) this.#synced = batch
    try {
      if (this.#prepared !== batch) this.#fill(false, batch, this.#synced)
      this.#write()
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
    for (let slot = 0; slot < 2; slot++) {
      this.#fill(clean, this.#acknowledged, this.#synced)
      this.#write()
    }
  }

  #fill(clean: boolean, acknowledged: MarkedBatch, synced: MarkedBatch): void {
    const view = this.#view
    view.setUint32(0, MAGIC, true)
    view.setUint32(4, clean ? 1 : 0, true)
    view.setFloat64(8, this.#sequence + 1, true)
    this.#batch(16, acknowledged)
    this.#batch(48, synced)
    this.#slot.set(this.#boot, 80)
    view.setUint32(SLOT_BYTES - 4, checksum32(this.#slot, 0, SLOT_BYTES - 4, MAGIC), true)
  }

  /** Writes the record in `#slot` over the older of the file's two copies. */
  #write(): void {
    this.#prepared = undefined
    this.#sequence++
    const at = this.#sequence % 2 === 0 ? 0 : SECOND_SLOT
    const written = writeSync(this.#file, this.#slot, 0, SLOT_BYTES, at)
    if (written !== SLOT_BYTES)
      throw new Error(`only ${written} of ${SLOT_BYTES} bytes of the high-water mark were written`)
  }

  #batch(at: number, batch: MarkedBatch): void {
    this.#view.setFloat64(at, batch.number, true)
    this.#view.setFloat64(at + 8, batch.timeMs, true)
    this.#slot.set(batch.chain, at + 16)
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
