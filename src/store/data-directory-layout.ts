/**
 * Manages the data directory around the database: its files, its creation, and its quarantine.
 *
 * | name | content |
 * | --- | --- |
 * | format | marks the directory as a Skein store and gives its version; written first, and atomically; see format-version.ts |
 * | mark | the high-water mark; see high-water-mark.ts |
 * | lock/ | an empty LevelDB, opened only for its lock; see level.ts |
 * | db/ | the database |
 * | redo | the redo log: what was committed since the database's last batch; see redo-log.ts |
 * | undo/ | old rows that long scans still read; removed at the next start; see level-snapshots.ts |
 * | compacted | empty; its modification time is that of the last compaction |
 * | suspect | empty; while it exists, a start verifies all tables; see corrupt-tables.ts |
 * | identity.key, member-keys, tokens.json, operator.token | the node's keys and access tokens, not owned by the store; see docs/internals/storage.md |
 * | agents/ | the agent processes on this host, not owned by the store |
 * | probe, format.new, identity.key.new | left by a crash; removed |
 */
import { existsSync, readFileSync, statSync } from 'node:fs'
import { chmod, mkdir, mkdtemp, open, readFile, readdir, rename, rm, stat, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { SkeinError } from '../base/errors.ts'
import {
  checkFormatVersion,
  formatFile,
  formatText,
  formatVersion,
  parseFormatVersion,
  withFormatVersion,
  product,
} from './format-version.ts'
import { readMark } from './high-water-mark.ts'

export const names = {
  format: formatFile,
  formatNew: 'format.new',
  mark: 'mark',
  lock: 'lock',
  db: 'db',
  compacted: 'compacted',
  suspect: 'suspect',
  redo: 'redo',
  undo: 'undo',
  probe: 'probe',
  identity: 'identity.key',
  identityNew: 'identity.key.new',
  memberKeys: 'member-keys',
  tokens: 'tokens.json',
  operatorToken: 'operator.token',
  /** The subdirectory for the agent processes on this host. Processes that were started without a node also use it. */
  agents: 'agents',
  log: 'node.log',
  starting: 'starting',
} as const

const ownNames: ReadonlySet<string> = new Set(Object.values(names))
/**
 * The files that hold access tokens. They may exist before the node's first start. When a corrupt data directory is
 * quarantined, they are copied to the new directory, so that clients keep their access. The keys of the members are
 * copied too, so that the node does not trust a join token that has been replaced.
 */
const accessFiles: readonly string[] = [names.memberKeys, names.tokens, names.operatorToken]
/**
 * The file names that may exist in a directory that is not yet a Skein store, that is, has no `format` file. Some of
 * these files are left by a crash while the store is being created.
 */
const namesBeforeFormat: ReadonlySet<string> = new Set([
  names.formatNew,
  names.lock,
  names.agents,
  names.log,
  names.starting,
  ...accessFiles,
])

/**
 * Determines, without writing, whether `dir` holds a Skein store or nothing yet. Throws `store_foreign` if it holds
 * other files, `store_newer` if it has a later format version, and `store_corrupt` if it is a Skein
 * store whose `format` file is missing or corrupt.
 */
export async function inspectDirectory(dir: string): Promise<'new' | 'ours'> {
  const files = await readdir(dir).catch((error: NodeJS.ErrnoException): string[] => {
    if (error.code === 'ENOENT') return []
    throw error
  })
  const text = await readFile(join(dir, names.format), 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT' || error.code === 'EISDIR') return undefined
    throw error
  })
  if (text === undefined && files.every((name) => namesBeforeFormat.has(name))) return 'new'
  const version = text === undefined ? undefined : parseFormatVersion(text)
  if (version === undefined) {
    const wasOurs = files.includes(names.db) && readMark(join(dir, names.mark)).state !== undefined
    if (wasOurs || (text?.includes(product) === true && files.every((name) => ownNames.has(name)))) {
      throw new SkeinError(
        'store_corrupt',
        `The file "format" in ${dir} ${text === undefined ? 'is missing' : 'has a checksum mismatch'}`,
        { file: names.format },
      )
    }
    throw new SkeinError('store_foreign', `${dir} contains files that are not a Skein store; nothing was changed.`, {
      dir,
      found: files.slice(0, 8),
    })
  }
  checkFormatVersion('directory', dir, version)
  return 'ours'
}

/** Writes the `format` file. Until that file exists, the directory counts as new. */
export function createFormat(dir: string): Promise<void> {
  return writeFormat(dir, formatText(formatVersion, new Date().toISOString()), new Date())
}

/** Gives an older directory this release's format version. It must precede the first write, which older releases misread. */
export async function raiseFormat(dir: string): Promise<void> {
  const path = join(dir, names.format)
  const text = await readFile(path, 'utf8')
  // The file keeps its time, which stands for the store's creation.
  if (parseFormatVersion(text) !== formatVersion)
    await writeFormat(dir, withFormatVersion(text, formatVersion), (await stat(path)).mtime)
}

