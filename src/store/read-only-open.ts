/**
 * Opens a database read-only on a full disk. LevelDB cannot open a database without writing: it creates a new manifest,
 * and a table with the content of its log. This module lets it write those files to a directory in shared memory, which
 * has symlinks to the real files. This works only on Linux.
 */
import { lstat, mkdir, rm, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { names } from './data-directory-layout.ts'
import type { Database } from './level-batch.ts'
import { listLevelFiles, listLiveFiles } from './level-files.ts'

/**
 * Creates a directory in /dev/shm from which the database in `dir` can be opened read-only. Returns undefined if the
 * system has no /dev/shm, or if another user owns that directory. The new directory's LOCK file is a symlink to the one
 * in `dir`, so locking the new directory also locks `dir`.
 */
export async function createShmDirectory(dir: string): Promise<string | undefined> {
  const { dev, ino } = await stat(dir)
  const shmDir = `/dev/shm/skein-${dev}-${ino}`
  const lock = join(shmDir, names.lock)
  try {
    await mkdir(lock, { recursive: true, mode: 0o700 })
    if ((await lstat(shmDir)).uid !== process.getuid?.()) return undefined
    await rm(join(lock, 'LOCK'), { force: true })
    await symlink(join(dir, names.lock, 'LOCK'), join(lock, 'LOCK'))
    return shmDir
  } catch {
    return undefined
  }
}

/**
 * Fills the directory `to` with symlinks to the live files of the database in `from`, and opens the database in `to`.
 */
export async function openLinked(
  from: string,
  to: string,
  open: (location: string) => Promise<Database>,
): Promise<Database> {
  await rm(to, { recursive: true, force: true })
  await mkdir(to)
  for (const name of await listLiveFiles(from)) await symlink(join(from, name), join(to, name))
  const database = await open(to)
  // Prevent compaction, which would copy the whole database into shared memory. LevelDB stops compacting permanently
  // once it fails to create a table file, so create directories under the next table names.
  const last = Math.max(...(await listLevelFiles(to)).map(({ number }) => number))
  for (let next = last + 1; next <= last + 8; next++) {
    await mkdir(join(to, `${String(next).padStart(6, '0')}.ldb`)).catch(() => undefined)
  }
  return database
}
