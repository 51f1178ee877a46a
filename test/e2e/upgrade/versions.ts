/** Other versions of Skein, checked out from the repository's history. */
import { execFile, execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { linkNodeModules } from '../../support/link-modules.ts'

const root = join(import.meta.dirname, '../../..')
/** The last commit of version 0.3.0. */
export const previousReleaseCommit = '71b33341'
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
  // In version 0.3, the worker library is `packages/world`.
  const libraries = ['client', 'worker', 'world'].map((name) => join(home, 'packages', name, 'index.ts'))
  return {
    number: readManifest(home).version,
    program: join(home, 'packages/cli/main.ts'),
    libraries: libraries.filter((path) => existsSync(path)),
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
  // Version 0.3 imports the Prometheus client, a development dependency, under its former name.
  const formerClient = join(home, 'node_modules/prom-client')
  if (!existsSync(formerClient)) symlinkSync(join(root, 'node_modules/@prometheus-io/client'), formerClient)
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
