/** Tests the packages as users receive them: built, packed, and installed in empty directories. */
import { spawn } from 'node:child_process'
import { globSync } from 'node:fs'
import { cp, mkdir, mkdtemp, readFile, readdir, realpath, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { rolldown } from 'rolldown'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { emptyProject, install, manifest, pack, printed, root } from '../../scripts/release/npm.ts'
import { newJoinToken, openNode } from '../../src/index.ts'
import { npmPackages } from '../conformance/upstream/installed.ts'
import { serveNode } from '../support/service/http/server.test-kit.ts'
import { Terminals } from '../support/terminals.test-kit.ts'
import { installingFromClone } from './docs-session.ts'

const { version, engines } = manifest
const home = await realpath(await mkdtemp(join(tmpdir(), 'skein-package-')))
/** Set by `npm run release`, which has already packed them. */
const packed = process.env['SKEIN_PACKED'] ?? home
/** A project with the package `skein`. */
const project = join(home, 'project')
/** A project with only the package `skein-client`. */
const clientOnly = join(home, 'client')

const node = (cwd: string, script: string): Promise<string> =>
  printed(cwd, process.execPath, '--input-type=module', '-e', script)

const tsc = (cwd: string, ...args: string[]): Promise<string> =>
  printed(cwd, process.execPath, join(root, 'node_modules', 'typescript', 'bin', 'tsc'), ...args)

/** Options that type-check a program together with the declarations of everything that it imports. */
const strictly = ['--strict', '--declaration', '--skipLibCheck', 'false', '--module', 'nodenext', '--target', 'es2022']

async function megabytes(folder: string): Promise<number> {
  const files = await readdir(folder, { recursive: true, withFileTypes: true })
  const sizes = files.map(async (file) => (file.isFile() ? (await stat(join(file.parentPath, file.name))).size : 0))
  return (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0) / 2 ** 20
}

beforeAll(async () => {
  if (packed === home) await pack(home)
  await emptyProject(project)
  await emptyProject(clientOnly)
  await install(clientOnly, 'skein-client', packed)
  await install(project, manifest.name, packed)
}, 600_000)

afterAll(() => rm(home, { recursive: true, force: true }))

test('a fresh install stays small', async () => {
  expect(await megabytes(join(project, 'node_modules'))).toBeLessThan(36)
  expect(await megabytes(join(clientOnly, 'node_modules'))).toBeLessThan(3)
  const installed = globSync(['[!@.]*', '@*/*'], { cwd: join(clientOnly, 'node_modules') })
  expect(new Set(installed)).toEqual(new Set(['skein-client', 'ws']))
})

test.each([
  [manifest.name, project],
  ['skein-client', clientOnly],
])('a package contains its README and its licence: %s', async (name, folder) => {
  const files = await readdir(join(folder, 'node_modules', name))
  expect(files).toEqual(expect.arrayContaining(['LICENSE', 'README.md', 'dist', 'package.json']))
})

test('the licence of every bundled package is included', async () => {
  const text = await readFile(join(project, 'node_modules/skein/dist/included/LICENSES'), 'utf8')
  const documents = ['@automerge/automerge']
  const mcp = ['@modelcontextprotocol/core', '@modelcontextprotocol/server', 'zod']
  const metrics = ['@prometheus-io/client', 'tdigest', 'bintrees']
  const console = ['preact', 'htm', '@preact/signals', '@preact/signals-core']
  const names = Array.from(text.matchAll(/^(\S+) \d+\.\d+\.\S+\n\n/gm), ([, name]) => name)
  expect(new Set(names)).toEqual(new Set([...documents, ...mcp, ...metrics, ...console, 'msgpackr', 'jsonc-parser']))
})

test('the command line runs', async () => {
  const bin = join(project, 'node_modules/skein/bin/skein.js')
  expect(await printed(project, process.execPath, bin, '--help')).toContain('help all')
  expect(await printed(project, process.execPath, bin, '--version')).toContain(`skein ${version}`)
})

test('the example of managed agents runs, with its controller', async () => {
  const cwd = join(project, 'node_modules/skein/examples/agent-cloud')
  const dir = await mkdtemp(join(home, 'agents-'))
  const bin = (name: string): string => join(project, 'node_modules', '.bin', name)
  const run = (name: string, ...words: string[]): Promise<string> =>
    printed(cwd, process.execPath, bin(name), ...words, '--node', `unix:${dir}/node.sock`)
  const up = spawn(process.execPath, [bin('skein-agents'), 'up', '--dir', dir, '--http', 'none'], { cwd })
  try {
    await new Promise((resolve) => up.stdout.once('data', resolve))
    expect(await run('skein-agents', 'apply', 'agents', 'plans', '--now')).toContain('2 added')
    expect(await run('skein', 'tasks', 'add', 'cloud', 'ada/1', 'Hello', '--wait', '2m')).toBe('ada has read "Hello"\n')
  } finally {
    up.kill()
    await new Promise((resolve) => up.once('close', resolve))
    // Agents outlive their node.
    const pid = Number(await readFile(join(dir, 'agents', 'ada.pid'), 'utf8').catch(() => ''))
    if (pid > 0) process.kill(pid, 'SIGKILL')
  }
})

test('the demo runs, with its worker', async () => {
  const shown = await printed(project, process.execPath, 'node_modules/skein/bin/skein.js', 'demo', 'tasks', '--fast')
  expect(shown).toContain('Order 9 was refunded once')
  expect(shown).not.toContain('UNEXPECTED')
})

test('`skein bench --local` measures a fleet of its own, and writes its report', async () => {
  const bin = join(project, 'node_modules/skein/bin/skein.js')
  const flags = '--local 2 --rate 20 --duration 1s --partition 1s --timeout 1m --html lag.html'.split(' ')
  expect(await printed(project, process.execPath, bin, 'bench', ...flags)).toMatch(
    /Converged .*s after a 1\|1 partition/,
  )
  expect(await readFile(join(project, 'lag.html'), 'utf8')).toContain('<svg')
})

test('a node writes and reads, also after a restart', async () => {
  const script = `
    import { openNode } from 'skein'
    for (const title of ['a', 'b']) {
      const node = await openNode({ dir: './data' })
      const task = node.space('tasks').record('t-1')
      await task.set({ [title]: 1 }).durable
      if (title === 'b') console.log(JSON.stringify(task.get().value))
      await node.close()
    }`
  expect(await node(project, script)).toBe('{"a":1,"b":1}\n')
})

test('the MCP server responds', async () => {
  const params = { protocolVersion: '2025-06-18', capabilities: {}, clientInfo: { name: 'a', version: '1' } }
  const message = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'initialize', params })
  const bin = join(project, 'node_modules/skein/bin/skein.js')
  const script = `
    import { spawnSync } from 'node:child_process'
    const env = { ...process.env, HOME: ${JSON.stringify(home)} }
    console.log(String(spawnSync(process.execPath, ['${bin}', 'mcp'], { env, input: '${message}\\n' }).stdout))`
  expect(await node(project, script)).toContain('"serverInfo":{"name":"skein"')
})

