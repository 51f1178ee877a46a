/**
 * Atomic updates of files that hold secrets. Only one process writes at a time. The new file is readable only by its
 * owner, except that the file's group keeps any read access that it had.
 */
import {
  closeSync,
  fchmodSync,
  fchownSync,
  fstatSync,
  fsyncSync,
  openSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { SkeinError } from '../../base/errors.ts'

/** A temporary file older than this was left by a killed process and may be removed. Writing one takes milliseconds. */
const abandonedMs = 5_000

/**
 * Atomically replaces the content of the file at `path`.
 *
 * - If this process runs as root, the file is given to the owner of `ownerPath`, so that a node running as that user
 *   can read it.
 * - If `ownerPath` equals `path`, the file's group keeps any read access that it had.
 * - If `text` is a function, it is called while no other process can write the file, so it can safely read the old
 *   content.
 */
export function replaceSecretFile(path: string, text: string | (() => string), ownerPath: string): void {
  const tempPath = `${path}.new`
  try {
    const file = openExclusive(tempPath)
    try {
      try {
        const { uid, gid, mode } = statSync(ownerPath)
        if (process.getuid?.() === 0) fchownSync(file, uid, gid)
        if (ownerPath === path && fstatSync(file).gid === gid) fchmodSync(file, 0o600 | (mode & 0o040))
        // Unlike `writeSync`, this throws if a full disk takes only a part of the text.
        writeFileSync(file, typeof text === 'string' ? text : text())
        fsyncSync(file)
      } finally {
        closeSync(file)
      }
      renameSync(tempPath, path)
    } catch (error) {
      rmSync(tempPath, { force: true })
      throw error
    }
    syncDirectory(dirname(path))
  } catch (error) {
    throw new SkeinError('file_failed', `${path} cannot be written`, {}, error)
  }
}

/** Creates the file exclusively, waiting while another process has it. */
function openExclusive(path: string): number {
  const bell = new Int32Array(new SharedArrayBuffer(4))
  for (;;) {
    try {
      return openSync(path, 'wx', 0o600)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
    }
    const modifiedMs = statSync(path, { throwIfNoEntry: false })?.mtimeMs
    if (modifiedMs !== undefined && Math.abs(Date.now() - modifiedMs) > abandonedMs) rmSync(path, { force: true })
    else Atomics.wait(bell, 0, 0, 5)
  }
}

/**
 * Syncs a directory so that a rename in it is durable. Otherwise a power failure could restore the old file, and with
 * it a revoked token. Does nothing on Windows, which cannot sync directories.
 */
function syncDirectory(path: string): void {
  if (process.platform === 'win32') return
  const directory = openSync(path, 'r')
  try {
    fsyncSync(directory)
  } finally {
    closeSync(directory)
  }
}
