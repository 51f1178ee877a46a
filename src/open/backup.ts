/**
 * Backs up a whole data directory to one file while the node keeps writing, and restores it. Like any node, a restored
 * one starts a new epoch when it opens, so it never reuses a dot issued after the backup. It links to no
 * peer until it is told to join: see identity-rows.ts.
 */
import { nodeKey, restoredKey } from '../node/storage/identity-rows.ts'
import { firstCatchUpKey } from '../node/fleet/membership/first-catch-up.ts'
import { peersKey } from '../node/fleet/membership/peer-status.ts'
import { retiredKey } from '../node/machine/retired-members.ts'
import { randomBytes } from 'node:crypto'
import { link, mkdtemp, open, readFile, rename, rm, type FileHandle } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { binaryString } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { checkOptions } from '../base/check-options.ts'
import {
  advanceHashChain,
  backupBytes,
  backupChunkBytes,
  trailerBytes,
  backupHeader,
} from '../node/storage/backup-stream.ts'
import type { SkeinNode } from '../node/node.ts'
import { restoreIdentity } from '../node/security/identity.ts'
import { pathExists, syncDirectory } from '../store/data-directory-layout.ts'
import { spaceMarkedBy } from '../replica/entries/damage.ts'
import { spaceNumberOf, table } from '../replica/rows/row-keys.ts'
import { readSpaceIdentity } from '../replica/space.ts'
import { checkFormatVersion } from '../store/format-version.ts'

const maxHeaderBytes = 32
const maxKeyBytes = 64 * 1024
const maxValueBytes = 64 * 1024 * 1024

export interface BackupReport {
  readonly rows: number
  readonly sizeBytes: number
  /** The spaces whose rows did not match their Merkle trees. A restored node needs a healthy peer to repair them. */
  readonly damagedSpaces: readonly string[]
}

type BackupSize = Omit<BackupReport, 'damagedSpaces'>

/** Backs up everything that was written before the call. The file is either complete or does not exist. */
export async function backup(node: SkeinNode, to: string): Promise<BackupReport> {
  await mustNotExist(resolve(to))
  return saveBackup(backupBytes(await node.rows()), to)
}

/**
 * Writes the chunks of a backup to a file. The file gets its final name only after it has been read back and verified.
 */
export async function saveBackup(pieces: AsyncIterable<Uint8Array>, to: string): Promise<BackupReport> {
  const file = resolve(to)
  await mustNotExist(file)
  const partial = `${file}.${randomBytes(4).toString('hex')}.partial`
  const handle = await withPathInError(partial, open(partial, 'wx', 0o600))
  try {
    for await (const piece of pieces) await handle.writeFile(piece)
    await handle.sync()
    await handle.close()
    const report = await checkBackup(partial)
    // Give the file its final name with a hard link, which, unlike a rename, never replaces a file that was created
    // meanwhile. Fall back to a rename on file systems without links, such as FAT.
    await link(partial, file).catch(async (error: NodeJS.ErrnoException) => {
      if (error.code === 'EEXIST') throw new SkeinError('invalid_argument', `${file} already exists: choose a new path`)
      await mustNotExist(file)
      await rename(partial, file)
    })
    return report
  } catch (error) {
    // Report a file system error as a failure to write the backup file. Errors from the node propagate unchanged.
    const isFileError = error instanceof Error && 'syscall' in error
    throw isFileError ? new SkeinError('file_failed', `${file} cannot be written`, {}, error) : error
  } finally {
    await handle.close().catch(() => undefined)
    await rm(partial, { force: true })
    await syncDirectory(dirname(file)).catch(() => undefined)
  }
}

/** Reads a whole backup, and throws if it is truncated, corrupt or of another format version. */
async function checkBackup(file: string, signal?: AbortSignal): Promise<BackupReport> {
  let size: BackupSize | undefined
  const spaceRows = new Map<number, Uint8Array>()
  const damaged: number[] = []
  for await (const rows of readBackup(file, (checked) => (size = checked))) {
    signal?.throwIfAborted()
    for (const [key, value] of rows) {
      if (key[0] === table.space) spaceRows.set(spaceNumberOf(key).value, Uint8Array.from(value))
      const marked = spaceMarkedBy(key, value)
      if (marked !== undefined) damaged.push(marked)
    }
  }
  if (size === undefined) throw invalid('the trailer is missing')
  const damagedSpaces = damaged.flatMap((number) => {
    const row = spaceRows.get(number)
    return row === undefined ? [] : readSpaceIdentity(number, row).name
  })
  return { ...size, damagedSpaces }
}

async function mustNotExist(path: string): Promise<void> {
  if (await pathExists(path)) throw new SkeinError('invalid_argument', `${path} already exists: choose a new path`)
}

export interface RestoreOptions {
  /**
   * The path of the `identity.key` file of the node that was backed up. Set it only if that node is permanently gone:
   * the restored directory then takes over the node's id and escrow rights. Without the key, the restored directory
   * becomes a new node, which may run beside the original.
   */
  readonly identity?: string
  /** Aborts the restore. It then fails with the signal's reason and leaves nothing behind. */
  readonly signal?: AbortSignal
  /** Called with the number of rows written so far, and the total. */
  readonly onProgress?: (rows: number, of: number) => void
}

