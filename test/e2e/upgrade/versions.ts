/** Other versions of Skein, from the history of the repository. */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'

const root = join(import.meta.dirname, '../../..')
/** A guess. It takes 20 s. */
const installWithinMs = 120_000

interface Manifest {
  readonly version: string
  readonly dependencies: Readonly<Record<string, string>>
}

export interface Version {
  readonly number: string
  /** The directory with its sources. */
  readonly home: string
  /** Its command line. */
  readonly program: string
}

const manifestIn = (home: string): Manifest => JSON.parse(readFileSync(join(home, 'package.json'), 'utf8')) as Manifest

/** A file of a program. Until 0.2, all of them were in `src`. */
export function fileIn(home: string, path: string): string {
  const old = join(home, 'src', path)
  return existsSync(old) ? old : join(home, 'packages', path)
}

const versionIn = (home: string): Version => ({
  number: manifestIn(home).version,
  home,
  program: fileIn(home, 'cli/main.ts'),
})

export const present: Version = versionIn(root)

/** Undefined if the commit is not in this checkout, as in an archive of the sources or a shallow clone. */
export function versionAt(commit: string, home: string): Version | undefined {
  try {
    execFileSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: root, stdio: 'ignore' })
  } catch {
    return undefined
  }
  mkdirSync(home, { recursive: true })
  const archive = execFileSync('git', ['archive', commit], { cwd: root, maxBuffer: 256 * 1024 * 1024 })
  execFileSync('tar', ['-x', '-C', home], { input: archive })
  const isHere = ([name, wanted]: readonly [string, string]): boolean => {
    const installed = join(root, 'node_modules', name)
    return existsSync(installed) && manifestIn(installed).version === wanted
  }
  if (Object.entries(manifestIn(home).dependencies).every(isHere))
    symlinkSync(join(root, 'node_modules'), join(home, 'node_modules'))
  else {
    const args = ['ci', '--omit=dev', '--prefer-offline', '--no-audit', '--no-fund']
    execFileSync('npm', args, { cwd: home, timeout: installWithinMs })
  }
  return versionIn(home)
}