describe('Automerge', () => {
  const script = `
    import { openNode } from 'skein'
    const Automerge = await import('@automerge/automerge').catch(() => undefined)
    await using node = await openNode({ memory: true })
    const plan = node.space('docs').doc('plan')
    plan.set(['name'], 'Launch')
    const edited = Automerge?.change(plan.asDoc(), (draft) => void (draft.name = 'Ship'))
    if (edited) plan.change(Automerge.getLastLocalChange(edited))
    console.log(plan.get().value.name)`

  test('documents work without a separate installation', async () => {
    expect(await node(project, script)).toBe('Launch\n')
  })

  test('a node shares the copy that the application installs', async () => {
    const name = join('node_modules', '@automerge', 'automerge')
    await cp(join(root, name), join(project, name), { recursive: true })
    expect(await node(project, script)).toBe('Ship\n')
  })
})

test.each([
  ['skein/client', project],
  ['skein-client', clientOnly],
])('%s connects to the node of the command line', async (entry, folder) => {
  const bin = join(project, 'node_modules/skein/bin/skein.js')
  const dir = await mkdtemp(join(home, 'up-'))
  const up = spawn(process.execPath, [bin, 'up', '--dir', dir, '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0'])
  try {
    await new Promise((resolve) => up.stdout.once('data', resolve))
    const script = `
      import { connect } from '${entry}'
      const client = await connect({ node: 'unix:${dir}/node.sock' })
      await client.space('tasks').record('t-1').set({ title: 'a' }).durable
      console.log((await client.space('tasks').record('t-1').get()).value.title)
      await client.close()`
    expect(await node(folder, script)).toBe('a\n')
  } finally {
    up.kill()
    await new Promise((resolve) => up.once('close', resolve))
  }
})

