/**
 * Opens a database read-only on a full disk. When LevelDB opens a database, it writes a new manifest, and a table with
 * the content of its log. It is therefore given a directory in shared memory, with symlinks to the real files. This
 * works only on Linux.
 */
import { lstat, mkdir, rm, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { names } from './directory.ts'
import type { Database } from './level-batch.ts'
import { listLevelFiles, listLiveFiles } from './level-files.ts'

/**
 * Creates that directory. Returns undefined if the system has no /dev/shm, or if another user owns the name. Taking the
 * lock there also locks the data directory.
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

/** Opens the database in `from` through links in `to`. */
export async function openLinked(
  from: string,
  to: string,
  open: (location: string) => Promise<Database>,
): Promise<Database> {
  await rm(to, { recursive: true, force: true })
  await mkdir(to)
  for (const name of await listLiveFiles(from)) await symlink(join(from, name), join(to, name))
  const database = await open(to)
  // LevelDB would go on to compact tables, which would move the whole database into memory. It stops compacting
  // permanently once it fails to write a table, so occupy the next table names with directories.
  const last = Math.max(...(await listLevelFiles(to)).map(({ number }) => number))
  for (let next = last + 1; next <= last + 8; next++) {
    await mkdir(join(to, `${String(next).padStart(6, '0')}.ldb`)).catch(() => undefined)
  }
  return database
}
