/**
 * Runs every block of the README, and of two examples, as a new user would: in a fresh clone, with an
 * empty home directory.
 */
import { execSync, spawnSync } from 'node:child_process'
import { mkdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { delimiter, dirname, join, sep } from 'node:path'
import { beforeAll, afterAll, expect, test } from 'vitest'
import { installingFromClone, linesOf, playSession } from './docs-session.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { isFullSize } from '../support/random-runs.ts'
import { dockerEngine } from '../support/adapters/real-services.test-kit.ts'
import { Terminals } from '../support/terminals.test-kit.ts'

const checkout = join(import.meta.dirname, '../..')
const read = (path: string): Promise<string> => readFile(join(checkout, path), 'utf8')
const page = await read('README.md')
const agentCloud = await read('examples/agent-cloud/README.md')
const refund = await read('examples/tasks/README.md')

const folder = await temporaryDir()
const clone = join(folder.dir, 'skein')
const home = join(folder.dir, 'home')

/**
 * Returns an environment without the variables of this installation and of npm, except for the host's certificates. It
 * uses free ports, because the default ones may be in use.
 */
function environment(more: Readonly<Record<string, string>> = {}): NodeJS.ProcessEnv {
  const own = Object.entries(process.env).filter(
    ([name]) => !/^(?:SKEIN_|npm_|INIT_CWD|NODE(?!_EXTRA_CA_CERTS)|VITEST)/.test(name),
  )
  const path = (process.env['PATH'] ?? '').split(delimiter).filter((item) => !item.includes('node_modules'))
  const ports = { SKEIN_LISTEN: '127.0.0.1:0', SKEIN_HTTP: '127.0.0.1:0' }
  // Share the npm cache, which makes the test faster.
  const cache = { npm_config_cache: execSync('npm config get cache', { encoding: 'utf8' }).trim() }
  return {
    ...Object.fromEntries(own),
    PATH: [join(home, '.local', 'bin'), ...path].join(delimiter),
    // The default prefix may belong to root, so a command that is installed there must not be found.
    npm_config_prefix: join(home, 'npm'),
    HOME: home,
    NO_COLOR: '1',
    ...cache,
    ...ports,
    ...more,
  }
}

type Block = readonly [kind: string, text: string]

const blocksOf = (section: string): readonly Block[] =>
  Array.from(section.matchAll(/^```(\w+)\n([\s\S]*?)^```$/gm), ([, kind = '', text = '']) => [kind, text])

/** Returns the output that a program announces in its last comment. */
const promisedBy = (program = ''): string => (program.split('// prints:\n')[1] ?? '').replaceAll(/^\/\/ /gm, '')

const startsNode = (command: string): boolean => /^(?:npm start|skein(?:-agents)? up\b)/.test(command)

/** Returns the output of all terminals. */
async function play(blocks: readonly Block[], env: NodeJS.ProcessEnv): Promise<string> {
  await using terminals = new Terminals(clone, env)
  const shown: string[] = []
  let place = ''
  const typed = async (command: string): Promise<string> => {
    if (command.startsWith('cd ')) {
      place = `${command}\n`
      return ''
    }
    if (!startsNode(command)) return terminals.run(place + command)
    const ready = await terminals.up(place + command)
    env['SKEIN_NODE'] ??= /http:\S+/.exec(ready)?.[0] ?? ''
    return ready
  }
  for (const [kind, text] of blocks) {
    if (kind === 'ts') expect(await readFile(join(clone, 'examples/tasks/refund.ts'), 'utf8')).toBe(text)
    if (kind === 'sh' || kind === 'bash') {
      for (const line of installingFromClone(text).trim().split('\n')) {
        const command = line.replace(/ +# .*/, '')
        // The full suite would take minutes, and would include this test.
        const isTests = command === 'npm test'
        // CI itself starts with this command in a fresh clone.
        if (isTests && !isFullSize) continue
        const printed = await typed(isTests ? `${command} -- src/base/encoding/bytes.test.ts` : command)
        if (isTests) expect(printed).toMatch(/Tests .*passed/)
        shown.push(printed)
      }
    }
    if (kind !== 'console') continue
    for (const [, command = '', output = ''] of text.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)) {
      const printed = linesOf(await typed(`${command} 2>&1`))
      shown.push(...printed)
      expect([command, ...printed]).toEqual([command, ...linesOf(output)])
    }
  }
  return shown.join('\n')
}

beforeAll(async () => {
  await mkdir(clone)
  await mkdir(home)
  const files = ['git', 'ls-files', '--cached', '--others', '--exclude-standard', '-z'].join(' ')
  // GNU tar takes a backslash for an escape.
  const target = clone.replaceAll(sep, '/')
  const { status, stderr } = spawnSync('sh', ['-c', `${files} | tar -c --null -T - | tar -x -C '${target}'`], {
    cwd: checkout,
  })
  if (status !== 0) throw new Error(String(stderr))
})

afterAll(() => folder[Symbol.asyncDispose]())

/** Stops the agent, which outlives its controller. */
async function stopAgent(): Promise<void> {
  const pid = await readFile(join(home, '.skein/agents/ada.pid'), 'utf8').catch(() => '')
  if (pid !== '') process.kill(Number(pid), 'SIGKILL')
}

test(
  'the set-up commands, the programs and the demo of the README work in a fresh clone',
  { timeout: 900_000 },
  async ({ skip }) => {
    skip(process.platform === 'win32', 'npm on Windows does not install commands in ~/.local/bin')
    const blocks = blocksOf(page)
    const setUp = blocks.filter(([kind, text]) => kind === 'sh' && /^npm (?:start|install --global)/.test(text))
    expect(setUp).toHaveLength(2)
    await play(setUp, environment())
    expect(await read('docs/guide/start.md')).toContain(setUp[1]?.[1])

    const programs = blocks.filter(([kind]) => kind === 'ts').map(([, text]) => text)
    await using terminals = new Terminals(clone, environment())
    const [, command = 'false'] = /^Run it in the clone with `(.*)`/m.exec(page) ?? []
    expect(await terminals.run(`${command} && echo succeeded`)).toContain(`${promisedBy(programs[0])}succeeded`)
    expect(await terminals.run('skein demo --fast && echo succeeded')).toMatch(
      /^2\. One winner[^]*^5\. Conflict[^]*^succeeded$/m,
    )
  },
)

test.each([
  ['README.md', 1],
  ['docs/guide/cluster-tests.md', 1],
])('the programs of %s run in a project that `npm init -y` has made', async (path, count) => {
  await using project = await temporaryDir()
  const env = environment()
  env['PATH'] = [dirname(process.execPath), env['PATH']].join(delimiter)
  await using terminals = new Terminals(project.dir, env)
  // Versions of npm before 11 write no type, with which Node accepts both kinds of module.
  await terminals.run('npm init -y && npm pkg set type=commonjs')
  // A link replaces the tarball, which takes a minute to build. The package test installs that.
  const link = project.path('node_modules/skein')
  await mkdir(dirname(link), { recursive: true })
  await symlink(checkout, link, 'junction')

  const text = (await read(path)).replace(/^## One winner[^]*?^## 1\./m, '')
  const programs = blocksOf(text).filter(([kind]) => kind === 'ts')
  const instructions = [...text.matchAll(/save this as `(\S+)`, and run `(.*?)`/gi)]
  expect(instructions).toHaveLength(count)
  for (const [at, [, file = '', command = '']] of instructions.entries()) {
    const [, program = ''] = programs[at] ?? []
    await writeFile(project.path(file), program)
    const printed = await terminals.run(`${command} && echo succeeded`)
    expect(printed).toContain(`${promisedBy(program)}succeeded`)
    if (file.includes('.test.')) expect(printed).toMatch(/ pass 1$/m)
  }
})

test('the terminal sessions of the README print what it shows', async () => {
  await using place = await temporaryDir()
  const steps = await playSession(page, place.dir, () => Promise.reject(new Error('no session runs a program')))
  expect(steps.length).toBeGreaterThan(3)
  expect(steps.map(({ command, printed }) => [command, ...printed])).toEqual(
    steps.map(({ command, shown }) => [command, ...shown]),
  )
})

test("the README's first program is the example that the gate runs", async () => {
  expect(blocksOf(page).find(([kind]) => kind === 'ts')?.[1]).toBe(await read('examples/data/two-replicas.ts'))
})

test('the README installs the package as the guide does, whose commands the package test runs', async () => {
  const [command = 'no command'] = /^npm install \S+$/m.exec(page) ?? []
  expect(await read('docs/guide/embedding.md')).toContain(`\n${command}\n`)
  expect(await read('docs/guide/start.md')).toContain(`\n${command}\n`)
})

test(
  'the examples of managed agents and of a refund work in the same clone',
  { tags: 'nightly', timeout: 900_000 },
  async () => {
    try {
      await play(blocksOf(agentCloud), environment({ SKEIN_LISTEN: 'none' }))
      await play(blocksOf(refund), environment())
    } finally {
      await stopAgent()
    }
  },
)

test('the global install works as the first command in a clone', { tags: 'nightly', timeout: 900_000 }, async () => {
  await rm(join(clone, 'node_modules'), { recursive: true, force: true })
  const install = blocksOf(page).filter(([kind, text]) => kind === 'sh' && text.startsWith('npm install --global'))
  const shown = await play([...install, ['sh', 'skein --version 2>&1']], environment())
  expect(shown).toMatch(/^Installing the dependencies[^]*^skein \S+ on Node/m)
})

/** Imports this Node binary and its libraries under the name of the image that the example pulls from a registry. */
function importNodeImage(env: NodeJS.ProcessEnv): void {
  const libraries = `$(ldd '${process.execPath}' | grep -o '/[^ ]*')`
  const packed = `tar -ch --transform 's#.*/bin/node$#usr/local/bin/node#' '${process.execPath}' ${libraries} 2>/dev/null`
  const { status, stderr } = spawnSync('sh', ['-c', `${packed} | docker import - node:26-alpine`], { env })
  if (status !== 0) throw new Error(String(stderr))
}

test('the agent runs in Docker, too', { tags: 'nightly' }, async ({ skip }) => {
  await using place = await temporaryDir()
  const engine = await dockerEngine(place.dir)
  if (typeof engine === 'string') return skip(engine)
  try {
    const env = environment({ DOCKER_HOST: `unix://${engine.call[0]}`, DOCKER_BUILDKIT: '0', SKEIN_LISTEN: 'none' })
    importNodeImage(env)
    const guide = await readFile(join(checkout, 'docs/agents/manifests.md'), 'utf8')
    const inDocker = blocksOf(guide).filter(([kind, text]) => kind === 'bash' && text.startsWith('docker build'))
    const commands = Array.from(agentCloud.matchAll(/^\$ (.*\n)/gm), ([, command = '']) => command)
    const shown = await play([['sh', 'cd examples/agent-cloud'], ...inDocker, ['sh', commands.join('')]], env)
    expect(shown).toContain('ada has read "Are you there?"')
  } finally {
    await engine[Symbol.asyncDispose]()
  }
})