/**
 * Creates the directory `to`, which must not exist, from a backup. The whole file is checked first. The restored node
 * dials no peer and accepts none until it is opened with `join`.
 */
export async function restore(file: string, to: string, options: RestoreOptions = {}): Promise<BackupReport> {
  const { identity, signal, onProgress } = checkOptions(options, ['identity', 'signal', 'onProgress'])
  const dir = resolve(to)
  await mustNotExist(dir)
  const key =
    identity === undefined
      ? undefined
      : await readFile(identity, 'utf8').catch((error: unknown) => {
          throw new SkeinError('file_failed', `${identity} cannot be read`, { file: identity }, error)
        })
  const report = await checkBackup(file, signal)
  let written = 0
  const partial = await withPathInError(dir, mkdtemp(`${dir}.`))
  let owner: Uint8Array | undefined
  try {
    const { openLevelStore } = await import('../store/level.ts')
    const store = await openLevelStore({ dir: partial })
    try {
      for await (const rows of readBackup(file, () => undefined)) {
        signal?.throwIfAborted()
        const batch = store.batch()
        for (const [name, value] of rows) batch.put(name, value)
        await store.write(batch)
        written += rows.length
        onProgress?.(written, report.rows)
      }
      const last = store.batch()
      last.put(restoredKey, new Uint8Array(0))
      // The fleet has moved on since the backup, so the node must join before it can say that an entry is absent.
      last.del(firstCatchUpKey)
      // Without the identity key, which backups do not contain, this is a new node, and has met no member yet.
      if (key === undefined) for (const name of [nodeKey, peersKey, retiredKey]) last.del(name)
      await store.write(last)
      owner = store.get(nodeKey)
    } finally {
      await store.close()
    }
    if (key !== undefined) await restoreIdentity(partial, key, owner && binaryString(owner))
    await mustNotExist(dir)
    await withPathInError(dir, rename(partial, dir))
  } catch (error) {
    // Removing the directory is safe, because this call created it under a random name.
    await rm(partial, { recursive: true, force: true })
    throw error
  }
  await syncDirectory(dirname(dir)).catch(() => undefined)
  return report
}

/** Turns a failure of the file system into an error that names the path. */
async function withPathInError<T>(path: string, work: Promise<T>): Promise<T> {
  try {
    return await work
  } catch (error) {
    throw new SkeinError('file_failed', `${path} cannot be written`, {}, error)
  }
}

async function* readBackup(
  file: string,
  onVerified: (size: BackupSize) => void,
): AsyncGenerator<(readonly [Uint8Array, Uint8Array])[], void, void> {
  const handle = await open(file, 'r').catch((error: unknown) => {
    throw new SkeinError('file_failed', `${file} cannot be read`, {}, error)
  })
  try {
    const { size } = await handle.stat()
    const last = size - trailerBytes
    const head = await read(handle, 0, maxHeaderBytes)
    const [, version] = /^skein-backup ([1-9]\d*)\n/.exec(binaryString(head)) ?? []
    if (version === undefined) throw invalid('the header is missing')
    checkFormatVersion('backup', file, Number(version))
    if (last < backupHeader.length) throw invalid('the file ends before the trailer')
    const end = await read(handle, last, trailerBytes)
    if (end.readBigUInt64BE(0) !== 0n) throw invalid('the file does not end with a trailer')
    const chain = new Uint32Array(4)
    let count = 0
    for (let at = backupHeader.length; at < last;) {
      // Read up to twice the chunk size. A chunk ends on a record boundary, so it is usually somewhat larger than
      // `backupChunkBytes`.
      let bytes = await read(handle, at, Math.min(2 * backupChunkBytes, last - at))
      const rows: (readonly [Uint8Array, Uint8Array])[] = []
      let length = 0
      while (length < backupChunkBytes && at + length < last) {
        const key = length + 8
        const keyLength = key > bytes.length ? 0 : bytes.readUInt32BE(length)
        const valueLength = key > bytes.length ? 0 : bytes.readUInt32BE(length + 4)
        const value = key + keyLength
        const next = value + valueLength
        if (keyLength === 0 || keyLength > maxKeyBytes || valueLength > maxValueBytes || at + next > last) {
          throw invalid(`invalid record at byte ${at + length}`)
        }
        if (next > bytes.length) bytes = await read(handle, at, next)
        rows.push([bytes.subarray(key, value), bytes.subarray(value, next)])
        length = next
        count++
      }
      advanceHashChain(chain, bytes.subarray(0, length))
      yield rows
      at += length
    }
    if (BigInt(count) !== end.readBigUInt64BE(8)) throw invalid('the record count does not match')
    for (const [i, lane] of chain.entries()) {
      if (lane !== end.readUInt32BE(16 + 4 * i)) throw invalid('the checksum does not match')
    }
    onVerified({ rows: count, sizeBytes: size })
  } finally {
    await handle.close()
  }
}

async function read(handle: FileHandle, at: number, length: number): Promise<Buffer> {
  const { bytesRead, buffer } = await handle.read(Buffer.alloc(length), 0, length, at).catch((error: unknown) => {
    throw new SkeinError('file_failed', 'the backup cannot be read', {}, error)
  })
  return buffer.subarray(0, bytesRead)
}

function invalid(reason: string): SkeinError {
  return new SkeinError('malformed', `backup is truncated or corrupt: ${reason}`)
}
