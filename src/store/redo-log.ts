/**
 * The redo log: a file of fixed size that is used as a ring. An append is one `write` into space that is already
 * allocated, so a sync of it has no metadata to commit, and a full disk does not stop it.
 *
 * A *position* counts the bytes that were ever appended. Each batch of the database stores the position up to which it
 * *covers* the log, and recovery reads the records from there. Covered records are erased, which makes room for new ones.
 *
 *   marker | length | unsynced | payload checksum | zero sectors | header checksum | marker | payload | marker
 *
 * `unsynced` is the number of bytes before the record that had not been synced when it was appended. The header's
 * checksum is seeded with the position and with the store's secret *salt*, so neither a record of an earlier lap nor a
 * value that imitates a record is valid.
 *
 * A record is only ever written over zeros. A crash therefore leaves zeros where the record is incomplete, and a record
 * that is broken in any other way is corrupt. So is a record that a later one knew to be synced. `zero sectors`
 * counts the sectors that the payload itself fills with zeros.
 */
import { closeSync, fdatasync, fdatasyncSync, writeSync, write, openSync } from 'node:fs'
import { open, readFile, writeFile } from 'node:fs/promises'
import { promisify } from 'node:util'
import { checksum32 } from '../base/encoding/murmur-hash.ts'

/** Several times what accumulates between two checkpoints. */
export const redoLogBytes = 1024 * 1024
/** Covered records are erased in steps of at least this size, because each step costs a sync. */
const eraseBytes = redoLogBytes / 4
/** The unit that a disk writes completely or not at all. */
const sectorBytes = 512
/** Has several bits set, so that no flipped bit turns it into the zero of an unwritten byte. */
const marker = 0xa5
const headerBytes = 20
/**
 * While syncs take less than this on average, they run on the main thread. Handing one to the thread pool and back adds
 * 0.1 to 0.2 ms, and doubles its processor time (docs/internals/decisions/node.md#the-write-path). A slower disk must
 * not block reads.
 */
const maxBlockingSyncMs = 2

/** What a redo log contains after the position that the database covers. */
export interface RedoTail {
  readonly salt: number
  readonly from: number
  readonly end: number
  readonly records: readonly Uint8Array[]
  /** Whether the rest of the file is all zeros. */
  readonly isErased: boolean
}

/** Creates an empty log. The caller must sync its directory. */
export async function createRedoLog(path: string): Promise<void> {
  await using file = await open(path, 'w')
  await file.truncate(redoLogBytes)
  await file.sync()
}

/** Replaces a damaged or missing log with an empty one. Unlike a new log, it is allocated. */
export function resetRedoLog(path: string): Promise<void> {
  return writeFile(path, Buffer.alloc(redoLogBytes), { flush: true })
}

/** Reads the records from a position on. Returns a description of the problem if the file is corrupt. */
export async function readRedoLog(path: string, from: number, salt: number): Promise<RedoTail | string> {
  const file = await readFile(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT') throw error
  })
  if (file === undefined) return 'the redo log is missing'
  if (file.length !== redoLogBytes) return `the redo log has ${file.length} bytes instead of ${redoLogBytes}`
  const bytes = Buffer.concat([file.subarray(from % redoLogBytes), file.subarray(0, from % redoLogBytes)])
  const ring: Ring = { bytes, from, salt }
  const records: Uint8Array[] = []
  let at = 0
  for (let record = recordAt(ring, at); record !== undefined; record = recordAt(ring, at)) {
    records.push(record.payload)
    at += headerBytes + record.payload.length + 1
  }
  const isErased = isZero(bytes.subarray(at))
  if (!isErased && (!isTorn(ring, at) || wasSynced(ring, at)))
    return `the redo log has a broken record at ${(from + at) % redoLogBytes}`
  return { salt, from, end: from + at, records, isErased }
}

/** The content of the file, turned so that it begins at the position `from`. */
interface Ring extends Pick<RedoTail, 'from' | 'salt'> {
  readonly bytes: Buffer
}

/** Returns the length of the payload, or undefined if no valid header is at this offset. */
function lengthAt({ bytes, from, salt }: Ring, at: number): number | undefined {
  if (bytes[at] !== marker || bytes[at + headerBytes - 1] !== marker) return undefined
  const isValid = bytes.readUInt32LE(at + 15) === headerChecksum(bytes, at, from + at, salt)
  return isValid ? bytes.readUInt32LE(at + 1) : undefined
}

function recordAt(ring: Ring, at: number): { payload: Uint8Array; unsynced: number } | undefined {
  const { bytes } = ring
  const length = lengthAt(ring, at)
  const start = at + headerBytes
  if (length === undefined || bytes[start + length] !== marker) return undefined
  if (bytes.readUInt32LE(at + 9) !== checksum32(bytes, start, start + length, 0)) return undefined
  const payload = new Uint8Array(bytes.buffer, bytes.byteOffset + start, length)
  return { payload, unsynced: bytes.readUInt32LE(at + 5) }
}

/** Reports whether a part of the broken record was never written. */
function isTorn(ring: Ring, at: number): boolean {
  const { bytes, from } = ring
  const length = lengthAt(ring, at)
  if (length === undefined) return bytes[at] === 0 || bytes[at + headerBytes - 1] === 0
  const start = at + headerBytes
  const zeroSectors = countZeroSectors(bytes.subarray(start, start + length), from + start)
  return bytes[start + length] === 0 || zeroSectors > bytes.readUInt16LE(at + 13)
}

