/**
 * The packages of the other systems. They have their own manifest and lockfile in this folder, so that only people
 * who run the comparison install them. Adapters import them when they open a node or a hub, so that a process only
 * loads its own system.
 */
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

const here = new URL('./', import.meta.url)

function stampPath(folder: URL): URL {
  return new URL('node_modules/.skein-lock', folder)
}

/** The packages contain native code, so an installation is only valid for one platform. */
function wanted(folder: URL): string {
  const lock = readFileSync(new URL('package-lock.json', folder))
  return createHash('sha256').update(lock).update(`${process.platform}-${process.arch}`).digest('hex')
}

function areInstalled(folder: URL): boolean {
  return existsSync(stampPath(folder)) && readFileSync(stampPath(folder), 'utf8') === wanted(folder)
}

/** Why the packages cannot be used. Undefined if they can. */
export function packagesMissing(): string | undefined {
  if (areInstalled(here)) return undefined
  return 'its packages are not installed: npm run bench -- convergence --install'
}

/** `yjs 13.6.33, y-websocket 3.1.0`, as pinned in the manifest. */
export function versions(...names: readonly string[]): string {
  return versionsIn(here, names)
}

export function versionsIn(folder: URL, names: readonly string[]): string {
  const manifest = JSON.parse(readFileSync(new URL('package.json', folder), 'utf8')) as {
    readonly dependencies: Readonly<Record<string, string>>
  }
  return names.map((name) => `${name} ${manifest.dependencies[name] ?? 'of no known version'}`).join(', ')
}

/** The install scripts only build files that the packages already contain. */
const quietly = ['--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error']

/**
 * Installs the packages of the lockfile in this folder, unless they are installed. Returns the reason if this fails.
 */
export async function installPackages(say: (text: string) => void, folder: URL = here): Promise<string | undefined> {
  if (areInstalled(folder)) return undefined
  const path = fileURLToPath(folder)
  say(`Installing into ${path}node_modules ... `)
  rmSync(new URL('node_modules', folder), { recursive: true, force: true })
  const { code, output } = await npm(['ci', ...quietly], path)
  if (code === 0) {
    writeFileSync(stampPath(folder), wanted(folder))
    say('done\n')
    return undefined
  }
  say(`failed\n${output.trim().split('\n').slice(0, 10).join('\n')}\n`)
  return `npm ci exited with ${code}`
}

/** Prefers the npm that started the benchmark, because the first one in the path may belong to another Node. */
function npm(args: readonly string[], cwd: string): Promise<{ code: number | string; output: string }> {
  const [node, script] = [process.env['npm_node_execpath'], process.env['npm_execpath']]
  const isNpm = node !== undefined && script?.endsWith('npm-cli.js') === true && existsSync(node)
  const [command, ...first] = isNpm ? [node, script] : ['npm']
  // That Node may be too old for the hooks that `runBuilt` loads into the processes of a fleet.
  const env = { ...process.env, NODE_OPTIONS: process.env['NODE_OPTIONS']?.replaceAll(/--import \S+/g, '') }
  return new Promise((resolve) => {
    const child = spawn(command, [...first, ...args], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] })
    let output = ''
    child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => (output += text))
    child.once('error', (error) => resolve({ code: error.message, output }))
    child.once('close', (code) => resolve({ code: code ?? 'a signal', output }))
  })
}