// A declaration names the types that it uses, so each of them must be exported.
test('a library can return results of a node without naming their types', async () => {
  await writeFile(
    join(project, 'library.ts'),
    `
import { defineSpace } from 'skein'
import type { ConflictSide, Conflict, EntryChanged, HistoryItem, MemberComparison, PeerStatus, SkeinNode } from 'skein'
import type { SkeinClient } from 'skein/client'
import * as testing from 'skein/testing'
import { z } from 'zod'

export const orders = defineSpace({ schema: z.object({ status: z.enum(['open', 'paid']) }) })
export const order = (node: SkeinNode) => node.space('orders', orders).record('o-1').get()
export const task = (node: SkeinNode) => node.space('orders', orders).tasks.next(['review'])
export const tokens = (node: SkeinNode) => node.space('fleet').budget('tokens').get()
export const scrub = (node: SkeinNode) => node.scrub()
export const damages = async (node: SkeinNode) => (await node.scrub()).corruptions
export const opening = (node: SkeinNode) => node.status().opening
export const scrubbed = (node: SkeinNode) => node.status().lastScrub
export const state = (peer: PeerStatus) => peer.state
export const found = (member: MemberComparison) => member.result
export const change = (event: EntryChanged) => event.dot
export const replaced = ({ changes }: HistoryItem) => changes.flatMap(({ supersedes }) => supersedes)
export const side = ({ values }: ConflictSide) => values
export const handling = ({ severity, hold, needsPerson }: Conflict) => ({ severity, hold, needsPerson })
export const peers = async (client: SkeinClient) => (await client.status()).peers
export const health = async (client: SkeinClient) => (await client.status()).fleet
export const story = testing.generateScenario(1)
`,
  )
  for (const name of ['@types/node', 'undici-types', 'zod']) {
    await cp(join(root, 'node_modules', name), join(project, 'node_modules', name), { recursive: true })
  }
  expect(await tsc(project, ...strictly, '--types', 'node', 'library.ts')).toBe('')
})

test('the types of the client need no other package', async () => {
  await writeFile(
    join(clientOnly, 'worker.ts'),
    `
import { SkeinError, connect, type SkeinClient } from 'skein-client'
import { createWorker } from 'skein-client/worker'

export async function work(client: SkeinClient) {
  const review = createWorker(client.space('tasks')).task('review', { key: (pr: number) => String(pr) })
  return client.space('tasks').claim('deploy').hold(async () => (await review.next())?.input)
}
export const begin = () => connect({ agent: 'a' }).then(work)
export const isBusy = (error: unknown) => error instanceof SkeinError && error.code === 'busy'
`,
  )
  expect(await tsc(clientOnly, ...strictly, '--types', '', '--lib', 'es2022,esnext.disposable,dom', 'worker.ts')).toBe(
    '',
  )
})

test.each([
  [manifest.name, project],
  ['skein/client', project],
  ['skein/testing', project],
  ['skein-client', clientOnly],
])('importing %s under an old Node fails with one sentence', async (entry, folder) => {
  const oldest = engines.node.replace('>=', '')
  const importUnder = (old: string): Promise<string> => {
    const pretend = `Object.defineProperty(process, 'versions', { value: { ...process.versions, node: '${old}' } })`
    return node(folder, `${pretend}; await import('${entry}').catch(({ message }) => console.log(message))`)
  }
  expect(await importUnder(`${oldest}.0.0`)).toBe('')
  for (const old of ['20.20.2', `${Number(oldest) - 1}.9.0`]) {
    expect(await importUnder(old)).toBe(`Skein requires Node ${oldest} or newer; this is Node ${old}.\n`)
  }
})

