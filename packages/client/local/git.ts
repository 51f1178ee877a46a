/** Queries a git repository: its name, which is the same on all machines, and the worktree that contains a file. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)

/** Runs a read-only git command and returns its output, or an empty string if it fails. */
export async function git(dir: string, ...args: readonly string[]): Promise<string> {
  // Disable git's optional locks. Otherwise `git status` locks the index to refresh it, which can make a concurrent git
  // process fail.
  const env = { ...process.env, GIT_OPTIONAL_LOCKS: '0' }
  return run('git', ['-C', dir, ...args], { env, timeout: 5_000, windowsHide: true }).then(
    ({ stdout }) => stdout.trimEnd(),
    () => '',
  )
}

/**
 * Normalizes a remote URL to a repository name without protocol, user or port: `git@github.com:Acme/shop.git`,
 * `ssh://git@github.com:22/acme/shop` and `https://token@github.com/acme/shop/` are all `github.com/acme/shop`.
 */
export function nameOfRemote(address: string): string {
  const location = address.trim().replace(/^[a-z][a-z+]*:\/\//i, '')
  const [, , host = '', path = ''] = /^([^@/]*@)?([^:/]*)(?::\d+(?=\/)|:)?(.*)$/.exec(location) ?? []
  const name = `${host}/${path.replace(/^\/+/, '')}`.replace(/\/+$/, '').replace(/\.git$/, '')
  return name.replace(/^\//, '').toLowerCase()
}

/**
 * Derives a repository's space name from its remote, or else from its root commit. Returns undefined outside a
 * repository.
 */
export async function spaceOfRepository(dir: string): Promise<string | undefined> {
  const [first] = (await git(dir, 'remote')).split('\n')
  const remote =
    (await git(dir, 'remote', 'get-url', 'origin')) || (first && (await git(dir, 'remote', 'get-url', first)))
  // If the remote is a relative path, make it absolute, because the same relative path may name different repositories
  // in different clones. Resolve it from git's common directory, so that all worktrees of a clone get the same result.
  const name = remote
    ? nameOfRemote(
        /^[^/]*:/.test(remote) ? remote : resolve(dir, await git(dir, 'rev-parse', '--git-common-dir'), '..', remote),
      )
    : (await git(dir, 'rev-list', '--max-parents=0', 'HEAD')).split('\n').at(-1)
  return name ? `repo/${name}` : undefined
}

/** Returns the root of the worktree that contains a path, which need not exist yet. A submodule is its own worktree. */
export function worktreeOf(path: string): string | undefined {
  for (let dir = path; ; dir = dirname(dir)) {
    if (existsSync(join(dir, '.git'))) return dir
    if (dir === dirname(dir)) return undefined
  }
}