/** Reports whether a later record was appended after the broken one had been synced. */
function wasSynced(ring: Ring, broken: number): boolean {
  for (let at = ring.bytes.indexOf(marker, broken + 1); at !== -1; at = ring.bytes.indexOf(marker, at + 1)) {
    const record = recordAt(ring, at)
    if (record !== undefined && at - record.unsynced > broken) return true
  }
  return false
}

function headerChecksum(bytes: Uint8Array, at: number, position: number, salt: number): number {
  return checksum32(bytes, at, at + 15, (position ^ salt) >>> 0)
}

function countZeroSectors(payload: Uint8Array, position: number): number {
  let count = 0
  for (let at = -position & (sectorBytes - 1); at + sectorBytes <= payload.length; at += sectorBytes) {
    if (payload[at] === 0 && isZero(payload.subarray(at, at + sectorBytes))) count++
  }
  return count
}

function isZero(bytes: Uint8Array): boolean {
  return Buffer.alloc(bytes.length).equals(bytes)
}

/** A redo log that is open for appending. */
export class RedoLog {
  readonly #file: number
  readonly #salt: number
  #buffer: Buffer = Buffer.alloc(4096)
  #end: number
  #synced: number
  #covered: number
  /** The file is erased, on disk, from `#end` up to this position. */
  #erasedTo: number
  /** The end of the last record that could not be written or synced. No record follows it until it is covered. */
  #failedTo = 0
  #averageSyncMs = 0
  #syncing: Promise<boolean> | undefined
  #erasing: Promise<void> = Promise.resolve()

  constructor(path: string, tail: RedoTail) {
    this.#file = openSync(path, 'r+')
    try {
      // The previous process may have left records, or zeros, that are not on disk yet.
      fdatasyncSync(this.#file)
    } catch (error) {
      closeSync(this.#file)
      throw error
    }
    this.#salt = tail.salt
    this.#end = this.#synced = tail.end
    this.#covered = tail.from
    // Erasing a new file allocates it.
    this.#erasedTo = tail.isErased && tail.end > 0 ? tail.from + redoLogBytes : tail.end
    this.#eraseIfDue()
  }

  get end(): number {
    return this.#end
  }

  /** Hands a record to the operating system. Returns false if the log has no room for it, or the write failed. */
  append(payload: Uint8Array): boolean {
    const position = this.#end
    const sizeBytes = headerBytes + payload.length + 1
    // Leave room for a header of zeros, which ends the log.
    if (position + sizeBytes + headerBytes > this.#erasedTo || this.#covered < this.#failedTo) return false
    if (this.#buffer.length < sizeBytes) this.#buffer = Buffer.alloc(2 * sizeBytes)
    const buffer = this.#buffer
    buffer[0] = buffer[headerBytes - 1] = buffer[sizeBytes - 1] = marker
    buffer.writeUInt32LE(payload.length, 1)
    buffer.writeUInt32LE(position - Math.max(this.#synced, this.#covered), 5)
    buffer.writeUInt32LE(checksum32(payload, 0, payload.length, 0), 9)
    buffer.writeUInt16LE(countZeroSectors(payload, position + headerBytes), 13)
    buffer.writeUInt32LE(headerChecksum(buffer, 0, position, this.#salt), 15)
    buffer.set(payload, headerBytes)
    this.#end += sizeBytes
    try {
      for (let at = 0; at < sizeBytes;) {
        const offset = (position + at) % redoLogBytes
        at += writeSync(this.#file, buffer, at, Math.min(sizeBytes - at, redoLogBytes - offset), offset)
      }
      return true
    } catch {
      return this.#failed()
    }
  }

  /** Syncs the records so far. The result says whether that succeeded. Only one call may be in flight. */
  sync(): boolean | Promise<boolean> {
    const end = this.#end
    const startedMs = performance.now()
    const finish = (error: unknown): boolean => {
      this.#syncing = undefined
      this.#averageSyncMs += (performance.now() - startedMs - this.#averageSyncMs) / 8
      if (error !== null || this.#covered < this.#failedTo) return this.#failed()
      this.#synced = end
      return true
    }
    if (this.#averageSyncMs >= maxBlockingSyncMs)
      return (this.#syncing = new Promise((resolve) => fdatasync(this.#file, (error) => resolve(finish(error)))))
    try {
      fdatasyncSync(this.#file)
    } catch (error) {
      return finish(error)
    }
    return finish(null)
  }

  #failed(): false {
    this.#failedTo = this.#end
    return false
  }

  /** Reports that the database has, on disk, everything up to this position. */
  cover(position: number): void {
    this.#covered = position
    this.#eraseIfDue()
  }

  #eraseIfDue(): void {
    // If it fails, the log fills up, and the next batch tries again.
    if (this.#covered + redoLogBytes - this.#erasedTo >= eraseBytes) this.erase().catch(() => undefined)
  }

  /** Overwrites all covered records with zeros. */
  erase(): Promise<void> {
    const erased = this.#erasing.then(() => this.#erase())
    this.#erasing = erased.catch(() => undefined)
    return erased
  }

  async #erase(): Promise<void> {
    const to = this.#covered + redoLogBytes
    if (to === this.#erasedTo) return
    const zeros = Buffer.alloc(to - this.#erasedTo)
    for (let position = this.#erasedTo; position < to;) {
      const offset = position % redoLogBytes
      const length = Math.min(to - position, redoLogBytes - offset)
      position += (await promisify(write)(this.#file, zeros, 0, length, offset)).bytesWritten
    }
    await promisify(fdatasync)(this.#file).catch((error: unknown) => {
      // The operating system reports a failed write only once, and it may have been a record's.
      this.#failed()
      throw error
    })
    this.#erasedTo = to
  }

  async close(): Promise<void> {
    await Promise.all([this.#erasing, this.#syncing])
    closeSync(this.#file)
  }
}
