/** What the npm scripts and the commands in `bin` do before their work. readme.test.ts runs them with a real install. */
import { spawn, spawnSync, type SpawnSyncReturns } from 'node:child_process'
import { cp, mkdir, readFile, writeFile } from 'node:fs/promises'
import { delimiter, join, resolve } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { tierOf } from '../../scripts/test/tiers.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { read, root } from './files.ts'

const manifest = JSON.parse(read('package.json')) as {
  readonly scripts: Readonly<Record<string, string>>
  readonly engines: { readonly node: string }
  readonly devEngines: { readonly runtime: { readonly version: string } }
}
const userEnvironment = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^(?:SKEIN_|npm_|INIT_CWD|VITEST)/.test(name)),
)

test('every script that needs the dependencies installs them first', () => {
  const others = Object.entries(manifest.scripts).filter(
    ([, command]) => !/^(?:node scripts\/install\.mjs && |npm run )/.test(command),
  )
  // `start` installs through bin/launch.js.
  expect(others.map(([name]) => name)).toEqual(['start', 'clean', 'prepack'])
})

describe.skipIf(process.platform === 'win32')('the install', () => {
  const locked = {
    'packages/cli': {},
    'node_modules/@skein/cli': { link: true },
    'node_modules/ws': { version: '2.0.0' },
    'node_modules/addon-of-another-platform': { version: '1.0.0', optional: true },
  }
  const complete = { 'node_modules/@skein/cli': { link: true }, 'node_modules/ws': { version: '2.0.0' } }

  /** Runs a script in a clone that has these packages, with an npm that prints its arguments. */
  async function install(
    installed: object | undefined,
    { npmExitCode = 0, script = 'scripts/install.mjs' } = {},
  ): Promise<SpawnSyncReturns<string>> {
    await using clone = await temporaryDir()
    for (const path of ['package.json', 'bin', 'scripts/install.mjs', 'packages/cli/main.ts']) {
      await cp(join(root, path), clone.path(path), { recursive: true })
    }
    await writeFile(clone.path('package-lock.json'), JSON.stringify({ packages: locked }))
    if (installed !== undefined) {
      await mkdir(clone.path('node_modules'))
      await writeFile(clone.path('node_modules/.package-lock.json'), JSON.stringify({ packages: installed }))
    }
    await writeFile(clone.path('npm'), `#!/bin/sh\necho "ran npm $*"\nexit ${npmExitCode}\n`, { mode: 0o755 })
    const env = { ...userEnvironment, PATH: [clone.dir, process.env['PATH']].join(delimiter) }
    return spawnSync(process.execPath, [clone.path(script)], { env, encoding: 'utf8' })
  }

  test.each([
    ['a fresh clone, or an interrupted install', undefined, 'ci'],
    ['another version of a package', { ...complete, 'node_modules/ws': { version: '1.0.0' } }, 'install'],
    ['a missing package', { 'node_modules/@skein/cli': { link: true } }, 'install'],
    ['a missing workspace', { 'node_modules/ws': { version: '2.0.0' } }, 'install'],
  ])('runs for %s, and says so on standard error', async (_, installed, subcommand) => {
    const { status, stdout, stderr } = await install(installed)
    expect({ status, stdout }).toEqual({ status: 0, stdout: '' })
    expect(stderr).toMatch(new RegExp(`^Installing the dependencies .*\nran npm ${subcommand} .*--include=dev`))
  })

  test('does nothing if the packages are those of the lockfile', async () => {
    expect(await install(complete)).toMatchObject({ status: 0, stdout: '', stderr: '' })
  })

  test.each(['scripts/install.mjs', 'bin/skein.js'])('%s stops if npm fails', async (script) => {
    const { status, stderr } = await install(undefined, { npmExitCode: 1, script })
    expect(status).toBe(1)
    expect(stderr).toContain('The dependencies are not installed.')
  })
})

describe('an older Node', () => {
  test('`devEngines` names the version of `engines`', () => {
    expect(manifest.devEngines.runtime.version).toBe(manifest.engines.node)
  })

  test.each(['npm start', 'npm test', 'npm run build', 'node bin/skein.js'])(
    'gets one sentence from `%s`',
    (command) => {
      const pretend = `for (const [owner, key, value] of [[process, 'version', 'v24.11.0'], [process.versions, 'node', '24.11.0']])
      Object.defineProperty(owner, key, { value })`
      const preload = `--import=data:text/javascript,${encodeURIComponent(pretend)}`
      const env = { ...userEnvironment, NODE_OPTIONS: preload, npm_config_update_notifier: 'false' }
      const { status, stderr } = spawnSync(command, { cwd: root, env, shell: true, encoding: 'utf8', timeout: 60_000 })
      const needed = manifest.engines.node.replace('>=', '')
      expect(stderr).toBe(`Skein requires Node ${needed} or newer; this is Node 24.11.0.\n`)
      expect(status).toBe(2)
    },
  )
})

describe.skipIf(process.platform === 'win32')('`npm start`', () => {
  test.each([
    ['SIGTERM to npm alone', (pid: number) => process.kill(pid, 'SIGTERM')],
    ['Ctrl-C, which signals the whole process group', (pid: number) => process.kill(-pid, 'SIGINT')],
  ])('shuts the node down after %s', { tags: 'nightly' }, async (_, signal) => {
    await using home = await temporaryDir()
    const options = ['--dir', home.path('data'), '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0']
    const env = { ...userEnvironment, HOME: home.dir, npm_config_update_notifier: 'false' }
    const npm = spawn('npm', ['start', '--', ...options], { cwd: root, env, detached: true })
    const { pid } = npm
    if (pid === undefined) throw new Error('npm did not start')
    // The streams close only when the node, which shares them, has exited too.
    let isClosed = false
    npm.on('close', () => (isClosed = true))
    onTestFinished(() => {
      if (!isClosed) process.kill(-pid, 'SIGKILL')
    })
    let output = ''
    for (const stream of [npm.stdout, npm.stderr]) stream.on('data', (part) => (output += String(part)))

    await expect.poll(() => output, { timeout: 120_000 }).toContain('Ctrl-C stops it')
    signal(pid)
    await expect.poll(() => isClosed).toBe(true)
    expect(output).toContain('stopped: all writes are on disk')
  })
})

test('`npm test -- PATH` reaches the files of every tier', { tags: 'nightly' }, async () => {
  const paths = [
    'src/crdt/version-vector.test.ts',
    'src/base/encoding/bytes.test.ts',
    'src/node/api/long-history.nightly.test.ts',
  ]
  expect(paths.map((path) => tierOf(path))).toEqual(['core', 'integration', 'nightly'])
  await using folder = await temporaryDir()
  const report = folder.path('report.json')
  // The files are loaded, but none of their tests has this name.
  const options = ['-t', 'no-such-test', '--reporter', 'json', `--outputFile=${report}`]
  spawnSync(process.execPath, ['scripts/test/run-tests.ts', ...options, ...paths], { cwd: root, env: userEnvironment })
  const { testResults } = JSON.parse(await readFile(report, 'utf8')) as {
    readonly testResults: readonly { readonly name: string }[]
  }
  expect(testResults.map(({ name }) => resolve(name)).sort()).toEqual(paths.map((path) => join(root, path)).sort())
})
