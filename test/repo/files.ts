/** Access to the repository's files, for the tests that check the repository itself. */

import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join, relative, sep } from 'node:path'

export const root: string = join(import.meta.dirname, '../..')

/** The files that git tracks or would track. Outside a git checkout, every file that is not generated. */
export const tracked: readonly string[] = listTrackedFiles()

/** The directories of the workspaces in `src` and `packages`, with a trailing slash. */
export const workspaceDirectories: readonly string[] = tracked.flatMap(
  (path) => /^(?:src|packages\/[^/]+)\/(?=package\.json$)/.exec(path) ?? [],
)

/** The directories whose manifests the published ones are derived from. The root is the empty string. */
export const packageDirectories: readonly string[] = ['', 'packages/libp2p/']

export function read(path: string): string {
  return readFileSync(join(root, path), 'utf8')
}

function listTrackedFiles(): string[] {
  let paths: string[]
  try {
    const list = ['ls-files', '-z', '--cached', '--others', '--exclude-standard']
    const output = execFileSync('git', list, { cwd: root, encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
    paths = output.split('\0').filter((path) => path !== '')
  } catch {
    const generated = new Set(['.git', 'node_modules', 'dist', 'coverage', 'skein-data'])
    const entries = readdirSync(root, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile())
    const all = entries.map((entry) => relative(root, join(entry.parentPath, entry.name)).split(sep).join('/'))
    paths = all.filter((path) => !path.split('/').some((part) => generated.has(part)))
  }
  return paths.filter((path) => statSync(join(root, path), { throwIfNoEntry: false })?.isFile() === true).sort()
}
