/**
 * Atomic updates of files that hold secrets. Only one process writes at a time, and only the owner can read the file,
 * or its group if that was allowed before.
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
  writeSync,
} from 'node:fs'
import { dirname } from 'node:path'
import { SkeinError } from '../../base/errors.ts'

/**
 * A temporary file older than this was left by a killed process and may be removed. Untuned: writing one takes
 * milliseconds.
 */
const abandonedMs = 5_000

/**
 * Replaces the content of the file at `path`. If root writes it, the file gets the owner of `ownerPath`; otherwise a
 * node running as another user could not read it. If `ownerPath` is the file itself, its group keeps read access. If
 * `text` is a function, it is called while no other process can write, so it can safely read the old content.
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
        writeSync(file, typeof text === 'string' ? text : text())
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

/** Without this, a revoked token could return after a power failure. Windows cannot sync directories. */
function syncDirectory(path: string): void {
  if (process.platform === 'win32') return
  const directory = openSync(path, 'r')
  try {
    fsyncSync(directory)
  } finally {
    closeSync(directory)
  }
}