describe.each(['esm', 'cjs'])('a client that esbuild has bundled as %s', (format) => {
  test.each([
    ['skein/client', project, "import { createWorker } from 'skein/worker'; import { defineSpace } from 'skein'"],
    ['skein-client', clientOnly, "import { createWorker } from 'skein-client/worker'; const defineSpace = () => {}"],
  ])('runs without node_modules: %s', async (name, folder, imports) => {
    await using it = await serveNode(await openNode({ memory: true }))
    const program = `${imports}
      import { connect } from '${name}'
      connect({ node: '${it.server.url}' }).then(async (client) => {
        const space = client.space('s', defineSpace({ rules: [{ rule: 'unique', field: 'n' }] }))
        console.log(await createWorker(space).task('greet', { run: (who) => 'hello ' + who })('ada'))
        await client.close()
      })`
    await writeFile(join(folder, 'app.mjs'), program)
    const esbuild = join(await npmPackages(['esbuild@0.28.2']), '.bin', 'esbuild')
    const bundle = join(home, format === 'esm' ? 'app.mjs' : 'app.cjs')
    await printed(
      folder,
      esbuild,
      'app.mjs',
      '--bundle',
      '--platform=node',
      `--format=${format}`,
      `--outfile=${bundle}`,
    )
    expect(await printed(home, process.execPath, bundle)).toContain('hello ada')
  })
})

