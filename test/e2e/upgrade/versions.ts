/** Other versions of Skein, checked out from the repository's history. */
import { execFile, execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { linkNodeModules } from '../../support/link-modules.ts'

const root = join(import.meta.dirname, '../../..')
/** The last commit of the previous release. Until a release has a frozen format, the checkout stands in for it. */
export const previousReleaseCommit = 'HEAD'
/** Untuned: an installation takes about 20 s. */
const installTimeoutMs = 120_000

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

/** Checks out the commit into `home`. Returns undefined if it is not in this checkout, as in an archive of the sources or a shallow clone. */
export function versionAt(commit: string, home: string): Version | undefined {
  try {
    execFileSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: root, stdio: 'ignore' })
  } catch {
    return undefined
  }
  mkdirSync(home, { recursive: true })
  const archive = execFileSync('git', ['archive', commit], { cwd: root, maxBuffer: 256 * 1024 * 1024 })
  execFileSync('tar', ['-x', '-C', home], { input: archive })
  const isInstalled = ([name, required]: readonly [string, string]): boolean => {
    const installed = join(root, 'node_modules', name)
    return existsSync(installed) && readManifest(installed).version === required
  }
  if (Object.entries(readManifest(home).dependencies).every(isInstalled)) linkNodeModules(home)
  else {
    const args = ['ci', '--omit=dev', '--prefer-offline', '--no-audit', '--no-fund']
    execFileSync('npm', args, { cwd: home, timeout: installTimeoutMs })
  }
  return readVersion(home)
}

export function runCommand({ program }: Version, args: readonly string[]): Promise<CommandResult> {
  return new Promise((resolve) => {
    execFile(process.execPath, [program, ...args], { timeout: 60_000 }, (error, stdout, stderr) => {
      const code = error === null ? 0 : typeof error.code === 'number' ? error.code : -1
      resolve({ code, output: stdout + stderr })
    })
  })
}
