/** Tests the packages as users receive them: built, packed, and installed in empty directories. */
import { spawn } from 'node:child_process'
import { cp, mkdtemp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { emptyProject, install, manifest, pack, printed, root } from '../../scripts/release/npm.ts'
import { Terminals } from '../support/terminals.test-kit.ts'

const { version, engines } = manifest
const home = await mkdtemp(join(tmpdir(), 'skein-package-'))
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
  await install(project, 'skein', packed)
}, 600_000)

afterAll(() => rm(home, { recursive: true, force: true }))

test('a fresh install stays small', async () => {
  expect(await megabytes(join(project, 'node_modules'))).toBeLessThan(36)
  expect(await megabytes(join(clientOnly, 'node_modules'))).toBeLessThan(3)
  const installed = await readdir(join(clientOnly, 'node_modules'))
  expect(installed.filter((name) => !name.startsWith('.'))).toEqual(['skein-client', 'ws'])
})

test.each([project, clientOnly])('a package contains its README and its licence: %s', async (folder) => {
  const [name = ''] = (await readdir(join(folder, 'node_modules'))).filter((item) => item.startsWith('skein'))
  const files = await readdir(join(folder, 'node_modules', name))
  expect(files).toEqual(expect.arrayContaining(['LICENSE', 'README.md', 'dist', 'package.json']))
})

test('the licence of every bundled package is included', async () => {
  const text = await readFile(join(project, 'node_modules', 'skein', 'dist', 'included', 'LICENSES'), 'utf8')
  const documents = ['@automerge/automerge']
  const mcp = ['@modelcontextprotocol/core', '@modelcontextprotocol/server', 'zod']
  const metrics = ['prom-client', 'tdigest', 'bintrees']
  const console = ['preact', 'htm', '@preact/signals', '@preact/signals-core']
  const names = Array.from(text.matchAll(/^(\S+) \d+\.\d+\.\S+\n\n/gm), ([, name]) => name)
  expect(new Set(names)).toEqual(new Set([...documents, ...mcp, ...metrics, ...console]))
})

test('the commands of the guide install the tarball and start a node', async () => {
  const page = await readFile(join(root, 'docs/guide/start.md'), 'utf8')
  const [toInstall = '', up = ''] = [...page.matchAll(/^(?:npm install \.\/|npx ).*$/gm)].map(([command]) => command)
  // The default ports and directory may be in use by another node on this host.
  const env = { ...process.env, SKEIN_DIR: join(home, 'first'), SKEIN_LISTEN: '127.0.0.1:0', SKEIN_HTTP: '127.0.0.1:0' }
  await using terminals = new Terminals(project, env)
  await terminals.run(`${toInstall.replace('./', `${packed}/`)} --prefer-offline`)
  const [write = ''] = /npx skein set .*/.exec(await terminals.up(up)) ?? []
  expect(await terminals.run(write)).toBe('written\n')
})

test('the command line runs', async () => {
  const bin = join(project, 'node_modules', 'skein', 'bin', 'skein.js')
  expect(await printed(project, process.execPath, bin, '--help')).toContain('help all')
  expect(await printed(project, process.execPath, bin, '--version')).toContain(`skein ${version}`)
})

test('the demo runs, with its worker', async () => {
  const shown = await printed(
    project,
    process.execPath,
    join('node_modules', 'skein', 'bin', 'skein.js'),
    'demo',
    '--fast',
  )
  expect(shown).toContain('Order 9 was refunded once')
  expect(shown).not.toContain('UNEXPECTED')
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
  const bin = join(project, 'node_modules', 'skein', 'bin', 'skein.js')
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
  const bin = join(project, 'node_modules', 'skein', 'bin', 'skein.js')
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
import type { BranchEvidence, Conflict, EntryChanged, HistoryItem, MemberComparison, PeerStatus, SkeinNode } from 'skein'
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
export const branch = ({ dot }: BranchEvidence) => dot
export const handling = ({ severity, safe, decides }: Conflict) => ({ severity, safe, decides })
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
  ['skein', project],
  ['skein/client', project],
  ['skein/testing', project],
  ['skein-client', clientOnly],
])('importing %s under an old Node fails with one sentence', async (entry, folder) => {
  const oldest = engines.node.replace('>=', '')
  const importUnder = (old: string): Promise<string> => {
    const pretend = `Object.defineProperty(process, 'versions', { value: { ...process.versions, node: '${old}' } })`
    return node(folder, `${pretend}; await import('${entry}').catch(({ message }) => console.log(message))`)
  }
  const [major = '', minor = ''] = oldest.split('.')
  expect(await importUnder(`${oldest}.0`)).toBe('')
  for (const old of ['20.20.2', `${major}.${Number(minor) - 1}.0`]) {
    expect(await importUnder(old)).toBe(`Skein requires Node ${oldest} or newer; this is Node ${old}.\n`)
  }
})

describe('libp2p', () => {
  const script = `
    import { openNode } from 'skein'
    const { libp2pPlugin } = await import('skein-libp2p').catch(() => ({}))
    const plugins = libp2pPlugin === undefined ? [] : [libp2pPlugin]
    const open = (join) => openNode({ memory: true, plugins, listen: '/ip4/127.0.0.1/tcp/0', ...(join && { join }) })
    try {
      await using first = await open()
      await using second = await open(first.status().addresses)
      second.space('tasks').counter('runs').incr(1)
      await second.synced({ peers: 1 })
      console.log(first.space('tasks').counter('runs').get().value)
    } catch (error) {
      console.log(error.message)
    }`

  test('without its package, an embedded node and `skein up` say how to install it', async () => {
    expect(await node(project, script)).toBe(
      'libp2p needs its plugin: install skein-libp2p, and pass its `libp2pPlugin` in `plugins`\n',
    )
    const bin = join(project, 'node_modules', 'skein', 'bin', 'skein.js')
    const flags = ['--dir', join(home, 'libp2p'), '--listen', 'none', '--libp2p-listen', '/ip4/127.0.0.1/tcp/0']
    expect(await printed(project, process.execPath, bin, 'up', ...flags)).toContain(
      `libp2p is not installed. Install the package skein-libp2p ${version} beside skein`,
    )
  })

  test('with it two nodes connect', async () => {
    await install(project, 'skein-libp2p', packed)
    expect(await node(project, script)).toBe('1\n')
  })
})
