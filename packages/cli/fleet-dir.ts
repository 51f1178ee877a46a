/**
 * Locates the node of a repository's fleet. That node has a dedicated data directory, which a pointer file under `.git`
 * names.
 */
import { hash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { defaultDataDir } from '../../src/node/storage/data-dir.ts'
import { spaceOfRepository, worktreeOf } from './git.ts'

export interface FleetAccess {
  readonly key: string
  readonly space: string
}

/** Returns the path of the pointer file. Also handles linked worktrees, whose `.git` is a file. */
function pointerPathOf(path: string): string | undefined {
  const root = worktreeOf(path)
  if (root === undefined) return undefined
  const dotGit = join(root, '.git')
  if (!statSync(dotGit).isFile()) return join(dotGit, 'skein')
  const dir = resolve(root, readFileSync(dotGit, 'utf8').replace('gitdir:', '').trim())
  const common = join(dir, 'commondir')
  return join(existsSync(common) ? resolve(dir, readFileSync(common, 'utf8').trim()) : dir, 'skein')
}

/** Returns the git directory shared by all worktrees of a clone, which outlives any one worktree. */
export function commonDirOf(path: string): string | undefined {
  const pointer = pointerPathOf(path)
  return pointer && dirname(pointer)
}

/**
 * Returns the data directory for a fleet, identified by the name of its remote or, for an invitation, by its key. An
 * invitation therefore cannot reach another fleet's data, whatever name it claims.
 */
export function dataDirForFleet(fleet: string): string {
  return join(`${defaultDataDir()}-repositories`, hash('sha256', fleet).slice(0, 8), 'node')
}

/** Returns the data directory of the repository at this path, or undefined if it has not joined a fleet. */
export function fleetDirOf(path: string): string | undefined {
  const pointer = pointerPathOf(path)
  return pointer !== undefined && existsSync(pointer) ? readFileSync(pointer, 'utf8').trim() : undefined
}

/**
 * Reads the fleet key or space name, which are stored next to the data directory because that holds only the node's own
 * files. Without a data directory nothing is read, so that a file in the clone cannot be mistaken for them.
 */
function readSiblingFile(dir: string | undefined, name: string): string | undefined {
  const file = dir && join(dirname(dir), name)
  return file && statSync(file, { throwIfNoEntry: false })?.isFile() ? readFileSync(file, 'utf8').trim() : undefined
}

/** Reads the fleet key. Returns undefined if this machine has not joined. */
export const fleetKeyIn = (dir: string | undefined): string | undefined => readSiblingFile(dir, 'fleet.key')

/**
 * Reads the space name. The fleet's founder chooses it, because two clones may know the same remote by different URLs.
 */
export const readRepositorySpace = (dir: string | undefined): string | undefined => readSiblingFile(dir, 'space')

export async function spaceAt(path: string): Promise<string | undefined> {
  return readRepositorySpace(fleetDirOf(path)) ?? spaceOfRepository(path)
}

/** Records a repository's fleet. Without a key, only processes on this host share the repository's node. */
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

/** Removes the pointer only. The data stays, and `skein init` can find the fleet again. */
export function leaveFleet(path: string): void {
  rmSync(pointerPathOf(path) ?? '', { force: true })
}
