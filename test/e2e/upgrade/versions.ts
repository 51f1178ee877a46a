/** Other versions of Skein, checked out from the repository's history. */
import { execFile, execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { linkNodeModules } from '../../support/link-modules.ts'

const root = join(import.meta.dirname, '../../..')
/** An installation takes under a minute. */
const installTimeoutMs = 300_000

interface Manifest {
  readonly version: string
  readonly dependencies: Readonly<Record<string, string>>
}

export interface Version {
  readonly number: string
  /** The entry point of its command line. */
  readonly program: string
  /** The entry points of its client and of its worker library. */
  readonly libraries: readonly string[]
}

export interface CommandResult {
  readonly code: number
  /** Standard output, followed by standard error. */
  readonly output: string
}

const readManifest = (home: string): Manifest =>
  JSON.parse(readFileSync(join(home, 'package.json'), 'utf8')) as Manifest

function readVersion(home: string): Version {
  return {
    number: readManifest(home).version,
    program: join(home, 'packages/cli/main.ts'),
    libraries: ['client', 'worker'].map((name) => join(home, 'packages', name, 'index.ts')),
  }
}

export const current: Version = readVersion(root)

/**
 * Returns the commit of the previous release. That release is the second section of the changelog, and its commit is the
 * last of the main line in which it was the first section. Unlike a tag, this is in every clone.
 * Returns undefined without the whole history, as in an archive of the sources or a shallow clone.
 */
export function previousReleaseCommit(): string | undefined {
  const git = (...args: readonly string[]): string => execFileSync('git', args, { cwd: root, encoding: 'utf8' }).trim()
  if (!existsSync(join(root, '.git')) || git('rev-parse', '--is-shallow-repository') === 'true') return undefined
  const sectionsOf = (changelog: string): readonly string[] => changelog.match(/^## .*/gm) ?? []
  const [, previous] = sectionsOf(readFileSync(join(root, 'CHANGELOG.md'), 'utf8'))
  const commits = git('rev-list', '--first-parent', 'HEAD').split('\n')
  const commit = commits.find((hash) => sectionsOf(git('show', `${hash}:CHANGELOG.md`))[0] === previous)
  if (commit === undefined) throw new Error(`in no commit does CHANGELOG.md begin with "${previous}"`)
  return commit
}

/** Checks out the commit into `home`. */
export function versionAt(commit: string, home: string): Version {
  mkdirSync(home, { recursive: true })
  const archive = execFileSync('git', ['archive', commit], { cwd: root, maxBuffer: 256 * 1024 * 1024 })
  execFileSync('tar', ['-x', '-C', home], { input: archive })
  const isInstalled = ([name, required]: readonly [string, string]): boolean => {
    const installed = join(root, 'node_modules', name)
    return existsSync(installed) && readManifest(installed).version === required
  }
  if (Object.entries(readManifest(home).dependencies).every(isInstalled)) linkNodeModules(home)
  else {
    // A checkout has the packages that a release bundles, such as Automerge, as development dependencies.
    const args = ['ci', '--include=dev', '--prefer-offline', '--no-audit', '--no-fund']
    execFileSync('npm', args, { cwd: home, timeout: installTimeoutMs })
  }
  const version = readVersion(home)
  // The checkout may still have the same number.
  return { ...version, number: `${version.number}-${commit.slice(0, 8)}` }
}

export function runCommand({ program }: Version, args: readonly string[]): Promise<CommandResult> {
  return new Promise((resolve) => {
    execFile(process.execPath, [program, ...args], { timeout: 60_000 }, (error, stdout, stderr) => {
      const code = error === null ? 0 : typeof error.code === 'number' ? error.code : -1
      resolve({ code, output: stdout + stderr })
    })
  })
}
