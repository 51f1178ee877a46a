/** The machine and the code with which figures were measured. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { availableParallelism, cpus, loadavg, release, totalmem, type } from 'node:os'

export interface Machine {
  /** The commit of Skein. Its version would mislead, because that stays the same from one release to the next. */
  readonly commit: string
  readonly cpu: string
  readonly cores: number
  readonly memoryGib: number
  readonly system: string
  /** The load average over the last minute when the run began. It shows whether other processes were busy. */
  readonly load: number
  readonly versions: Readonly<Record<string, string>>
}

/** Packages that are measured, compared with, or used underneath. */
const packages = ['yjs', '@automerge/automerge', 'msgpackr', 'level', 'classic-level'] as const

const root = new URL('../../', import.meta.url)

/** The version of an installed package. */
export function versionOf(name: string): string {
  const path = `node_modules/${name}/package.json`
  return (JSON.parse(readFileSync(new URL(path, root), 'utf8')) as { readonly version: string }).version
}

/** Appends `-dirty` if tracked files differ from the commit. Pages and plots do not count, because runs write them. */
export function checkedOutCommit(cwd: URL): string {
  const head = spawnSync('git', ['rev-parse', '--short=9', 'HEAD'], { cwd, encoding: 'utf8' })
  if (head.status !== 0) return 'unknown'
  const diff = spawnSync('git', ['diff', '--quiet', 'HEAD', '--', ':!*.md', ':!*.svg'], { cwd })
  return `${head.stdout.trim()}${diff.status === 0 ? '' : '-dirty'}`
}

export function machine(): Machine {
  const versions: Record<string, string> = { node: process.versions.node }
  for (const name of packages) versions[name] = versionOf(name)
  return {
    commit: checkedOutCommit(root),
    cpu: (cpus()[0]?.model ?? 'unknown').trim(),
    cores: availableParallelism(),
    memoryGib: Math.round(totalmem() / 2 ** 30),
    system: `${type()} ${release()}`,
    load: Math.round(100 * (loadavg()[0] ?? 0)) / 100,
    versions,
  }
}
