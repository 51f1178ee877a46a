/**
 * Reads LevelDB's files and verifies every checksum in them, before LevelDB may open them.
 *
 * The bundled LevelDB 1.20 opens with `paranoid_checks` and `verify_checksums` off. A flipped bit in its log makes it
 * drop acknowledged batches silently, and one in a table's index or filter makes keys vanish. Opening also rewrites
 * files, so it is too late to check afterwards.
 *
 * Checked: CURRENT names a manifest. Every record of the manifest and of the live logs has a valid CRC-32C, and its
 * fragments are in a valid order. Every table that the manifest lists exists, has the listed size, and consists of
 * adjacent blocks with a valid CRC-32C (data, filter, metaindex, index). Files that the manifest does not list, such as
 * the output of a compaction that a crash interrupted, are skipped, as LevelDB skips them.
 *
 * Not detected: a log or manifest that is truncated exactly between two records, and a file that was replaced by
 * another valid one. The high-water mark and the batch chain detect those (high-water-mark.ts, level.ts).
 *
 * The formats are defined in doc/log_format.md, doc/table_format.md and db/version_edit.cc of LevelDB 1.20. The LOCK
 * file is never opened here, because closing any handle on it would release LevelDB's lock.
 */
import { open, readdir, readFile, rm, stat, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { compareBytes, equalBytes } from '../base/encoding/bytes.ts'
import { BoundedReader } from '../base/encoding/bounded-reader.ts'
import { crc32c, maskCrc } from './crc32c.ts'
import type { Corruption } from './store-interface.ts'
import { SkeinError } from '../base/errors.ts'
import { names, syncDirectory } from './data-directory-layout.ts'

/** From LevelDB's log format. */
const LOG_BLOCK_BYTES = 32 * 1024
const LOG_HEADER_BYTES = 7
/** Type byte and CRC after each block of a table. */
const TRAILER_BYTES = 5
const FOOTER_BYTES = 48
/**
 * Verification of a table pauses after each run of this many bytes, so that other work can run. That is a few
 * milliseconds of work.
 */
const PAUSE_BYTES = 1024 * 1024
/** The same for decoding a table's rows, which is slower. */
const DECODE_PAUSE_BYTES = 64 * 1024
/** The type of a deletion, in the byte that follows its key in a table. */
const DELETION = 0
/** The only other type. */
const VALUE = 1
/** The sequence number and the type, which follow each key in a table. */
const KEY_SUFFIX_BYTES = 8
/** In the place of a block's compression, it makes LevelDB report the block as corrupt without decoding it. */
const MASKED = 0x7f
/** The last eight bytes of a table, low word first. */
const MAGIC_LOW = 0x8b80fb57
const MAGIC_HIGH = 0xdb477524

/**
 * Corruption in one of LevelDB's files. For a corrupt table block, the affected keys are those after `firstKey`, up to
 * and including `lastKey`. If `firstKey` is absent, the range begins at the start of the table.
 */
export interface FileCorruption extends Corruption {
  readonly file: string
  readonly offset: number
}

interface TornTail {
  readonly file: string
  readonly offset: number
  readonly lostBytes: number
}

export interface FilesReport {
  /** True if LevelDB was never opened in this directory: it has no CURRENT file, no table, and no log with content. */
  readonly absent: boolean
  readonly corruptions: readonly FileCorruption[]
  /** Logs or manifests whose last record is incomplete, because of a crash during an append or a truncation. */
  readonly torn: readonly TornTail[]
  readonly checkedFiles: number
  /** The number of tables that were not verified because of the size limit. The next background scrub verifies them. */
  readonly skippedTables: number
}

interface LevelFile {
  readonly name: string
  readonly kind: 'current' | 'manifest' | 'log' | 'table' | 'lock' | 'info' | 'temporary' | 'other'
  /** The file number, or 0 if it has none. */
  readonly number: number
  readonly sizeBytes: number
}

export function classifyLevelFile(name: string): Omit<LevelFile, 'sizeBytes' | 'name'> {
  if (name === 'CURRENT') return { kind: 'current', number: 0 }
  if (name === 'LOCK') return { kind: 'lock', number: 0 }
  if (name === 'LOG' || name === 'LOG.old') return { kind: 'info', number: 0 }
  const manifest = /^MANIFEST-(\d+)$/.exec(name)
  if (manifest) return { kind: 'manifest', number: Number(manifest[1]) }
  const numbered = /^(\d+)\.(log|ldb|sst|dbtmp)$/.exec(name)
  if (!numbered) return { kind: 'other', number: 0 }
  const kind = numbered[2] === 'log' ? 'log' : numbered[2] === 'dbtmp' ? 'temporary' : 'table'
  return { kind, number: Number(numbered[1]) }
}

/** The files of a LevelDB directory, sorted by name. Empty if there is no such directory. */
export async function listLevelFiles(dir: string): Promise<LevelFile[]> {
  const files: LevelFile[] = []
  for (const name of (await readdir(dir).catch(ifMissing<string[]>([]))).sort()) {
    const stats = await stat(join(dir, name)).catch(ifMissing(undefined))
    if (stats?.isFile()) files.push({ name, ...classifyLevelFile(name), sizeBytes: stats.size })
  }
  return files
}

/** Returns the number of the log to which LevelDB is writing. */
export async function newestLogNumber(dir: string): Promise<number> {
  const logs = (await readdir(dir)).map(classifyLevelFile).filter(({ kind }) => kind === 'log')
  return Math.max(...logs.map(({ number }) => number))
}

function ifMissing<T>(fallback: T): (error: NodeJS.ErrnoException) => T {
  return (error) => {
    if (error.code === 'ENOENT') return fallback
    throw error
  }
}

interface LogReading {
  readonly records: number
  readonly damage?: FileCorruption
  readonly torn?: TornTail
}

/**
 * Reads the records of a log or manifest, from the one at `offset` on. `each` gets the complete records in order, up to
 * the first bad one.
 */
export function readLevelLog(
  file: string,
  bytes: Uint8Array,
  each?: (record: Uint8Array) => void,
  offset = 0,
): LogReading {
  const end = bytes.length
  let fragments: Uint8Array[] = []
  let recordStart = 0
  let records = 0
  let at = offset
  const bad = (message: string, from: number): LogReading => {
    const next = nextRecordAfter(bytes, at)
    if (next === -1) return { records, torn: { file, offset: from, lostBytes: end - from } }
    return { records, damage: { file, offset: at, message: `${message}, and more records follow at ${next}` } }
  }
  while (at < end) {
    const left = LOG_BLOCK_BYTES - (at % LOG_BLOCK_BYTES)
    if (left < LOG_HEADER_BYTES) {
      at += left
      continue
    }
    const from = fragments.length > 0 ? recordStart : at
    const fragment = readFragment(bytes, at)
    if (typeof fragment === 'string') return bad(fragment, from)
    const { kind, start, stop } = fragment
    if (kind === FULL || kind === FIRST) {
      // Records are appended whole, so no other record can begin before this one ends.
      if (fragments.length > 0) return { records, damage: { file, offset: at, message: 'a record has no end' } }
      recordStart = at
    } else if (fragments.length === 0) {
      return { records, damage: { file, offset: at, message: 'a record has no beginning' } }
    }
    const part = bytes.subarray(start, stop)
    if (kind === FULL || kind === LAST) {
      each?.(fragments.length === 0 ? part : Buffer.concat([...fragments, part]))
      records++
      fragments = []
    } else fragments.push(part)
    at = stop
  }
  if (fragments.length > 0) return { records, torn: { file, offset: recordStart, lostBytes: end - recordStart } }
  return { records }
}

const FULL = 1
const FIRST = 2
const LAST = 4

interface Fragment {
  readonly kind: number
  readonly start: number
  readonly stop: number
}

function readFragment(bytes: Uint8Array, at: number): Fragment | string {
  const start = at + LOG_HEADER_BYTES
  if (start > bytes.length) return 'a record header is truncated'
  const length = (bytes[at + 4] as number) | ((bytes[at + 5] as number) << 8)
  const kind = bytes[at + 6] as number
  const stop = start + length
  if (kind < FULL || kind > LAST) return `a record has the unknown type ${kind}`
  if (stop > bytes.length) return 'a record is truncated'
  if ((at % LOG_BLOCK_BYTES) + LOG_HEADER_BYTES + length > LOG_BLOCK_BYTES) return 'a record extends beyond its block'
  if (maskCrc(crc32c(bytes, at + 6, stop)) !== readUint32(bytes, at)) return 'checksum mismatch in a record'
  return { kind, start, stop }
}

/**
 * Returns the offset of the next valid record after the corrupt record at `at`, or -1 if there is none. Every offset is
 * tried, because the corrupt record's length cannot be trusted. Only a fragment that starts a record counts, because a
 * middle or last fragment may belong to the corrupt record.
 */
function nextRecordAfter(bytes: Uint8Array, at: number): number {
  for (let next = at + 1; next + LOG_HEADER_BYTES <= bytes.length; next++) {
    const kind = bytes[next + 6] as number
    if (kind !== FULL && kind !== FIRST) continue
    if (LOG_BLOCK_BYTES - (next % LOG_BLOCK_BYTES) < LOG_HEADER_BYTES) continue
    if (typeof readFragment(bytes, next) !== 'string') return next
  }
  return -1
}

function readUint32(bytes: Uint8Array, at: number): number {
  return (
    ((bytes[at] as number) |
      ((bytes[at + 1] as number) << 8) |
      ((bytes[at + 2] as number) << 16) |
      ((bytes[at + 3] as number) << 24)) >>>
    0
  )
}

/** A range of keys that includes both ends. */
export interface KeySpan {
  readonly first: Uint8Array
  readonly last: Uint8Array
}

export interface LevelTable extends KeySpan {
  readonly number: number
  readonly level: number
  readonly sizeBytes: number
}

function tableName(number: number): string {
  return `${String(number).padStart(6, '0')}.ldb`
}

export function totalBytesOf(files: readonly { readonly sizeBytes: number }[]): number {
  return files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
}

/** The files that are live, according to the manifest. */
interface Version {
  /** Logs numbered `log` or higher are replayed, and so is the log numbered `previousLog`. */
  log: number
  previousLog: number
  readonly tables: Map<number, LevelTable>
}

function isLiveLog({ kind, number }: LevelFile, version: Version): boolean {
  return kind === 'log' && (number >= version.log || number === version.previousLog)
}

/**
 * Applies one record of LevelDB's manifest to the set of live files. The format is defined in LevelDB's
 * db/version_edit.cc.
 */
function applyEdit(version: Version, record: Uint8Array): void {
  const cursor = new BoundedReader(record)
  while (!cursor.done) {
    const tag = cursor.uint()
    if (tag === 1) cursor.view(cursor.uint())
    else if (tag === 2) version.log = cursor.uint()
    else if (tag === 3 || tag === 4) cursor.uint()
    else if (tag === 5) {
      cursor.uint()
      cursor.view(cursor.uint())
    } else if (tag === 6) {
      cursor.uint()
      version.tables.delete(cursor.uint())
    } else if (tag === 7) {
      const level = cursor.uint()
      const number = cursor.uint()
      const sizeBytes = cursor.uint()
      // The keys are copied, so that they do not keep the whole manifest in memory.
      const first = new Uint8Array(userKey(cursor.view(cursor.uint())))
      const last = new Uint8Array(userKey(cursor.view(cursor.uint())))
      version.tables.set(number, { number, level, sizeBytes, first, last })
    } else if (tag === 9) version.previousLog = cursor.uint()
    else throw new RangeError(`an edit has the unknown tag ${tag}`)
  }
}

/**
 * Follows the manifest of an open database. LevelDB's property `leveldb.sstables` lists the tables too, but its escaping
 * of keys is ambiguous.
 */
export class ManifestReader {
  readonly #dir: string
  readonly #version: Version = { log: 0, previousLog: 0, tables: new Map() }
  #name: string | undefined
  #offset = 0

  constructor(dir: string) {
    this.#dir = dir
  }

  async tables(): Promise<LevelTable[]> {
    await this.#readNewEdits()
    return [...this.#version.tables.values()]
  }

  /** Returns the number of the oldest log whose rows are not in tables yet. */
  async logNumber(): Promise<number> {
    await this.#readNewEdits()
    return this.#version.log
  }

  async #readNewEdits(): Promise<void> {
    this.#name ??= await readManifestName(this.#dir)
    const path = join(this.#dir, this.#name)
    if ((await stat(path)).size === this.#offset) return
    const bytes = await readFile(path)
    const { damage, torn } = readLevelLog(this.#name, bytes, (edit) => applyEdit(this.#version, edit), this.#offset)
    if (damage !== undefined) throw corruptFileError(this.#dir, damage)
    this.#offset = torn?.offset ?? bytes.length
  }
}

async function readManifestName(dir: string): Promise<string> {
  return (await readFile(join(dir, 'CURRENT'), 'latin1')).trim()
}

function corruptFileError(dir: string, { file, offset, message }: FileCorruption): SkeinError {
  return new SkeinError('store_corrupt', `${join(dir, file)} is corrupt at ${offset}: ${message}.`)
}

/** Decodes Snappy's block format (google/snappy, format_description.txt). */
export function snappyDecode(input: Uint8Array): Uint8Array {
  const cursor = new BoundedReader(input)
  const length = cursor.uint()
  // Valid Snappy data expands by a factor of about 64/3 at most, so a larger declared size means corruption.
  if (length > 32 * input.length) throw new RangeError('a compressed block declares too large a size')
  const output = new Uint8Array(length)
  let at = 0
  while (!cursor.done) {
    const tag = cursor.byte()
    let size = (tag >>> 2) + 1
    if ((tag & 3) === 0) {
      if (size > 60) size = readLittleEndian(cursor.view(size - 60)) + 1
      if (at + size > length) throw new RangeError('a compressed block is too long')
      output.set(cursor.view(size), at)
      at += size
      continue
    }
    let back: number
    if ((tag & 3) === 1) {
      size = ((tag >>> 2) & 7) + 4
      back = ((tag >>> 5) << 8) | cursor.byte()
    } else back = readLittleEndian(cursor.view((tag & 3) === 2 ? 2 : 4))
    if (back === 0 || back > at || at + size > length) throw new RangeError('a compressed block refers outside itself')
    for (const stop = at + size; at < stop; at++) output[at] = output[at - back] as number
  }
  if (at !== length) throw new RangeError('a compressed block is too short')
  return output
}

function readLittleEndian(bytes: Uint8Array): number {
  let value = 0
  for (let i = bytes.length - 1; i >= 0; i--) value = value * 256 + (bytes[i] as number)
  return value
}

/** The position of a block in a table. */
interface BlockHandle {
  readonly offset: number
  readonly size: number
}

function readHandle(cursor: BoundedReader): BlockHandle {
  return { offset: cursor.uint(), size: cursor.uint() }
}

/** Returns what is wrong with the block, or undefined. */
function checkBlock(bytes: Uint8Array, { offset, size }: BlockHandle): string | undefined {
  const stop = offset + size
  if (stop + TRAILER_BYTES > bytes.length - FOOTER_BYTES) return 'a block extends beyond the table'
  if ((bytes[stop] as number) > 1) return 'a block has an unknown compression'
  if (maskCrc(crc32c(bytes, offset, stop + 1)) !== readUint32(bytes, stop + 1)) return 'checksum mismatch in a block'
  return undefined
}

/** Returns the entries of an index or metaindex block. The caller must have verified the block's checksum. */
function readIndex(bytes: Uint8Array, handle: BlockHandle): { key: Uint8Array; handle: BlockHandle }[] {
  return readBlock(bytes, handle).map(({ key, value }) => ({ key, handle: readHandle(new BoundedReader(value)) }))
}

/**
 * Returns the entries of a table block. The keys still include LevelDB's eight-byte suffix (see `userKey`). Throws if the
 * block is malformed, and does not verify its checksum.
 */
function readBlock(bytes: Uint8Array, { offset, size }: BlockHandle): { key: Uint8Array; value: Uint8Array }[] {
  const stored = bytes.subarray(offset, offset + size)
  const block = bytes[offset + size] === 1 ? snappyDecode(stored) : stored
  const restartsEnd = block.length - 4
  const entriesEnd = restartsEnd - 4 * readUint32(block, restartsEnd)
  if (entriesEnd < 0 || entriesEnd === restartsEnd) throw new RangeError('a block has a wrong number of restart points')
  const cursor = new BoundedReader(block, 0, entriesEnd)
  const entries: { key: Uint8Array; value: Uint8Array }[] = []
  let key: Uint8Array = new Uint8Array(0)
  let restart = entriesEnd
  while (!cursor.done) {
    // A seek begins at a restart point, without a previous key.
    if (restart < restartsEnd && readUint32(block, restart) === cursor.at) {
      key = new Uint8Array(0)
      restart += 4
    }
    const shared = cursor.uint()
    const unshared = cursor.uint()
    const valueLength = cursor.uint()
    if (shared > key.length) throw new RangeError("an entry's shared prefix is longer than the previous key")
    const next = new Uint8Array(shared + unshared)
    next.set(key.subarray(0, shared))
    next.set(cursor.view(unshared), shared)
    key = next
    entries.push({ key, value: cursor.view(valueLength) })
  }
  if (entries.length > 0 && (restart < restartsEnd || readUint32(block, entriesEnd) !== 0))
    throw new RangeError('the restart points of a block do not match its entries')
  return entries
}

function userKey(internal: Uint8Array): Uint8Array {
  return internal.subarray(0, Math.max(0, internal.length - KEY_SUFFIX_BYTES))
}

/** LevelDB's order: by key, and the newest row of a key first. */
function compareInternalKeys(a: Uint8Array, b: Uint8Array): number {
  const suffixOf = (key: Uint8Array): Uint8Array => Uint8Array.from(key.subarray(-KEY_SUFFIX_BYTES)).reverse()
  return compareBytes(userKey(a), userKey(b)) || compareBytes(suffixOf(b), suffixOf(a))
}

function hasMagicNumber(bytes: Uint8Array): boolean {
  return readUint32(bytes, bytes.length - 8) === MAGIC_LOW && readUint32(bytes, bytes.length - 4) === MAGIC_HIGH
}

/**
 * Verifies every byte of a table except the padding of its footer. Awaits `pause` after the first block, and then
 * after each MiB.
 */
async function verifyLevelTable(
  file: string,
  bytes: Uint8Array,
  pause?: () => Promise<void>,
): Promise<FileCorruption[]> {
  const footer = bytes.length - FOOTER_BYTES
  const corruptTable = (message: string, offset: number = Math.max(0, footer)): FileCorruption[] => [
    { file, offset, message },
  ]
  if (footer < 0) return corruptTable('the table is shorter than its footer')
  if (!hasMagicNumber(bytes)) return corruptTable('the table does not end with its magic number')
  try {
    const cursor = new BoundedReader(bytes, footer)
    const metaindex = readHandle(cursor)
    const index = readHandle(cursor)
    const badIndex = checkBlock(bytes, index) ?? checkBlock(bytes, metaindex)
    if (badIndex !== undefined) return corruptTable(`${badIndex} (index)`, index.offset)
    const corruptions: FileCorruption[] = []
    let at = 0
    let previous: Uint8Array | undefined
    const check = (handle: BlockHandle, lastKey?: Uint8Array): void => {
      const message = handle.offset === at ? checkBlock(bytes, handle) : 'blocks are not contiguous'
      if (message !== undefined) {
        corruptions.push({
          file,
          offset: handle.offset,
          message,
          ...(previous && { firstKey: userKey(previous) }),
          ...(lastKey && { lastKey: userKey(lastKey) }),
        })
      }
      at = handle.offset + handle.size + TRAILER_BYTES
    }
    let pauseAt = 0
    for (const { key, handle } of readIndex(bytes, index)) {
      check(handle, key)
      previous = key
      if (pause === undefined || at < pauseAt) continue
      pauseAt = at + PAUSE_BYTES
      await pause()
    }
    previous = undefined
    for (const { handle } of readIndex(bytes, metaindex)) check(handle)
    check(metaindex)
    check(index)
    if (corruptions.length === 0 && at !== footer)
      corruptions.push({ file, offset: at, message: 'there are bytes between the blocks and the footer' })
    return corruptions
  } catch (error) {
    return corruptTable(`the index cannot be read: ${(error as Error).message}`)
  }
}

/**
 * Returns a copy of a corrupt table in which LevelDB rejects every block that it cannot read safely. It does without a
 * filter that it rejects. If the index cannot be trusted, it rejects the whole copy. Returns undefined if the table needs
 * no such change, or no longer exists.
 */
export async function maskTable(dir: string, table: LevelTable): Promise<Uint8Array | undefined> {
  const bytes = await readFile(join(dir, tableName(table.number))).catch((error: NodeJS.ErrnoException) =>
    error.code === 'EIO' ? Buffer.alloc(0) : ifMissing(undefined)(error),
  )
  if (bytes === undefined) return undefined
  const blocks = bytes.length === table.sizeBytes ? findUnsafeBlocks(bytes, table) : undefined
  if (blocks === undefined) {
    const filler = Buffer.alloc(table.sizeBytes, MASKED)
    return filler.equals(bytes) ? undefined : filler
  }
  const unmasked = blocks.map(({ offset, size }) => offset + size).filter((at) => bytes[at] !== MASKED)
  for (const at of unmasked) bytes[at] = MASKED
  return unmasked.length === 0 ? undefined : bytes
}

/** Returns the corrupt blocks, except for well-formed blocks of rows. Returns undefined if the index is corrupt. */
function findUnsafeBlocks(bytes: Uint8Array, table: KeySpan): BlockHandle[] | undefined {
  const isCorrupt = (handle: BlockHandle): boolean => checkBlock(bytes, handle) !== undefined
  try {
    const footer = new BoundedReader(bytes, bytes.length - FOOTER_BYTES)
    const [metaindex, index] = [readHandle(footer), readHandle(footer)]
    if (!hasMagicNumber(bytes) || isCorrupt(metaindex) || isCorrupt(index)) return undefined
    const rowBlocks = readIndex(bytes, index).filter(
      ({ key, handle }, at, all) => isCorrupt(handle) && !isWellFormed(bytes, handle, table, all[at - 1]?.key, key),
    )
    const filters = readIndex(bytes, metaindex).filter(({ handle }) => isCorrupt(handle))
    return [...rowBlocks, ...filters].map(({ handle }) => handle)
  } catch {
    return undefined
  }
}

/**
 * Reports whether a block of rows meets what LevelDB asserts: its keys are valid, in order, and within the bounds that
 * the manifest gives for the table and the index for the block.
 */
function isWellFormed(
  bytes: Uint8Array,
  handle: BlockHandle,
  { first, last }: KeySpan,
  after: Uint8Array | undefined,
  upTo: Uint8Array,
): boolean {
  if ((bytes[handle.offset + handle.size] as number) > 1) return false
  let keys: Uint8Array[]
  try {
    keys = readBlock(bytes, handle).map(({ key }) => key)
  } catch {
    return false
  }
  const isInPlace = (key: Uint8Array, previous: Uint8Array | undefined): boolean =>
    key.length >= KEY_SUFFIX_BYTES &&
    (key.at(-KEY_SUFFIX_BYTES) as number) <= VALUE &&
    (previous === undefined || compareInternalKeys(previous, key) < 0) &&
    compareInternalKeys(key, upTo) <= 0 &&
    compareBytes(first, userKey(key)) <= 0 &&
    compareBytes(userKey(key), last) <= 0
  return keys.length > 0 && keys.every((key, at) => isInPlace(key, keys[at - 1] ?? after))
}

/**
 * Reports whether a table holds a deletion, or several rows with one key. A table that no longer exists holds neither.
 * Throws `store_corrupt` for a corrupt table, because rewriting it would give its damage a valid checksum.
 */
export async function hasObsoleteRows(dir: string, { number }: LevelTable): Promise<boolean> {
  const file = tableName(number)
  const bytes = await readFile(join(dir, file)).catch(ifMissing(undefined))
  if (bytes === undefined) return false
  const [corruption] = await verifyLevelTable(file, bytes, nextTurn)
  if (corruption !== undefined) throw corruptFileError(dir, corruption)
  const footer = new BoundedReader(bytes, bytes.length - FOOTER_BYTES)
  // The handle of the metaindex precedes that of the index.
  readHandle(footer)
  let previous: Uint8Array | undefined
  let pauseAt = 0
  for (const { handle } of readIndex(bytes, readHandle(footer))) {
    for (const entry of readBlock(bytes, handle)) {
      const key = userKey(entry.key)
      if (entry.key[key.length] === DELETION || (previous !== undefined && equalBytes(previous, key))) return true
      previous = key
    }
    if (handle.offset < pauseAt) continue
    pauseAt = handle.offset + DECODE_PAUSE_BYTES
    await nextTurn()
  }
  return false
}

/** Lists the files that LevelDB reads when it opens the database. The caller must have verified their checksums. */
export async function listLiveFiles(dir: string): Promise<string[]> {
  const manifest = await readManifestName(dir)
  const version: Version = { log: 0, previousLog: 0, tables: new Map() }
  readLevelLog(manifest, await readFile(join(dir, manifest)), (record) => applyEdit(version, record))
  const live = (await listLevelFiles(dir)).filter(
    (file) => isLiveLog(file, version) || (file.kind === 'table' && version.tables.has(file.number)),
  )
  return ['CURRENT', manifest, ...live.map(({ name }) => name)]
}

/**
 * Lists the tables that the manifest does not name, such as the output of a merge that filled the disk.
 *
 * A manifest that has lost its last edits omits live tables too. LevelDB deletes the tables or the log that an edit
 * replaces, so the list is empty unless every file that the manifest needs still exists.
 */
export async function listOrphanTables(dir: string): Promise<LevelFile[]> {
  const files = await listLevelFiles(dir)
  const tables = files.filter(({ kind }) => kind === 'table')
  if (tables.length === 0) return []
  const manifest = new ManifestReader(dir)
  const live = new Map((await manifest.tables()).map(({ number, sizeBytes }) => [number, sizeBytes]))
  const logNumber = await manifest.logNumber()
  const hasLog = files.some(({ kind, number }) => kind === 'log' && number === logNumber)
  const hasTables = tables.filter(({ number, sizeBytes }) => live.get(number) === sizeBytes).length === live.size
  return hasLog && hasTables ? tables.filter(({ number }) => !live.has(number)) : []
}

/**
 * LevelDB removes orphan tables too, but only once it has opened, for which it may need the room that they take. The
 * caller must hold the lock of the data directory, and the database must be closed.
 */
export async function removeOrphanTables(dir: string): Promise<void> {
  const orphans = await listOrphanTables(dir)
  if (orphans.length === 0) return
  // A killed process may not have synced its last edit. A power failure would then bring back the need for its inputs.
  await using manifest = await open(join(dir, await readManifestName(dir)), 'r+')
  await manifest.sync()
  await syncDirectory(dir)
  for (const { name } of orphans) await rm(join(dir, name), { force: true })
}

export interface VerifyOptions {
  /** Tables are verified only if the manifest, logs and tables together are at most this large. */
  readonly boundBytes: number
  /**
   * Whether LevelDB has the directory open, in which case its last records may be incomplete and tables may disappear.
   */
  readonly live?: boolean
  readonly signal?: AbortSignal
  readonly onFile?: (sizeBytes: number) => void
  /** Awaited for each corrupt table, with its first corruption, before the next table is read. */
  readonly onCorruptTable?: (table: LevelTable, corruption: FileCorruption) => Promise<void>
  /**
   * A function that is awaited periodically, so that other work can run. If it is set, LevelDB's logs are skipped,
   * because verifying a log cannot be paused. The logs are still verified whenever the store opens.
   */
  readonly pause?: () => Promise<void>
}

export async function verifyLevelFiles(dir: string, options: VerifyOptions): Promise<FilesReport> {
  const files = await listLevelFiles(dir)
  const corruptions: FileCorruption[] = []
  const torn: TornTail[] = []
  let checkedBytes = 0
  let checkedFiles = 0
  let skippedTables = 0
  const report = (isAbsent: boolean = false): FilesReport => ({
    absent: isAbsent,
    corruptions,
    torn,
    checkedFiles,
    skippedTables,
  })
  const read = async (name: string): Promise<Uint8Array | undefined> => {
    options.signal?.throwIfAborted()
    try {
      const bytes = await readFile(join(dir, name))
      checkedBytes += bytes.length
      checkedFiles++
      options.onFile?.(bytes.length)
      return bytes
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code
      if (code === 'ENOENT') return undefined
      if (code !== 'EIO') throw error
      corruptions.push({ file: name, offset: 0, message: 'the disk cannot read it (EIO)' })
      return undefined
    }
  }

  const current = await read('CURRENT')
  if (current === undefined) {
    const orphan = files.find((file) => file.kind === 'table' || (file.kind === 'log' && file.sizeBytes > 0))
    if (orphan !== undefined)
      corruptions.push({ file: 'CURRENT', offset: 0, message: `it is missing, although ${orphan.name} exists` })
    return report(corruptions.length === 0)
  }
  const match = /^(MANIFEST-\d+)\n$/.exec(Buffer.from(current).toString('latin1'))
  const manifestName = match?.[1]
  const manifest = manifestName === undefined ? undefined : await read(manifestName)
  if (manifestName === undefined || manifest === undefined) {
    corruptions.push({ file: 'CURRENT', offset: 0, message: 'it does not name an existing manifest' })
    return report()
  }
  const version: Version = { log: 0, previousLog: 0, tables: new Map() }
  try {
    const reading = readLevelLog(manifestName, manifest, (record) => applyEdit(version, record))
    if (reading.damage) corruptions.push(reading.damage)
    if (reading.torn) torn.push(reading.torn)
  } catch (error) {
    corruptions.push({ file: manifestName, offset: 0, message: `an edit cannot be read: ${(error as Error).message}` })
  }
  if (corruptions.length > 0) return report()

  const logs = files.filter((file) => isLiveLog(file, version))
  let logTorn: TornTail | undefined
  for (const { name } of options.pause === undefined ? logs.sort((a, b) => a.number - b.number) : []) {
    const bytes = await read(name)
    if (bytes === undefined) continue
    const reading = readLevelLog(name, bytes)
    if (reading.damage) corruptions.push(reading.damage)
    if (logTorn && !options.live && reading.records > 0) {
      corruptions.push({ ...logTorn, message: `a record is incomplete, although ${name} has later ones` })
    }
    logTorn = reading.torn ?? logTorn
  }
  if (logTorn) torn.push(logTorn)

  const tableBytes = totalBytesOf([...version.tables.values()])
  const skip = checkedBytes + tableBytes > options.boundBytes
  // If the database is open, list the files again to get current sizes. The manifest may name a table that was still
  // being written during the first listing.
  const tables = (options.live === true ? await listLevelFiles(dir) : files).filter((file) => file.kind === 'table')
  const byNumber = new Map(tables.map((file) => [file.number, file]))
  for (const table of version.tables.values()) {
    const { number, sizeBytes } = table
    const file = byNumber.get(number)
    const before = corruptions.length
    if (file === undefined) {
      if (!options.live) {
        corruptions.push({ file: tableName(number), offset: 0, message: 'the table is missing' })
      }
    } else if (file.sizeBytes !== sizeBytes) {
      corruptions.push({ file: file.name, offset: file.sizeBytes, message: `the table should have ${sizeBytes} bytes` })
    } else if (skip) skippedTables++
    else {
      const bytes = await read(file.name)
      if (bytes === undefined && !options.live)
        corruptions.push({ file: file.name, offset: 0, message: 'the table is missing' })
      if (bytes !== undefined) corruptions.push(...(await verifyLevelTable(file.name, bytes, options.pause)))
    }
    const corruption = corruptions[before]
    if (corruption !== undefined) await options.onCorruptTable?.(table, corruption)
  }
  return report()
}

// Checks whether the disk has space for what LevelDB writes when it opens.

const MEBIBYTE = 1024 * 1024
/**
 * A generous estimate of the disk space for the manifest and the CURRENT file. LevelDB writes both when it opens, in
 * addition to a table that holds the content of its log.
 */
const MARGIN_BYTES = MEBIBYTE

const chunk: Uint8Array = new Uint8Array(MEBIBYTE).fill(0x5a)

/**
 * Throws `store_full` unless there is space to open the database and then write `needBytes`. The check writes and
 * removes a file of that total size, because the reported free space does not reflect quotas. Orphan tables count as
 * free, because opening removes them.
 */
export async function assertFreeSpace(dir: string, needBytes: number): Promise<void> {
  let totalBytes = needBytes + MARGIN_BYTES - totalBytesOf(await listOrphanTables(join(dir, names.db)))
  for (const file of await listLevelFiles(join(dir, names.db))) if (file.kind === 'log') totalBytes += file.sizeBytes
  await assertReportedSpace(dir, totalBytes)
  const path = join(dir, names.probe)
  try {
    await using file = await open(path, 'w')
    for (let at = 0; at < totalBytes; at += chunk.length)
      await file.write(chunk, 0, Math.min(chunk.length, totalBytes - at))
    await file.sync()
  } finally {
    await rm(path, { force: true })
  }
}

/** Throws `store_full` unless the file system reports at least `needBytes` as free. */
export async function assertReportedSpace(dir: string, needBytes: number): Promise<void> {
  const { bavail, bsize } = await statfs(dir)
  const freeBytes = bavail * bsize
  if (freeBytes >= needBytes) return
  const message = `The disk of ${dir} has ${freeBytes} bytes free and needs ${needBytes}.`
  throw new SkeinError('store_full', message, { dir, freeBytes, needBytes })
}