async function writeFormat(dir: string, text: string, time: Date): Promise<void> {
  const fresh = join(dir, names.formatNew)
  await using file = await open(fresh, 'w')
  await file.writeFile(text)
  await file.utimes(time, time)
  await file.sync()
  await rename(fresh, join(dir, names.format))
  await syncDirectory(dir)
}

/**
 * Returns a text that is unique to the store, and never changes. It salts the redo log, so it names version 3 whatever
 * the version of the directory. With another text, the records of existing logs would not be recognised.
 */
export function readStoreIdentity(dir: string): string {
  return withFormatVersion(readFileSync(join(dir, names.format), 'utf8'), 3)
}

/**
 * Creates the directory and its missing parents, accessible to this user only, and makes each new directory entry
 * durable.
 */
export async function makeDirectory(dir: string): Promise<void> {
  const parent = dirname(dir)
  try {
    await mkdir(dir, { mode: 0o700 })
  } catch (error) {
    if ((await stat(dir).catch(() => undefined))?.isDirectory() === true) return
    // Create missing parents here rather than with Node's `recursive` option, which loops forever on a file system that
    // cannot create directories, such as /proc.
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || (await pathExists(parent))) throw error
    await makeDirectory(parent)
    return makeDirectory(dir)
  }
  await syncDirectory(parent)
}

/**
 * Reports whether every user of the host can open the files in `dir`. LevelDB makes its files world-readable, so the
 * answer depends on the permissions of `dir` and its ancestors. Always false on Windows, whose permissions Node cannot
 * read.
 */
export function isOpenToOthers(dir: string): boolean {
  if (process.platform === 'win32') return false
  for (let at = dir; ; at = dirname(at)) {
    if ((statSync(at).mode & 0o001) === 0) return false
    if (at === dirname(at)) return true
  }
}

export function pathExists(path: string): Promise<boolean> {
  return stat(path).then(
    () => true,
    () => false,
  )
}

/**
 * Syncs a directory, so that the files created or renamed in it survive a power failure. Windows has no such call and
 * needs none.
 */
export async function syncDirectory(dir: string): Promise<void> {
  if (process.platform === 'win32') return
  await using handle = await open(dir, 'r')
  await handle.sync()
}

/**
 * Renames a corrupt data directory to an unused name in the same parent, and returns the new path. A fresh directory
 * with the same access tokens takes its place. Nothing is deleted or overwritten.
 */
export async function quarantineDirectory(dir: string, now: Date): Promise<string> {
  // Copy the access tokens into the fresh directory before moving it into place, so that a crash cannot leave a data
  // directory that requires no token.
  const fresh = await mkdtemp(`${dir}.`)
  try {
    // Keep the directory's permissions, so that other users on the host can still reach the node's socket.
    await chmod(fresh, (await stat(dir)).mode)
    for (const name of accessFiles) await copySecret(join(dir, name), join(fresh, name))
    for (let attempt = 1; ; attempt++) {
      const target = `${quarantinePath(dir, now)}${attempt === 1 ? '' : `-${attempt}`}`
      // Skip a name that is taken. `rename` would silently replace an empty directory of that name.
      if ((await stat(target).catch(() => undefined)) !== undefined) continue
      await rename(dir, target)
      await rename(fresh, dir)
      await syncDirectory(dirname(dir))
      return target
    }
  } catch (error) {
    await rm(fresh, { recursive: true, force: true })
    throw error
  }
}

/** Copies a damaged redo log to a sibling path of the directory, and returns that path, unless the log is missing. */
export async function quarantineRedoLog(dir: string, now: Date): Promise<string | undefined> {
  if (!existsSync(join(dir, names.redo))) return undefined
  const target = `${quarantinePath(dir, now)}.redo`
  await copySecret(join(dir, names.redo), target)
  return target
}

function quarantinePath(dir: string, now: Date): string {
  return join(dirname(dir), `${basename(dir)}.damaged-${now.toISOString().replaceAll(/[-:]|\.\d+/g, '')}`)
}

async function copySecret(from: string, to: string): Promise<void> {
  const bytes = await readFile(from).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return undefined
    throw error
  })
  if (bytes !== undefined) await writeFile(to, bytes, { mode: 0o600, flush: true })
}

export async function removeLeftovers(dir: string): Promise<void> {
  const leftovers = [names.undo, names.probe, names.formatNew, names.identityNew]
  for (const name of leftovers) await rm(join(dir, name), { recursive: true, force: true })
}

/** Returns when the last complete compaction began or, if there was none, when the store was created. */
export function readCompactionTime(dir: string): number {
  const timeOf = (name: string): number | undefined => statSync(join(dir, name), { throwIfNoEntry: false })?.mtimeMs
  return Math.round(timeOf(names.compacted) ?? timeOf(names.format) ?? 0)
}

/** The time is that of an empty file, which needs no room on a full disk. A row would itself be a change to compact. */
export async function recordCompactionTime(dir: string, timeMs: number): Promise<void> {
  await using file = await open(join(dir, names.compacted), 'a', 0o600)
  await file.utimes(new Date(timeMs), new Date(timeMs))
}
