/**
 * Opens the directory of a LevelDB store. Locks the directory, verifies its files, and checks that the database
 * contains the last acknowledged batch, which high-water-mark.ts records, and reads the redo log. On corruption, it
 * either fails or quarantines what is damaged: the redo log alone if the database is intact, or else the whole directory.
 */
import { existsSync } from 'node:fs'
import { readdir, realpath, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { Level } from 'level'
import { equalBytes, utf8 } from '../base/encoding/bytes.ts'
import { checksum32 } from '../base/encoding/murmur-hash.ts'
import { SkeinError } from '../base/errors.ts'
import {
  createFormat,
  inspectDirectory,
  readStoreIdentity,
  isOpenToOthers,
  makeDirectory,
  quarantineDirectory,
  quarantineRedoLog,
  raiseFormat,
  names,
  removeLeftovers,
  syncDirectory,
} from './data-directory-layout.ts'
import { isSuspect, setSuspect, unmaskTables } from './corrupt-tables.ts'
import { lastMessage, mapFailure } from './error-mapping.ts'
import {
  listOrphanTables,
  removeOrphanTables,
  verifyLevelFiles,
  type FileCorruption,
  type FilesReport,
} from './level-files.ts'
import { HostMark } from './restore-detection-mark.ts'
import { HighWaterMark, noBatch, readMark, type MarkedBatch, type MarkReading } from './high-water-mark.ts'
import { readWindow, type BatchRow } from './batch-hash-chain.ts'
import { openLinked, createShmDirectory } from './read-only-open.ts'
import type { Database } from './level-batch.ts'
import { createRedoLog, readRedoLog, RedoLog, resetRedoLog, type RedoTail } from './redo-log.ts'
import type { BatchRange, OpeningReport } from './store-interface.ts'

export const encodings = { keyEncoding: 'view', valueEncoding: 'view' } as const

interface Tuning {
  readonly writeBufferSize: number
  readonly cacheSize: number
  readonly maxOpenFiles: number
  readonly compression: boolean
}

/** Opens the database either in place or, on a full disk, through symlinks (see read-only-open.ts). */
type OpenDatabase = (location: string) => Promise<Database>

export async function openDatabase(location: string, tuning: Partial<Tuning>): Promise<Database> {
  const database: Database = new Level(location, { ...encodings, ...tuning })
  await database.open()
  return database
}

/**
 * Opens the main database, and removes its orphan tables if the disk is too full for that. LevelDB takes its own lock
 * before it writes, so that failure also proves that no other process is still writing those tables.
 */
export async function openMainDatabase(location: string, tuning: Tuning): Promise<Database> {
  try {
    return await openDatabase(location, tuning)
  } catch (error) {
    if (mapFailure(error, location).code !== 'store_full') throw error
    await removeOrphanTables(location)
    return openDatabase(location, tuning)
  }
}

/** Frees the room of orphan tables, which even the lock may need before the store can accept writes again. */
async function freeOrphanTables(location: string, tuning: Tuning): Promise<void> {
  if ((await listOrphanTables(location)).length === 0) return
  try {
    await (await openMainDatabase(location, tuning)).close()
  } catch (error) {
    if (mapFailure(error, location).code !== 'store_full') throw error
  }
}

/**
 * The directories that this process has opened read-only. Their lock has another path, and within one process LevelDB
 * detects a second open only by its path.
 */
const readOnlyDirs = new Set<string>()

/**
 * Locks the data directory by opening a second, empty LevelDB in it. Node has no file locks, and a PID file can go
 * stale, but LevelDB's lock ends with the process.
 *
 * The main database's own lock would come too late. LevelDB takes it only when it opens, and the store must already
 * exclude other processes while it verifies the files or moves the directory. The empty database stays open until the
 * store closes, even while the main database is being reopened.
 */
async function lockDirectory(dir: string): Promise<Database> {
  const location = join(dir, names.lock)
  const tiny = { writeBufferSize: 64 * 1024, cacheSize: 0, maxOpenFiles: 20 }
  try {
    return await openDatabase(location, tiny)
  } catch (error) {
    const { code } = mapFailure(error, dir)
    if (code !== 'store_corrupt' && code !== 'store_failed') throw error
    // The empty database that serves as the lock is unreadable. Its content does not matter, so delete its files. Keep
    // the LOCK file, because another process may have locked it.
    for (const name of await readdir(location)) {
      if (name !== 'LOCK') await rm(join(location, name), { recursive: true, force: true })
    }
    return openDatabase(location, tiny)
  }
}

/** Corruption detected while opening, before the decision to fail or to quarantine the directory. */
class CorruptionError extends Error {
  readonly mayBeLost: BatchRange | undefined
  readonly corruptions: readonly FileCorruption[]

  constructor(message: string, mayBeLost?: BatchRange, corruptions: readonly FileCorruption[] = []) {
    super(message)
    this.mayBeLost = mayBeLost
    this.corruptions = corruptions
  }
}

/** The redo log is damaged, but the database is intact up to its last checkpoint. */
class RedoCorruptionError extends CorruptionError {
  /** Names the writes that only the redo log had. */
  readonly atStake: string

  constructor(message: string, checkpoint: BatchRow | undefined) {
    super(message)
    const time = checkpoint === undefined ? '' : ` at ${new Date(checkpoint.timeMs).toISOString()}`
    this.atStake = `the writes after the last checkpoint${time}`
  }
}

/**
 * Returns the range of all acknowledged batches, according to the high-water mark file. If the database is corrupt,
 * this range is reported as possibly lost.
 */
function wholeRange({ state }: MarkReading): BatchRange | undefined {
  if (state === undefined || state.last.number === 0) return undefined
  return { from: 1, to: state.last.number, untilMs: state.last.timeMs }
}

function describeCorruptions(corruptions: readonly FileCorruption[]): string {
  const [first] = corruptions
  const more = corruptions.length > 1 ? ` (and ${corruptions.length - 1} more)` : ''
  return first === undefined ? '' : `${first.file} at ${first.offset}: ${first.message}${more}`
}

/**
 * Compares the database's most recent batches with the last acknowledged batch in the high-water mark file. Throws
 * `CorruptionError` if that batch is missing, and otherwise returns warnings.
 */
function compareWithMark(rows: readonly BatchRow[], { state, condition }: MarkReading): string[] {
  const head = rows.at(-1)
  const warnings: string[] = []
  if (condition === 'half') warnings.push('One slot of the high-water mark was unreadable, so the other one was used.')
  if (state === undefined) {
    if (head !== undefined) {
      warnings.push(
        `The high-water mark ${condition === 'absent' ? 'is missing' : 'was unreadable'}. It is unknown whether batches after ${head.number} were acknowledged.`,
      )
    }
    return warnings
  }
  const number = head?.number ?? 0
  const { last } = state
  const row = rows.find((candidate) => candidate.number === last.number)
  if (row !== undefined && !equalBytes(row.chain, last.chain)) {
    const message = `batch ${row.number} is not the one that was acknowledged under that number`
    throw new CorruptionError(message, { from: row.number, to: number })
  }
  if (number >= last.number) return warnings
  const range = { from: number + 1, to: last.number, ...(head && { sinceMs: head.timeMs }), untilMs: last.timeMs }
  throw new CorruptionError(`batches ${range.from} to ${range.to} were acknowledged and are missing`, range)
}

interface OpenedDatabase {
  readonly database: Database
  readonly rows: readonly BatchRow[]
  readonly mark: MarkReading
  readonly tail: RedoTail
  readonly warnings: readonly string[]
  readonly files: FilesReport
}

/**
 * Verifies LevelDB's files, opens the database, and verifies the hash chain of its batches. If it throws
 * `CorruptionError`, the database is closed.
 */
async function verifyAndOpen(dir: string, open: OpenDatabase, verifyBytes: number): Promise<OpenedDatabase> {
  const location = join(dir, names.db)
  const mark = readMark(join(dir, names.mark))
  await unmaskTables(location)
  const files = await verifyLevelFiles(location, { boundBytes: isSuspect(dir) ? Infinity : verifyBytes })
  if (files.corruptions.length > 0)
    throw new CorruptionError(describeCorruptions(files.corruptions), wholeRange(mark), files.corruptions)
  if (files.absent && mark.state !== undefined && mark.state.last.number > 0) {
    throw new CorruptionError('the database is missing', wholeRange(mark))
  }
  const [tornTail] = files.torn
  if (tornTail !== undefined && mark.state?.clean === true) {
    const message = `${tornTail.file} ends in a torn record at ${tornTail.offset} although the store was closed cleanly`
    throw new CorruptionError(message, wholeRange(mark), [{ file: tornTail.file, offset: tornTail.offset, message }])
  }
  // The redo log is created before the database, so that a database without one has lost it.
  if (files.absent) {
    await createRedoLog(join(dir, names.redo))
    await syncDirectory(dir)
  }
  await setSuspect(dir, files.skippedTables > 0)
  let database: Database
  try {
    database = await open(location)
  } catch (error) {
    const failure = mapFailure(error, dir)
    if (failure.code === 'store_corrupt')
      throw new CorruptionError(`LevelDB cannot open it: ${lastMessage(error)}`, wholeRange(mark))
    await setSuspect(dir, false)
    throw failure
  }
  try {
    const rows = await readWindow(database)
    if (typeof rows === 'string')
      throw new CorruptionError(`the hash chain of batches is broken: ${rows}`, wholeRange(mark))
    const warnings = compareWithMark(rows, mark)
    const identity = utf8(readStoreIdentity(dir))
    const salt = checksum32(identity, 0, identity.length, 0)
    const tail = await readRedoLog(join(dir, names.redo), rows.at(-1)?.redoPosition ?? 0, salt)
    if (typeof tail === 'string') throw new RedoCorruptionError(tail, rows.at(-1))
    return { database, rows, mark, files, tail, warnings }
  } catch (error) {
    await database.close()
    if (error instanceof CorruptionError) throw error
    const failure = mapFailure(error, dir)
    if (failure.code !== 'store_corrupt') throw failure
    throw new CorruptionError('the hash chain of batches cannot be read', wholeRange(mark))
  }
}

/**
 * Replaces a damaged redo log with an empty one, and returns a warning that says so. The directory is then in the state
 * of a copy from its last checkpoint. As with any copy, the node writes under a new origin, so it reuses no dot of a
 * lost write, and restore-detection-mark.ts detects the rollback.
 */
async function discardRedoLog(dir: string, { message, atStake }: RedoCorruptionError): Promise<string> {
  const path = await quarantineRedoLog(dir, new Date())
  await resetRedoLog(join(dir, names.redo))
  await syncDirectory(dir)
  const kept = path === undefined ? '' : ` The damaged log is now ${path}.`
  return `The store was corrupt: ${message}. It continues without ${atStake}, unless peers have them.${kept}`
}

function describeLoss(corruption: CorruptionError): string {
  if (corruption instanceof RedoCorruptionError) {
    return [
      `The database is intact. Only ${corruption.atStake} are at stake: none after a clean stop, and otherwise about a second's worth.`,
      "To continue from that checkpoint, run `skein up --quarantine`, or open with `onCorruption: 'quarantine'`.",
      'That sets aside only the redo log, and peers send back the writes that they have.',
    ].join(' ')
  }
  const range = corruption.mayBeLost
  if (range === undefined) return 'It is unknown what may be lost.'
  const since = range.sinceMs === undefined ? '' : `, written after ${new Date(range.sinceMs).toISOString()}`
  return `Unless peers have them, these may be lost: batches ${range.from} to ${range.to}${since}.`
}

export interface OpenAttempt {
  readonly dir: string
  readonly onCorruption: 'fail' | 'quarantine'
  readonly tuning: Tuning
  readonly verifyBytes: number
  readonly hasPeers: boolean
}

/** The files that a store writes besides the database. */
export interface WritableFiles {
  readonly mark: HighWaterMark
  readonly hostMark: HostMark | undefined
  readonly redo: RedoLog
}

export interface StoreComponents {
  readonly dir: string
  readonly database: Database
  readonly lock: { close(): Promise<void> }
  /** Absent if the store was opened read-only because the disk was full. */
  readonly files?: WritableFiles
  readonly last: MarkedBatch
  readonly tail: RedoTail
  readonly opening: OpeningReport
}

/** Like `verifyAndOpen`, but continues from the last checkpoint if the redo log is damaged and may be quarantined. */
async function openOrDiscardRedoLog(dir: string, attempt: OpenAttempt): Promise<OpenedDatabase> {
  const open = (): Promise<OpenedDatabase> =>
    verifyAndOpen(dir, (location) => openMainDatabase(location, attempt.tuning), attempt.verifyBytes)
  try {
    return await open()
  } catch (error) {
    if (!(error instanceof RedoCorruptionError) || attempt.onCorruption === 'fail') throw error
    const warning = await discardRedoLog(dir, error)
    const opened = await open()
    return { ...opened, warnings: [warning, ...opened.warnings] }
  }
}

export async function openDirectory(
  attempt: OpenAttempt,
  quarantined?: OpeningReport['quarantined'],
): Promise<StoreComponents> {
  const inspect = async (dir: string): Promise<'new' | 'ours' | SkeinError> => {
    try {
      return await inspectDirectory(dir)
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'store_corrupt') return error
      throw error
    }
  }
  // Inspect the directory before locking it, because locking creates files, and a directory that is not a Skein store
  // of this format must stay untouched. The inspection is repeated once the lock is held, in case another process
  // changed the directory meanwhile.
  await inspect(attempt.dir)
  await makeDirectory(attempt.dir)
  // Resolve symlinks, so that the directory has only one path in this process. LevelDB detects a second open by
  // comparing paths. If it missed one, closing the second handle on the lock file would release the lock.
  const dir = await realpath(attempt.dir)
  if (readOnlyDirs.has(dir))
    throw new SkeinError('store_locked', `Another store in this process has the data directory ${dir} open.`, { dir })
  const lock = await lockDirectory(dir)
  let keepLock = false
  try {
    const inspection = await inspect(dir)
    if (inspection === 'new') await createFormat(dir)
    let opened: OpenedDatabase
    try {
      if (inspection instanceof SkeinError)
        throw new CorruptionError(inspection.message, wholeRange(readMark(join(dir, names.mark))))
      await removeLeftovers(dir)
      opened = await openOrDiscardRedoLog(dir, attempt)
    } catch (error) {
      if (!(error instanceof CorruptionError)) throw error
      if (attempt.onCorruption === 'fail' || quarantined !== undefined) throw toSkeinError(error, dir)
      // On Windows, release the lock first, because Windows cannot rename a directory with open files. On other
      // systems, hold the lock until the directory has been renamed.
      if (process.platform === 'win32') await lock.close()
      const path = await quarantineDirectory(dir, new Date())
      await lock.close()
      keepLock = true
      return await openDirectory(attempt, {
        path,
        reason: error.message,
        ...(error.mayBeLost && { mayBeLost: error.mayBeLost }),
      })
    }
    const { database, mark: reading, tail } = opened
    const last = lastOf(opened)
    let mark: HighWaterMark | undefined
    try {
      await raiseFormat(dir)
      // When LevelDB opened, it wrote its log into synced tables, so even a batch that a crash interrupted is on disk.
      mark = new HighWaterMark(join(dir, names.mark), reading.sequence, last)
      const redo = new RedoLog(join(dir, names.redo), tail)
      const hostMark = attempt.hasPeers ? HostMark.open(dir, opened.rows, last, tail.end) : undefined
      keepLock = true
      const opening = { ...reportOf(opened, dir), ...(quarantined && { quarantined }) }
      return { dir, database, lock, files: { mark, hostMark, redo }, last, tail, opening }
    } catch (error) {
      await mark?.close(false)
      await database.close()
      throw error
    }
  } finally {
    if (!keepLock) await lock.close()
  }
}