describe('the bundle', () => {
  /** Returns the URLs of the JavaScript files that the script loads. */
  async function urlsLoadedBy(script: string): Promise<string[]> {
    const traced = `
      import { registerHooks } from 'node:module'
      const urls = []
      registerHooks({ load: (url, context, next) => (urls.push(url), next(url, context)) })
      process.on('exit', () => console.log(urls.join('\\n')))
      ${script}`
    return (await node(project, traced)).match(/^file:.*\.js$/gm) ?? []
  }

  const filesLoadedBy = async (script: string): Promise<string[]> => namesOf(await urlsLoadedBy(script))

  /** Returns the paths relative to node_modules, without the hash that chunks have in their name. */
  function namesOf(urls: readonly string[]): string[] {
    return urls.flatMap((url) => url.split('/node_modules/')[1]?.replace(/-[\w-]{8}\.js$/, '') ?? []).sort()
  }

  test('importing skein loads five files and croner: no store, transport, server or document library', async () => {
    const expected = [
      'croner/dist/croner.js',
      'skein/dist/core-client',
      'skein/dist/core-common',
      'skein/dist/core-node',
      'skein/dist/core-tools',
      'skein/dist/core.js',
    ]
    expect(await filesLoadedBy("await import('skein')")).toEqual(expected.sort())
  })

  test('a node in memory loads nothing more for its first write', async () => {
    const script = `
      const node = await (await import('skein')).openNode({ memory: true })
      await node.space('tasks').counter('runs').incr().durable
      await node.close()`
    expect(await filesLoadedBy(script)).toEqual(await filesLoadedBy("await import('skein')"))
  })

  test('an embedded node with a store and a listener does not load the daemon', async () => {
    const script = `
      const node = await (await import('skein')).openNode({ dir: 'embedded', listen: 'ws://127.0.0.1:0' })
      await node.close()`
    const loaded = await filesLoadedBy(script)
    expect(loaded).toContain('skein/dist/ws')
    expect(loaded.filter((file) => file.startsWith('skein/dist/daemon'))).toEqual([])
  })

  test('`skein up` is ready without the libraries of documents, MCP, metrics, tokens and libp2p', async () => {
    const stopWhenReady = `
      const write = process.stdout.write.bind(process.stdout)
      process.stdout.write = (text) => (text.includes('readyMs') ? process.exit() : write(text))`
    const up = commandScript('up', '--json', '--dir', 'light', '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0')
    const urls = await urlsLoadedBy(`${stopWhenReady}; ${up}`)
    const loaded = namesOf(urls)
    expect(loaded).toContain('skein/dist/daemon')
    // Each file costs half a millisecond. See `daemonEntries` in scripts/build/chunks.mjs.
    expect(loaded.filter((file) => file.startsWith('skein/dist/')).length).toBeLessThanOrEqual(25)
    const onFirstUse = /yjs|y-protocols|lib0|automerge|mcp|dist\/server|prometheus|jose|markdown-it|yaml|ajv|libp2p/
    expect(loaded.filter((file) => onFirstUse.test(file))).toEqual([])
    // Nor does a shared chunk bring managed agents with it.
    const code = (await Promise.all(urls.map((url) => readFile(new URL(url), 'utf8')))).join('')
    expect(code).toContain('GET /v1/health')
    expect(/skein-agents|\/v1\/customers|api\.stripe\.com/.exec(code)?.[0]).toBeUndefined()
  })

  test.each([
    ['skein/client', "await import('skein/client')", ['core-client', 'core-common']],
    ['skein get', commandScript('get', 'tasks', 't-1', '--node', 'http://127.0.0.1:1'), ['core-common']],
    ['skein help', commandScript('help', 'all'), ['core-client', 'core-common', 'core-tools']],
  ])('%s does not load the node', async (_name, script, tiers) => {
    const loaded = (await filesLoadedBy(script)).filter((file) => file.startsWith('skein/dist/core'))
    expect(loaded).toEqual(tiers.map((tier) => `skein/dist/${tier}`))
  })

  function commandScript(...words: string[]): string {
    return `process.argv.push('skein', '${words.join("', '")}'); await import('./node_modules/skein/bin/skein.js')`
  }

  test.each([
    manifest.name,
    'skein/client',
    'skein/worker',
    'skein/memory',
    'skein/testing',
    'skein/agents',
    'skein/agents/testing',
    'skein/ai',
    'skein/claude',
  ])('%s exports the same names as its source, also to `require`', async (entry) => {
    const script = `console.log(Object.keys(await import('${entry}')).join())`
    const names = await node(root, script)
    expect(names).toMatch(/^[\w,]+\n$/)
    expect(await node(project, script)).toBe(names)
    const required = `Object.keys(require('${entry}')).join()`
    expect(await printed(project, process.execPath, '--print', required)).toBe(names)
  })

  test('entry points share their classes, and the node shares Yjs with the application', async () => {
    const script = `
      import { SkeinError, openNode } from 'skein'
      import * as client from 'skein/client'
      import * as Y from 'yjs'
      await using node = await openNode({ memory: true })
      const text = node.space('docs').text('notes')
      text.insert(0, 'hello')
      console.log(SkeinError === client.SkeinError, text.asDoc() instanceof Y.Doc)`
    expect(await node(project, script)).toBe('true true\n')
  })

  test('a stack trace has the function names of the source', async () => {
    const script = `
      import { openNode } from 'skein'
      await openNode({ memory: true, plugins: [{}] }).catch(({ stack }) => console.log(stack))`
    expect(await node(project, script)).toMatch(/^SkeinError: .*at checkPlugins \(\S+core-node.*at (async )?openNode /s)
  })

  test('a client starts a background node, which serves the console and metrics', async () => {
    const script = `
      import { readFileSync } from 'node:fs'
      import { openOrConnect } from 'skein/client'
      await using client = await openOrConnect({ dir: './background', port: 0 })
      const { http } = JSON.parse(readFileSync('./background/owner.json', 'utf8'))
      const headers = { authorization: 'Bearer ' + readFileSync('./background/operator.token', 'utf8').trim() }
      for (const path of ['/', '/metrics']) console.log(await (await fetch(new URL(path, http), { headers })).text())`
    const shown = await node(project, script)
    await printed(project, process.execPath, 'node_modules/skein/bin/skein.js', 'down', '--dir', './background')
    expect(shown).toMatch(/src="console\/main-.*# TYPE skein_/s)
  })
})

describe('docs/guide/embedding.md', async () => {
  const page = await readFile(join(root, 'docs/guide/embedding.md'), 'utf8')
  const blocks = (kind: string): string[] =>
    Array.from(page.matchAll(new RegExp(`^\`\`\`${kind}\n(.*?)^\`\`\`$`, 'gms')), ([, block = '']) => block)
  const [installSkein = '', installLibp2p = '', up = '', otherRuntimes = ''] = blocks('sh').map(installingFromClone)
  const expectedOutput = /^todo\n1\nt-2 worker \{[^}]*review the summary[^}]*\}\n1\n$/

  const folder = join(home, 'agent')
  const env = {
    ...process.env,
    NO_COLOR: '1',
    npm_config_prefer_offline: 'true',
    npm_config_audit: 'false',
    // The default ports and directory may be in use by another node on this host.
    SKEIN_DIR: join(folder, 'daemon'),
    SKEIN_LISTEN: '127.0.0.1:0',
    SKEIN_HTTP: '127.0.0.1:0',
  }
  const shell = new Terminals(folder, env)
  /** What an embedded node and `skein up` print while `skein-libp2p` is not installed. */
  const withoutLibp2p = { embedded: '', daemon: '' }

  async function runProgram(command: string): Promise<string> {
    await rm(join(folder, 'data'), { recursive: true, force: true })
    return shell.run(`${command} 2>&1`)
  }

  beforeAll(async () => {
    await mkdir(join(home, 'skein'))
    await symlink(packed, join(home, 'skein', 'dist'), 'junction')
    await mkdir(folder)
    await shell.run(installSkein)
    const script = "(await import('skein')).openNode({ memory: true, listen: '/ip4/127.0.0.1/tcp/0' })"
    withoutLibp2p.embedded = await node(folder, `await ${script}.catch(({ message }) => console.log(message))`)
    withoutLibp2p.daemon = await shell.run(`${up.trim()} 2>&1`)
    await shell.run(installLibp2p)
    await writeFile(join(folder, 'agent.mts'), blocks('ts').join('\n'))
  }, 600_000)

  afterAll(() => shell[Symbol.asyncDispose]())

  test('without libp2p, an embedded node and `skein up` name the command that installs it', () => {
    const command = `Run: ${installLibp2p.replace('..', home)}`
    expect(withoutLibp2p.embedded).toContain(command)
    expect(withoutLibp2p.embedded).toContain('plugins: [libp2pPlugin]')
    expect(withoutLibp2p.daemon).toContain(command)
  })

  test('with libp2p, `skein up` listens on a multiaddress and accepts a write', async () => {
    await using terminals = new Terminals(folder, env)
    const ready = await terminals.up(up)
    expect(ready).toContain('/ip4/127.0.0.1/tcp/')
    const [write = ''] = /node_modules\/\.bin\/skein set .*/.exec(ready) ?? []
    expect(await terminals.run(write)).toBe('written\n')
  })

  test.each([
    { transport: 'memory', processes: false },
    { transport: 'libp2p', processes: false },
    { transport: 'ws', processes: true },
    { transport: 'libp2p', processes: true },
  ])('a cluster of skein/testing converges after a partition: %o', async (options) => {
    const script = `
      import { cluster } from 'skein/testing'
      await using fleet = await cluster(2, ${JSON.stringify(options)})
      const counters = fleet.nodes.map((node) => node.space('tasks').counter('runs'))
      await fleet.partition([0], [1])
      for (const counter of counters) await counter.incr().durable
      for (const counter of counters) console.log((await counter.get()).value)
      await fleet.heal()
      await fleet.converged()
      for (const counter of counters) console.log((await counter.get()).value)`
    expect(await node(folder, script)).toBe('1\n1\n2\n2\n')
  })

  test('the program runs', async () => {
    expect(await runProgram('node agent.mts')).toMatch(expectedOutput)
  })

  test('the program runs as a bundle in which Skein is external', async () => {
    await using bundler = await rolldown({ input: join(folder, 'agent.mts'), platform: 'node', external: [/^skein/] })
    await bundler.write({ file: join(folder, 'bundle.mjs') })
    expect(await runProgram('node bundle.mjs')).toMatch(expectedOutput)
  })

  /** Checks the program and the other entry points. The project has no `@types/node` of its own. */
  async function typeErrors(modules: string, options: string): Promise<string> {
    const entries = ['client', 'worker', 'memory', 'testing']
    await writeFile(
      join(folder, 'others.mts'),
      entries.map((name) => `export * as ${name} from 'skein/${name}'\n`),
    )
    const args = `--strict --noEmit --target es2022 ${options} agent.mts others.mts`.split(' ')
    return printed(folder, process.execPath, join(modules, 'typescript', 'bin', 'tsc'), ...args)
  }

  test.each([
    '--module nodenext --skipLibCheck true',
    '--module nodenext --skipLibCheck false',
    '--module esnext --moduleResolution bundler --skipLibCheck true',
    '--module esnext --moduleResolution bundler --skipLibCheck false',
  ])('tsc --strict %s finds no error', async (options) => {
    expect(await typeErrors(join(root, 'node_modules'), options)).toBe('')
  })

  test('TypeScript 5 finds no error', async () => {
    expect(await typeErrors(await npmPackages(['typescript@5.9.3']), '--module nodenext --skipLibCheck false')).toBe('')
  })

  describe.each([
    ['bun', '1.5.0'],
    ['deno', '2.9.11'],
  ])('under %s %s', (runtime, runtimeVersion) => {
    /** The page's command for `agent.mts`. */
    let command = ''

    beforeAll(async () => {
      const bin = join(await npmPackages([`${runtime}@${runtimeVersion}`]), '.bin')
      command = `'${bin}'/${otherRuntimes.split('\n').find((line) => line.startsWith(runtime))}`
    }, 600_000)

    test('the program runs', async () => {
      // As the page says, libp2p keeps a Deno process alive.
      await writeFile(join(folder, 'exiting.mts'), "import './agent.mts'\nglobalThis.Deno?.exit()")
      expect(await runProgram(command.replace('agent.mts', 'exiting.mts'))).toMatch(expectedOutput)
    })

    test('a node on LevelDB exchanges records, texts and documents with a Node.js peer, and keeps them', async () => {
      const joinToken = newJoinToken()
      await using peer = await openNode({ memory: true, listen: 'ws://127.0.0.1:0', joinToken })
      const space = peer.space('shared')
      space.record('task').set({ title: 'report' })
      space.text('notes').insert(0, 'from node')
      space.doc('plan').set(['owner'], 'node')
      const program = `
        import { openNode } from 'skein'
        import * as Y from 'yjs'
        const node = await openNode({ dir: './data', join: ${JSON.stringify(peer.status().addresses)}, joinToken: '${joinToken}', joinTimeoutMs: 60_000 })
        const space = node.space('shared')
        space.record('task').set({ status: 'done' })
        space.text('notes').insert(9, ' and ${runtime}')
        await space.doc('plan').set(['reviewer'], '${runtime}').reached({ peers: 1, timeoutMs: 60_000 })
        await node.close()

        const reopened = await openNode({ dir: './data' })
        const stored = reopened.space('shared')
        const values = [stored.record('task'), stored.text('notes'), stored.doc('plan')].map((entry) => entry.get().value)
        const isSharedYjs = stored.text('notes').asDoc() instanceof Y.Doc
        console.log(JSON.stringify({ values, isSharedYjs, runtime: typeof Bun === 'object' ? 'bun' : Deno && 'deno' }))
        await reopened.close()`
      await writeFile(join(folder, 'peer.mjs'), program)
      const shown = await runProgram(command.replace('agent.mts', 'peer.mjs'))

      const values = [
        { title: 'report', status: 'done' },
        `from node and ${runtime}`,
        { owner: 'node', reviewer: runtime },
      ]
      expect(shown).toMatch(/^\{.*\}\n$/)
      expect(JSON.parse(shown)).toEqual({ values, isSharedYjs: true, runtime })
      expect([
        space.record('task').get().value,
        space.text('notes').get().value,
        space.doc('plan').get().value,
      ]).toEqual(values)
    })
  })
})
