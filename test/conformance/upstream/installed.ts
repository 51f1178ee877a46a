/** Installs published packages in the user's cache directory, each in its own folder. */
import { spawn, spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'

export const cache = join(process.env['XDG_CACHE_HOME'] ?? join(homedir(), '.cache'), 'skein', 'suites')
const root = join(import.meta.dirname, '../../..')

/** Whether to use the newest versions that the adapters accept, instead of the pinned ones. */
export const isNewest = process.argv.includes('--newest')

interface Running {
  readonly cwd?: string
  readonly env?: Readonly<Record<string, string>>
  readonly timeout?: number
}

/** Runs a command and returns its output. Rejects on a non-zero exit code. */
export async function run(command: string, args: readonly string[], running: Running = {}): Promise<string> {
  const { code, output } = await ended(command, args, running)
  if (code !== 0) throw new Error(`${command} ${args.join(' ')} exited with ${String(code)}\n${output.slice(-20_000)}`)
  return output
}

export async function outputOf(command: string, args: readonly string[], running: Running = {}): Promise<string> {
  return (await ended(command, args, running)).output
}

async function ended(
  command: string,
  args: readonly string[],
  { cwd = root, env = {}, timeout = 0 }: Running,
): Promise<{ readonly code: unknown; readonly output: string }> {
  const child = spawn(command, args, {
    cwd,
    env: { ...process.env, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout,
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', (text) => (output += text))
  const code = await new Promise((resolve, reject) => child.on('error', reject).on('close', resolve))
  return { code, output }
}

/** The newest version of a Python package below `end`. */
export async function newestOf(name: string, end = '9999', python = systemPython): Promise<string> {
  const found = await run(python, ['-m', 'pip', 'index', 'versions', '--disable-pip-version-check', name])
  const all = /^Available versions: (.*)$/m.exec(found)?.[1]?.split(', ') ?? []
  const before = all.find((version) => version.localeCompare(end, 'en', { numeric: true }) < 0)
  if (before === undefined) throw new Error(`${name} has no version below ${end}`)
  return before
}

/** The newest version of an npm package. */
export async function newestPackage(name: string, isStable: boolean = true): Promise<string> {
  if (isStable) return (await run('npm', ['view', name, 'version'])).trim()
  const all = JSON.parse(await run('npm', ['view', name, 'versions', '--json'])) as readonly string[]
  return all.at(-1) ?? ''
}

/**
 * Timeout of one download, so that a slow registry does not stall CI. The next run finds completed downloads in pip's
 * cache.
 */
export const timeout = 180_000

/** A package could not be installed. The parts that need it have neither passed nor failed. */
export class NotInstalled extends Error {}

const installed = new Map<string, Promise<string>>()

/** Installs into `folder`, unless that was done before. A folder left by an interrupted run is recreated. */
export function once(folder: string, install: (folder: string) => Promise<unknown>): Promise<string> {
  const made = async (): Promise<string> => {
    if (existsSync(`${folder}.done`)) return folder
    await rm(folder, { recursive: true, force: true })
    await mkdir(folder, { recursive: true })
    await install(folder).catch((error: Error) => {
      throw new NotInstalled(error.message)
    })
    await writeFile(`${folder}.done`, '')
    return folder
  }
  const folderMade = installed.get(folder) ?? made()
  installed.set(folder, folderMade)
  return folderMade
}

/** Installs npm packages, such as `yjs@13.6.31`, and returns their `node_modules`. */
export async function npmPackages(packages: readonly string[], options: readonly string[] = []): Promise<string> {
  const folder = await once(join(cache, packages.join(' ').replaceAll(/[^\w.]+/g, '-')), async (made) => {
    await run('npm', ['install', '--prefix', made, '--no-audit', ...options, ...packages], { timeout })
  })
  return join(folder, 'node_modules')
}

/** Python's installer for Windows creates no `python3`. */
export const systemPython: string = process.platform === 'win32' ? 'python' : 'python3'

/** Returns another version of Python: the one on the path, or else one from conda-forge. */
export async function pythonOfVersion(version: string): Promise<string> {
  const works = (program: string): boolean => spawnSync(program, ['--version']).status === 0
  if (works(`python${version}`)) return `python${version}`
  const conda = ['micromamba', 'conda'].find(works)
  if (conda === undefined) throw new NotInstalled(`it needs python${version}, micromamba or conda`)
  const create = ['create', '-q', '-y', '--override-channels', '-c', 'conda-forge', `python=${version}`]
  const folder = await once(join(cache, `python-${version}`), (made) => run(conda, [...create, '-p', `${made}/conda`]))
  return join(folder, 'conda/bin/python')
}

/** Returns the path of a program in a virtual environment. */
export function venvProgram(venv: string, name: string): string {
  return join(venv, process.platform === 'win32' ? `Scripts/${name}.exe` : `bin/${name}`)
}

/** Returns the interpreter of a virtual environment with these packages. */
export async function pythonWith(
  packages: readonly string[],
  isConstrained = true,
  timeoutMs = timeout,
  base = systemPython,
): Promise<string> {
  const name = packages.join(' ').replaceAll(/[^\w.]+/g, '-')
  const folder = join(cache, name)
  const python = venvProgram(folder, 'python')
  await once(folder, async () => {
    process.stderr.write(`Installing ${packages.join(', ')}\n`)
    await run(base, ['-m', 'venv', folder])
    const versions = isConstrained ? ['-c', join(root, 'test/integration/frameworks', 'constraints.txt')] : []
    await run(python, ['-m', 'pip', 'install', '-q', '--disable-pip-version-check', ...versions, ...packages], {
      timeout: timeoutMs,
    })
  })
  return python
}

/** Returns a folder with one Python package, such as `examples==1.0`, and none of its dependencies. */
export function pythonPackage(requirement: string): Promise<string> {
  return once(join(cache, 'sources', requirement), (folder) => {
    const how = ['-q', '--disable-pip-version-check', '--no-deps', '--target', folder]
    return run('python3', ['-m', 'pip', 'install', ...how, requirement], { timeout })
  })
}