/**
 * Opens the store read-only, for which it needs no room on its full disk. If that is not possible, throws `full`, the error from
 * the attempt to open it normally.
 */
export async function openForReading(attempt: OpenAttempt, full: SkeinError): Promise<StoreComponents> {
  const dir = await realpath(attempt.dir)
  const shmDir = existsSync(join(dir, names.db, 'CURRENT')) ? await createShmDirectory(dir) : undefined
  if (shmDir === undefined) throw full
  const lock = await lockDirectory(shmDir)
  readOnlyDirs.add(dir)
  const close = async (): Promise<void> => {
    if (lock.status !== 'open') return
    // Remove the directory in shared memory before releasing the lock, because afterwards another process may start to
    // use that directory.
    await rm(shmDir, { recursive: true, force: true })
    await lock.close()
    readOnlyDirs.delete(dir)
  }
  try {
    await removeLeftovers(dir)
    const open: OpenDatabase = async (from) => {
      await freeOrphanTables(from, attempt.tuning)
      return openLinked(from, join(shmDir, names.db), (to) => openDatabase(to, attempt.tuning))
    }
    const opened = await verifyAndOpen(dir, open, attempt.verifyBytes)
    const report = reportOf(opened, dir)
    const warning = 'The disk is full. The store was opened for reads, and accepts writes once there is space.'
    const opening = { ...report, warnings: [...report.warnings, warning] }
    return { dir, database: opened.database, lock: { close }, last: lastOf(opened), tail: opened.tail, opening }
  } catch (error) {
    await close()
    if (error instanceof CorruptionError) throw toSkeinError(error, dir)
    throw error
  }
}

function lastOf({ rows }: OpenedDatabase): MarkedBatch {
  return rows.at(-1) ?? noBatch
}

function reportOf(opened: OpenedDatabase, dir: string): OpeningReport {
  const { state } = opened.mark
  const lastBatch = lastOf(opened).number
  return {
    found: lastBatch === 0 && state === undefined ? 'fresh' : state?.clean ? 'clean' : 'unclean',
    lastBatch,
    warnings: [
      ...(isOpenToOthers(dir) ? [`Other users of this host can read the data: chmod 700 ${dir}`] : []),
      ...opened.warnings,
    ],
    ...(opened.files.skippedTables > 0 && { hasUnread: true }),
  }
}

function toSkeinError(corruption: CorruptionError, dir: string): SkeinError {
  const { message, mayBeLost, corruptions } = corruption
  return new SkeinError(
    'store_corrupt',
    `The store in ${dir} is corrupt: ${message}. ${describeLoss(corruption)}`,
    { dir, corruptions, ...(mayBeLost && { mayBeLost }) },
    corruption,
  )
}
