/**
 * The entry point of every npm script. It installs whatever a fresh checkout is missing, then runs the requested task
 * under the pinned Node, regardless of which Node (26 or newer) started it.
 *
 * It installs only if package-lock.json has changed since node_modules was created, so later runs cost nothing. It
 * forwards signals to the child and returns the child's exit code. It is plain JavaScript without dependencies, because
 * it runs before any are installed.
 */

import { spawn, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { constants, devNull, tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const at = (/** @type {string[]} */ ...parts) => join(root, ...parts)
const stampPath = at('node_modules', '.skein-lock')

/** As `engines` in package.json, which npm does not enforce. */
const oldestNode = 26
/** A full install took 25 s on two cores; a lock older than this belongs to a process that died. */
const staleLockMs = 600_000
/** How often to check whether npm's intermediate shell is still alive. A stop may be delayed by this much. */
const parentPollMs = 500
/** The packages that a release bundles, which a node run from the sources needs besides its dependencies and Node. */
const forStart = [
  'rolldown',
  'preact',
  'htm',
  '@preact/signals',
  '@prometheus-io/client',
  '@modelcontextprotocol/server',
  'zod',
  '@automerge/automerge',
]
/** Common vitest options whose value is a separate argument, which must not be mistaken for a path. */
const optionsWithValue = ['-t', '--testNamePattern', '--reporter', '--maxWorkers', '--bail']
/** npm prints the cause of an error first, followed by its usage text. */
const npmLinesShown = 15
/** How often to check whether another process has finished installing. */
const lockPollMs = 200

/**
 * What `npm run check` does, in order of cost.
 * @type {readonly { title: string, command: string[], install?: string }[]}
 */
const checks = [
  { title: 'format', command: ['oxfmt', '--check', '.'] },
  { title: 'lint', command: ['oxlint'] },
  { title: 'generated', command: ['scripts/generate/run.ts', '--check'] },
  { title: 'types', command: ['tsc', '--noEmit'] },
  { title: 'console', command: ['tsc', '--noEmit', '-p', 'packages/console'] },
  // Applications check our types under their own settings, which are usually less strict about this.
  {
    title: 'callers',
    command: ['tsc', '--noEmit', '-p', 'tsconfig.build.json', '--exactOptionalPropertyTypes', 'false'],
  },
  // The benchmark competitors have their own packages to install, so these run only if they are named.
  {
    title: 'peers',
    command: ['tsc', '--noEmit', '-p', 'bench/convergence/competitors'],
    install: 'bench/convergence/competitors',
  },
  {
    title: 'editors',
    command: ['tsc', '--noEmit', '-p', 'bench/editors/competitors'],
    install: 'bench/editors/competitors',
  },
  { title: 'architecture', command: ['vitest', 'run', 'test/repo/architecture/', 'test/repo/manifests.test.ts'] },
  { title: 'knip', command: ['knip', '--no-config-hints'] },
]

/**
 * Options without a command are passed to `up`.
 * @param {string[]} args
 */
function isForUp([first = '--']) {
  return first.startsWith('-') && !['-h', '--help', '--version'].includes(first)
}

/**
 * The tasks. A command is an installed tool or a script in this repository (.ts or .js), with its arguments.
 * @type {Record<string, { summary: string, run: (args: string[]) => Promise<number> }>}
 */
const tasks = {
  start: {
    summary: 'run a node (`up`, with its options), or another skein command',
    run: (args) => pass(['bin/skein.js', ...(isForUp(args) ? ['up'] : []), ...args]),
  },
  test: { summary: 'run the core tests, or the test files whose path is given', run: test },
  'test:all': { summary: 'run every test file', run: testAll },
  'test:suite': {
    summary: 'run a long suite, or list them',
    run: (args) => passWithCache(['scripts/test/run-suite.ts', ...args]),
  },
  check: { summary: checks.map((step) => step.title).join(', '), run: check },
  bench: { summary: 'run a benchmark, or list them', run: (args) => pass(['bench/harness/run.ts', ...args]) },
  'example:board': {
    summary: 'run three agents that share a task board on three nodes, through a partition',
    run: () => pass(['examples/task-board/start.ts']),
  },
  'example:editor': {
    summary: 'run a collaborative editor on two nodes, with an agent',
    run: (args) => pass(['examples/editor/start.ts', ...args]),
  },
  docs: {
    summary: 'regenerate source files and reference tables; `site [DIR]` builds the web site instead',
    run: docs,
  },
  build: {
    summary: 'bundle the sources, and pack the published packages as dist/*.tgz; `wheels` adds those for Python',
    run: build,
  },
  release: {
    summary: 'with --dry-run: build and try the release artifacts; `rename NAME` names the packages for publication',
    run: release,
  },
  format: {
    summary: 'format every file in place',
    run: (args) => pass(['oxfmt', ...(args.length === 0 ? ['.'] : args)]),
  },
}

/** An expected failure, reported by its message alone. Any other error is a bug and keeps its stack trace. */
class UserError extends Error {}

async function main() {
  const [name = '', ...args] = process.argv.slice(2)
  const major = Number(process.versions.node.split('.')[0])
  if (major < oldestNode) {
    throw new UserError(`skein needs Node ${oldestNode} or newer to set itself up; this is ${process.version}.`)
  }
  if (name === 'prepack')
    throw new UserError('The checkout is not the package: `npm run build` writes the tarballs to dist.')
  const task = Object.hasOwn(tasks, name) ? tasks[name] : undefined
  if (task === undefined) {
    const list = Object.entries(tasks).map(([task, { summary }]) => `  ${task.padEnd(12)} ${summary}`)
    throw new UserError(`Unknown task ${JSON.stringify(name)}. Tasks:\n${list.join('\n')}`)
  }
  await install(name === 'start')
  return task.run(args)
}

// --- setting up -------------------------------------------------------------------------------------------------

/**
 * Installs node_modules unless it matches package-lock.json. `npm start` installs only the third that a node needs, and
 * any other task adds the rest.
 */
async function install(/** @type {boolean} */ isForStart) {
  const whole = lockHash()
  const part = `${whole} for npm start`
  const isEnough = (/** @type {string | undefined} */ found) => found === whole || (isForStart && found === part)
  if (isEnough(stamp())) return
  await withInstallLock(async () => {
    const found = stamp()
    if (isEnough(found)) return // another process was faster
    const isPart = isForStart && found === undefined
    const wanted = isPart ? part : whole
    const reason =
      found === undefined ? 'first run here' : found === part ? 'the rest' : 'package-lock.json has changed'
    process.stderr.write(`Installing the pinned tools and dependencies with npm: ${reason} ... `)
    const startedMs = Date.now()
    // A complete install for this platform is updated in seconds. The remains of an interrupted one are removed.
    const isUpdate = found !== undefined && spawnSync(pinnedNode(), ['--version']).status === 0
    const old = isUpdate ? [stampPath, at('node_modules', '.package-lock.json')] : [at('node_modules')]
    for (const path of old) rmSync(path, { recursive: true, force: true })
    const { code, output } = await (isPart
      ? installForStart()
      : npmInstall(isUpdate ? ['install', '--no-save', '--prefer-offline'] : ['ci']))
    if (code !== 0) {
      process.stderr.write(`failed\n\n${output.trim().split('\n').slice(0, npmLinesShown).join('\n')}\n\n`)
      throw new UserError(explainNpmFailure(code, output))
    }
    if (lockHash() !== whole) throw new UserError('package-lock.json changed during the install. Run it again.')
    writeFileSync(stampPath, wanted)
    process.stderr.write(`done in ${((Date.now() - startedMs) / 1000).toFixed(0)} s\n`)
  })
}

/** Installs the part of the lockfile that a node needs, in a separate directory. */
async function installForStart() {
  const { allowScripts, dependencies, devDependencies } = JSON.parse(readFileSync(at('package.json'), 'utf8'))
  const { optionalDependencies } = JSON.parse(readFileSync(at('scripts', 'node', 'package.json'), 'utf8'))
  const lock = JSON.parse(readFileSync(at('package-lock.json'), 'utf8'))
  const wanted = { ...dependencies, ...Object.fromEntries(forStart.map((name) => [name, devDependencies[name]])) }
  const start = { name: 'skein', dependencies: wanted, optionalDependencies }
  /** @type {Record<string, object>} */
  const packages = { '': start }
  const add = (/** @type {string} */ name, from = '') => {
    // Resolve as Node does: next to the dependent package first, then in its ancestors.
    const place = `${from}${from === '' ? '' : '/'}node_modules/${name}`
    const found = lock.packages[place]
    if (found === undefined)
      return from !== '' && add(name, from.slice(0, Math.max(0, from.lastIndexOf('/node_modules/'))))
    if (packages[place] !== undefined) return
    packages[place] = found
    for (const next of Object.keys({ ...found.dependencies, ...found.optionalDependencies })) add(next, place)
  }
  for (const name of Object.keys({ ...wanted, ...optionalDependencies })) add(name)
  const folder = mkdtempSync(at('.install-'))
  try {
    writeFileSync(join(folder, 'package.json'), JSON.stringify({ ...start, allowScripts }))
    writeFileSync(join(folder, 'package-lock.json'), JSON.stringify({ ...lock, packages }))
    copyFileSync(at('.npmrc'), join(folder, '.npmrc'))
    const ended = await npmInstall(['ci'], folder)
    if (ended.code !== 0) return ended
    renameSync(join(folder, 'node_modules'), at('node_modules'))
    linkWorkspaces(lock.packages)
    return ended
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

/** Links the `@skein` workspaces into node_modules, as a full install does. */
function linkWorkspaces(/** @type {Record<string, { resolved: string }>} */ packages) {
  mkdirSync(at('node_modules', '@skein'))
  for (const [path, { resolved }] of Object.entries(packages)) {
    if (path.startsWith('node_modules/@skein/')) symlinkSync(join('..', '..', resolved), at(path), 'junction')
  }
}

function lockHash() {
  try {
    const hash = createHash('sha256').update(readFileSync(at('package-lock.json')))
    return hash.update(`${process.platform}-${process.arch}`).digest('hex') // the packages hold native code
  } catch {
    throw new UserError('package-lock.json cannot be read: is this checkout complete?')
  }
}

function stamp() {
  return existsSync(stampPath) ? readFileSync(stampPath, 'utf8') : undefined
}

/** Serializes installs, because two concurrent ones would delete each other's files. */
async function withInstallLock(/** @type {() => Promise<void>} */ work) {
  const lock = join(tmpdir(), `skein-install-${createHash('sha256').update(root).digest('hex').slice(0, 16)}`)
  for (let waited = false; ; waited = true) {
    try {
      writeFileSync(lock, String(process.pid), { flag: 'wx' })
      break
    } catch (error) {
      if (error?.code !== 'EEXIST') throw error
      const ageMs = Date.now() - (statSync(lock, { throwIfNoEntry: false })?.mtimeMs ?? 0)
      if (ageMs > staleLockMs || !isRunning(lock)) rmSync(lock, { recursive: true, force: true })
      else {
        if (!waited) process.stderr.write(`Waiting for another install in this checkout (lock: ${lock})\n`)
        await sleep(lockPollMs)
      }
    }
  }
  try {
    await work()
  } finally {
    rmSync(lock, { recursive: true, force: true })
  }
}

/** Reports whether the process whose PID is in the lock file is running. Returns true if that is unknown. */
function isRunning(/** @type {string} */ lock) {
  try {
    return process.kill(Number(readFileSync(lock, 'utf8')), 0)
  } catch (error) {
    return error?.code !== 'ESRCH'
  }
}

/** Installs exactly what the lockfile specifies. `npm ci` rejects a lockfile that does not match package.json. */
function npmInstall(/** @type {string[]} */ how, cwd = root) {
  const node = outerNode()
  const script = process.env['npm_execpath']
  const [command, ...first] = node !== undefined && script?.endsWith('npm-cli.js') ? [node, script] : ['npm']
  const args = [...how, '--include=dev', '--include=optional', '--engine-strict=false']
  return run(command, [...first, ...args, '--no-audit', '--no-fund', '--loglevel=error'], {
    capture: true,
    cwd,
    shell: process.platform === 'win32' && first.length === 0, // npm is a .cmd file there
  })
}

/**
 * Returns a Node that survives the install. npm puts the pinned one first in the PATH, and it is about to be replaced.
 */
function outerNode() {
  const candidates = [process.execPath, process.env['npm_node_execpath']]
  return candidates.find((path) => path !== undefined && !path.startsWith(at('node_modules')) && existsSync(path))
}

function explainNpmFailure(/** @type {number} */ code, /** @type {string} */ output) {
  if (code === notFound) return 'npm was not found. It comes with Node: put it on the PATH and try again.'
  if (code > 128) return 'The install was interrupted. Run the same command again.'
  if (/ENOTFOUND|ECONNREFUSED|ECONNRESET|ETIMEDOUT|EAI_AGAIN|ENETUNREACH|network/i.test(output)) {
    return 'npm could not reach its registry. Check the network (or `npm config get registry` and `proxy`) and try again; only the first run needs it.'
  }
  if (/E40[134]|ETARGET/.test(output)) {
    return 'The npm registry rejected the request or is missing a package (see above). Check `npm config get registry`.'
  }
  if (/ENOSPC/.test(output)) return 'The disk is full: the install needs about 600 MB.'
  if (/EACCES|EPERM/.test(output)) return 'No permission to write node_modules. Check the owner of this directory.'
  return `npm exited with status ${code}; its output is above.`
}

/**
 * Returns the Node under which all tasks run: the one in `scripts/node/package.json` for this platform. If there is
 * none, the current Node is used.
 */
function pinnedNode() {
  const binary = process.platform === 'win32' ? 'node.exe' : 'node'
  const platform = process.platform === 'win32' ? 'win' : process.platform
  const packaged = `node-${platform}-${process.arch}`
  const places = ['node', packaged].map((name) => at('node_modules', name, 'bin', binary))
  return places.find((path) => existsSync(path)) ?? process.execPath
}

// --- running ----------------------------------------------------------------------------------------------------

/** Runs a command with inherited standard streams. */
async function pass(/** @type {string[]} */ command) {
  const { code } = await run(...underPinnedNode(command), { capture: false })
  return code
}

/**
 * Runs a command of the test tooling. All its processes share a compile cache, which halves their start-up time.
 */
function passWithCache(/** @type {string[]} */ command) {
  process.env['NODE_COMPILE_CACHE'] ??= at('node_modules', '.cache', 'compile')
  return pass(command)
}

/** Runs the core tier, or, if a path is given, the matching files of any tier. */
function test(/** @type {string[]} */ args) {
  const hasPath = args.some((arg, index) => !arg.startsWith('-') && !optionsWithValue.includes(args[index - 1]))
  return passWithCache(['vitest', 'run', ...(hasPath ? [] : ['--project=core*', '--tags-filter=!nightly']), ...args])
}

/** Without arguments, a test that cannot run on this machine keeps the run from passing. */
function testAll(/** @type {string[]} */ args) {
  if (args.length === 0) process.env['SKEIN_TEST_COUNTS'] ??= devNull
  return passWithCache(['vitest', 'run', ...args])
}

async function docs(/** @type {string[]} */ [target, ...args]) {
  if (target === 'site') return pass(['docs/site/build.ts', ...args])
  if (target !== undefined) throw new UserError(`unknown argument ${target}; usage: npm run docs [-- site [DIR]]`)
  const code = await pass(['scripts/generate/run.ts'])
  if (code !== 0) return code
  process.env['UPDATE_DOCS'] = '1'
  return pass(['vitest', 'run', 'test/repo/docs.test.ts', '-t', 'generated tables'])
}

async function release(/** @type {string[]} */ args) {
  if (args[0] !== 'rename') return pass(['scripts/release/run.ts', ...args])
  const code = await pass(['scripts/release/rename.ts', ...args.slice(1)])
  if (code !== 0) return code
  // The workspaces are linked under their names, and the new names change the lengths of lines.
  await install(false)
  return pass(['oxfmt', '.'])
}

/** Runs the checks two at a time, even after one has failed, so that a single run shows all problems. */
async function check(/** @type {string[]} */ only) {
  const unknown = only.filter((title) => !checks.some((step) => step.title === title))
  if (unknown.length > 0) {
    throw new UserError(`Unknown check ${unknown.join(', ')}. Checks: ${checks.map((step) => step.title).join(', ')}.`)
  }
  const steps = checks.filter((step) => (only.length === 0 ? step.install === undefined : only.includes(step.title)))
  const queue = [...steps]
  let failed = 0
  let interruptedCode = 0
  const work = async () => {
    for (let step = queue.shift(); step !== undefined && interruptedCode === 0; step = queue.shift()) {
      const code = await runCheck(step)
      if (code > 128) interruptedCode = code
      if (code !== 0) failed += 1
    }
  }
  await Promise.all([work(), work()])
  if (interruptedCode !== 0) return interruptedCode
  process.stdout.write(failed === 0 ? 'check: ok\n' : `check: ${failed} of ${steps.length} failed\n`)
  return failed === 0 ? 0 : 1
}

/** Runs one check, prints its result, and returns its exit code. */
async function runCheck(/** @type {(typeof checks)[number]} */ { title, command, install }) {
  const startedMs = Date.now()
  const installed = install === undefined ? { code: 0, output: '' } : await npmInstall(['ci'], at(install))
  const { code, output } = installed.code === 0 ? await run(...underPinnedNode(command), { capture: true }) : installed
  const seconds = `${((Date.now() - startedMs) / 1000).toFixed(1)} s`
  const result = code === 0 ? `ok      ${seconds}\n` : `FAILED  ${seconds}\n\n${output.trim()}\n\n`
  process.stdout.write(title.padEnd(14) + result)
  return code
}

/** Empties dist first, so that a renamed file does not remain in the package. */
async function build(/** @type {string[]} */ [target]) {
  if (target !== undefined && target !== 'wheels')
    throw new UserError(`unknown argument ${target}; usage: npm run build [-- wheels]`)
  rmSync(at('dist'), { recursive: true, force: true })
  // `npm run check` checks the types. Here the compiler only writes the declarations, in a third of the time.
  const steps = [['tsc', '-p', 'tsconfig.build.json', '--noCheck'], ['scripts/build/packages.mjs']]
  if (target === 'wheels') steps.push(['scripts/release/wheels.ts'])
  for (const step of steps) {
    const code = await pass(step)
    if (code !== 0) return code
  }
  return 0
}

/** Returns the Node binary and arguments that run a tool or a script in this repository. */
function underPinnedNode(/** @type {string[]} */ [name, ...args]) {
  const file = /\.m?[jt]s$/.test(name) ? at(name) : toolPath(name)
  if (!existsSync(file)) throw new UserError(`${name} does not exist yet.`)
  return /** @type {const} */ ([pinnedNode(), [file, ...args]])
}

/** Returns the executable that a tool's package declares under its own name. */
function toolPath(/** @type {string} */ tool) {
  const home = at('node_modules', tool === 'tsc' ? 'typescript' : tool)
  const { bin } = JSON.parse(readFileSync(join(home, 'package.json'), 'utf8'))
  return join(home, typeof bin === 'string' ? bin : bin[tool])
}

/** The exit code that a shell returns for a command that could not be started. */
const notFound = 127

/**
 * Runs a command to completion. Its output is either captured and returned, or inherited.
 *
 * Signals are forwarded, so the child decides how to exit. The exception is Ctrl-C, which a terminal sends to the whole
 * foreground group: if it were forwarded, the child would receive it twice and exit immediately.
 * @returns {Promise<{ code: number, output: string }>}
 */
function run(
  /** @type {string} */ command,
  /** @type {readonly string[]} */ args,
  { capture, shell = false, cwd = root },
) {
  return new Promise((resolve) => {
    const path = `${dirname(process.execPath)}${delimiter}${process.env['PATH'] ?? ''}`
    const env = { ...process.env, PATH: command === process.execPath ? path : `${dirname(command)}${delimiter}${path}` }
    const stdio = capture ? ['ignore', 'pipe', 'pipe'] : 'inherit'
    const child = spawn(command, args, { cwd, env, stdio, shell })
    let output = ''
    child.stdout?.setEncoding('utf8').on('data', (text) => (output += text))
    child.stderr?.setEncoding('utf8').on('data', (text) => (output += text))
    const onTerminal = process.stdin.isTTY === true
    let told = false
    const forward = (/** @type {NodeJS.Signals} */ signal) => {
      told = true
      if (!(signal === 'SIGINT' && onTerminal)) child.kill(signal)
    }
    const signals = /** @type {const} */ (['SIGINT', 'SIGTERM', 'SIGHUP'])
    for (const signal of signals) process.on(signal, forward)
    // npm sends SIGTERM to the intermediate shell, which exits without forwarding it. A change of parent reveals that.
    const parent = process.ppid
    const orphaned = () => {
      // Signal only once, because a second signal would make the child exit immediately.
      if (process.ppid !== parent && !told) forward('SIGTERM')
    }
    const watch = process.env['npm_lifecycle_event'] === undefined ? undefined : setInterval(orphaned, parentPollMs)
    const end = (/** @type {number} */ code) => {
      clearInterval(watch)
      for (const signal of signals) process.off(signal, forward)
      resolve({ code, output })
    }
    child.on('error', (error) => {
      output += error.message
      end(notFound)
    })
    child.on('close', (code, signal) => end(code ?? 128 + (constants.signals[signal ?? 'SIGKILL'] ?? 9)))
  })
}

try {
  process.exitCode = await main()
} catch (error) {
  if (!(error instanceof UserError)) throw error
  process.stderr.write(`${error.message}\n`)
  process.exitCode = 1
}
