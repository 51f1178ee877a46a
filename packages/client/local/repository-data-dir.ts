/**
 * Locates the node of a git repository's fleet. That node has a dedicated data directory. The pointer file `.git/skein`
 * in the clone holds the path of that directory.
 */
import { hash } from 'node:crypto'
import { existsSync, lstatSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { defaultDataDir } from '@skein/core/data-dir'
import { spaceOfRepository, worktreeOf } from './git.ts'

export interface FleetAccess {
  readonly key: string
  readonly space: string
}

/**
 * Returns the path of the pointer file (`.git/skein`), which names the repository's data directory. In a linked
 * worktree, `.git` is itself a file, so this follows it to the git directory that all worktrees share.
 */
function pointerPathOf(path: string): string | undefined {
  const root = worktreeOf(path)
  if (root === undefined) return undefined
  const dotGit = join(root, '.git')
  if (!statSync(dotGit).isFile()) return join(dotGit, 'skein')
  const dir = resolve(root, readFileSync(dotGit, 'utf8').replace('gitdir:', '').trim())
  const common = join(dir, 'commondir')
  return join(existsSync(common) ? resolve(dir, readFileSync(common, 'utf8').trim()) : dir, 'skein')
}

/**
 * Returns the git directory that all worktrees of a clone share. That directory still exists after any one worktree is
 * removed.
 */
export function commonDirOf(path: string): string | undefined {
  const pointer = pointerPathOf(path)
  return pointer && dirname(pointer)
}

/**
 * Returns the data directory for a fleet, named after a hash of `fleet`. Normally `fleet` is the space name, which is
 * derived from the git remote. For a fleet joined by invitation, `fleet` is the fleet key instead. The space name would
 * be unsafe there, because a malicious inviter could send the name of another fleet and so gain access to that fleet's
 * directory.
 */
export function dataDirForFleet(fleet: string): string {
  return join(`${defaultDataDir()}-repositories`, hash('sha256', fleet).slice(0, 8), 'node')
}

/**
 * Returns the data directory of the repository at this path, or undefined if it has not joined a fleet. Ignores a
 * pointer file of another user, who could otherwise redirect all commands below `/tmp` by creating `/tmp/.git/skein`.
 */
export function fleetDirOf(path: string): string | undefined {
  const pointer = pointerPathOf(path)
  if (pointer === undefined || !isOwnFile(pointer)) return undefined
  return readFileSync(pointer, 'utf8').trim()
}

function isOwnFile(path: string): boolean {
  // On Windows, which has no user ids, every file reports 0.
  return existsSync(path) && lstatSync(path).uid === (process.getuid?.() ?? 0)
}

/**
 * Reads the file that holds the fleet key or the space name. Both files are stored next to the data directory `dir`,
 * because the directory itself holds only the node's own files. Returns undefined if `dir` is undefined, because the
 * path would then be relative and could name a file in the clone.
 */
function readSiblingFile(dir: string | undefined, name: string): string | undefined {
  const file = dir && join(dirname(dir), name)
  return file && statSync(file, { throwIfNoEntry: false })?.isFile() ? readFileSync(file, 'utf8').trim() : undefined
}

/** Reads the fleet key. Returns undefined if this machine has not joined. */
export const readFleetKey = (dir: string | undefined): string | undefined => readSiblingFile(dir, 'fleet.key')

/**
 * Reads the name of the repository's space. The fleet's first member chose the name. It is stored rather than derived,
 * because two clones may know the same remote by different URLs.
 */
export const readRepositorySpace = (dir: string | undefined): string | undefined => readSiblingFile(dir, 'space')

export async function spaceAt(path: string): Promise<string | undefined> {
  return readRepositorySpace(fleetDirOf(path)) ?? spaceOfRepository(path)
}

/**
 * Saves a repository's fleet key and space name next to the data directory `dir`, and points the clone at `path` to
 * that directory. Without a key, only processes on this host share the repository's node.
 */
export function saveFleetAccess(
  path: string,
  dir: string,
  { key, space }: Pick<FleetAccess, 'space'> & Partial<FleetAccess>,
): void {
  mkdirSync(dirname(dir), { recursive: true, mode: 0o700 })
  if (key !== undefined) writeFileSync(join(dirname(dir), 'fleet.key'), `${key}\n`, { mode: 0o600 })
  writeFileSync(join(dirname(dir), 'space'), `${space}\n`)
  const pointer = pointerPathOf(path)
  if (pointer !== undefined) writeFileSync(pointer, `${dir}\n`)
}

/**
 * Detaches a clone from its fleet by removing the pointer file under `.git`. The data directory stays, so `skein init`
 * can find the fleet again.
 */
export function leaveFleet(path: string): void {
  rmSync(pointerPathOf(path) ?? '', { force: true })
}
