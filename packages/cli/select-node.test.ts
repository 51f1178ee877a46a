// @module-tag nightly
/** Which node a command uses: the default node, or one of a list. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import { createServer, request as forward } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { daemon, skein, type Daemon } from '../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { UnreachableError } from './command.ts'
import { Client } from './http-client.ts'

const binPath = join(import.meta.dirname, '../../bin/skein.js')
const down = 'http://127.0.0.1:1'
const eventually = { timeout: 60_000 }

const folder = await temporaryDir()
/** The last node of each list. */
let spare: Daemon

beforeAll(async () => {
  spare = await daemon(['--dir', folder.path('spare')])
})

afterAll(async () => {
  await spare.stop()
  await folder[Symbol.asyncDispose]()
})

const before = (node: string) => ({ environment: { SKEIN_NODE: `${node},${spare.ready.http}` } })
const valueOnSpare = async (key: string): Promise<string> =>
  (await skein(['get', 's', key, '--node', spare.ready.http])).out

/** Starts a node that passes its readiness probe, and calls `onCall` for each operation. */
async function readyNode(onCall: Parameters<typeof createServer>[1] & object) {
  const server = createServer((request, response) =>
    request.method === 'GET' ? response.end('{}') : onCall(request, response),
  ).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('without a running node, a command starts none, and says how to start it', async () => {
  await using home = await temporaryDir()
  const result = await skein(['set', 'tasks', 't-1', 'status=todo'], { cwd: home.dir })
  expect(result).toEqual({ code: 3, out: '', err: expect.stringContaining('start it with `skein up') as string })
  expect(await readdir(home.dir)).not.toContain('.skein')
})

test('a command moves on from a node that is down, and says so', async () => {
  const result = await skein(['incr', 's', 'down'], before(down))
  expect(result).toEqual({ code: 0, out: '1\n', err: expect.stringContaining(`using ${spare.ready.http}`) as string })
  const none = await skein(['incr', 's', 'down', '--node', `${down},http://127.0.0.1:2`])
  expect([none.code, none.err]).toEqual([3, expect.stringMatching(/^unreachable: .*:1: .*\n.*:2: /)])
})

test('a write that is late by the clock of its node is sent again', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  using _clock = vi.spyOn(it.node, 'now').mockImplementation(() => Date.now() + 60_000)
  using attempts = vi.spyOn(it.node.replica, 'transact')
  expect(await skein(['incr', 's', 'n', '--node', it.server.url])).toMatchObject({ code: 0, out: '1\n' })
  expect(attempts.mock.results[0]).toMatchObject({ type: 'throw', value: { code: 'deadline_exceeded' } })
})

test('a write moves on from a frozen node, which never receives it', async () => {
  await using frozen = await daemon(['--dir', folder.path('frozen')])
  frozen.child.kill('SIGSTOP')
  expect(await skein(['incr', 's', 'frozen'], before(frozen.ready.http))).toMatchObject({ code: 0, out: '1\n' })
  frozen.child.kill('SIGCONT')
  expect((await skein(['get', 's', 'frozen', '--node', frozen.ready.http])).code).toBe(1)
})

test('a read moves on from a node that freezes during the request', async () => {
  await skein(['incr', 's', 'read'], before(down))
  // It responds to the readiness probe, and to nothing after it. On its own, `count` would wait for five minutes.
  const frozen = createServer((request, response) => request.url === '/readyz' && response.end()).listen(0, '127.0.0.1')
  await once(frozen, 'listening')
  onTestFinished(() => frozen.close().closeAllConnections())
  const { port } = frozen.address() as AddressInfo
  expect(await skein(['count', 's', 'read'], before(`http://127.0.0.1:${port}`))).toMatchObject({ code: 0 })
})

test('a command moves on from a node that has not joined its fleet', async () => {
  await using stranded = await daemon(['--dir', folder.path('stranded'), '--join', 'ws://127.0.0.1:1'])
  expect(await skein(['incr', 's', 'stranded'], before(stranded.ready.http))).toMatchObject({ code: 0 })
  expect(await valueOnSpare('stranded')).toBe('1\n')
})

test.each(['catching_up', 'not_held'])('a write moves on from a node that rejects it with %s', async (code) => {
  const node = await readyNode((_request, response) => response.writeHead(503).end(JSON.stringify({ code })))
  expect(await skein(['incr', 's', code], before(node))).toMatchObject({ code: 0, out: '1\n' })
})

test('a write whose response is lost is reported as unknown, and is applied once', async () => {
  const lossy = await readyNode((request, response) => {
    const { method, headers } = request
    const url = `${spare.ready.http}${request.url}`
    request.pipe(forward(url, { method, headers: { ...headers, host: new URL(url).host } }, () => response.destroy()))
  })
  const result = await skein(['incr', 's', 'lost', '--json'], before(lossy))
  expect([result.code, JSON.parse(result.out)]).toMatchObject([3, { code: 'outcome_unknown' }])
  expect(await skein(['get', 's', 'lost'], before(lossy))).toMatchObject({ code: 0, out: '1\n' })
})

test.each([
  { operation: 'taskCounts', nodes: 2 },
  { operation: 'ofAnotherPlugin', nodes: 1 },
])('only a declared read is repeated on the next node ($operation)', async ({ operation, nodes }) => {
  const called = new Set<unknown>()
  const lossyNode = () =>
    readyNode((request, response) => {
      called.add(request.headers.host)
      response.destroy()
    })
  const client = new Client({ node: [await lossyNode(), await lossyNode()], token: undefined, agent: undefined })
  await expect(client.call(operation as 'taskCounts')).rejects.toBeInstanceOf(UnreachableError)
  expect(called.size).toBe(nodes)
})

test('after its write, a command does not read from another node', async () => {
  const node = await readyNode((request, response) =>
    request.url?.endsWith('/op') === true ? response.end('{"changed":true,"durable":true}') : response.destroy(),
  )
  const client = new Client({
    node: [node, await readyNode((_request, response) => response.end('{}'))],
    token: undefined,
    agent: undefined,
  })
  const entry = { space: 's', key: 'own' }
  await client.call('op', { ...entry, operation: { type: 'counter', op: 'incr', by: 1 } })
  await expect(client.call('get', entry)).rejects.toBeInstanceOf(UnreachableError)
})

test.each(['leave', 'backup file', 'spaces drop s', 'log --audit', 'budget revoke s eur 1'])(
  '`%s` acts on one node, and rejects a list',
  async (line) => {
    const { code, err } = await skein(line.split(' '), { ...before(down), cwd: folder.dir })
    expect([code, err]).toEqual([2, expect.stringContaining('acts on one node')])
  },
)

test('commands on a data directory follow SKEIN_NODE, and `down` fails if the node keeps running', async () => {
  const environment = { SKEIN_NODE: `unix:${spare.ready.socket}` }
  const { code, out } = await skein(['down'], { environment })
  expect([code, out]).toEqual([1, expect.stringContaining(`kill ${spare.child.pid}`)])
})

test('`skein run` does not hide SKEIN_NODE behind an empty node, and warns of unknown settings', async () => {
  const words = ['run', '--', process.execPath, '--eval', '']
  expect(await skein(words, before(down))).toMatchObject({ code: 2 })
  const { err } = await skein(words, { environment: { SKEIN_JION: 'ws://127.0.0.1:1' } })
  expect(err).toContain('unknown setting SKEIN_JION')
})

test('`skein run` names --spaces if it copies much without that option', async () => {
  await using host = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  for (let i = 0; i < 45; i++) host.space('large').register(`k${i}`).set('x'.repeat(200_000))
  const words = ['run', '--join', host.status().addresses[0] ?? '']
  const command = ['--', process.execPath, '--eval', '']
  expect((await skein([...words, ...command])).err).toMatch(/copies every space, about [\d.]+ MiB: .* --spaces/)
  const { code, err } = await skein([...words, '--spaces', 'large', ...command])
  expect([code, err.includes('--spaces')]).toEqual([0, false])
})

test('`skein run` logs text to a pipe, or JSON with --json', async () => {
  const command = ['--', process.execPath, '--eval', '']
  const options = { environment: { SKEIN_JION: 'ws://127.0.0.1:1' } }
  expect((await skein(['run', ...command], options)).err).toMatch(/^\S+ WARN +config: /)
  expect((await skein(['run', '--json', ...command], options)).err).toMatch(/^\{"level":"warn"/)
})

test.each([
  ['a watch', []],
  ['a live query', ['--initial']],
])('%s resumes on the next node', async (name, options) => {
  await using first = await daemon(['--dir', folder.path(name), '--join', spare.ready.listen[0] ?? ''])
  const write = (key: string, { ready }: Daemon) => skein(['set', name, key, `at=${Date.now()}`, '--node', ready.http])
  await expect.poll(async () => (await fetch(`${first.ready.http}/readyz`)).status, eventually).toBe(200)
  await write('created', first)
  const { SKEIN_NODE: nodes } = before(first.ready.http).environment
  const watcher = spawn(process.execPath, [binPath, 'watch', name, ...options, '--node', nodes])
  onTestFinished(() => void watcher.kill('SIGKILL'))
  let out = ''
  watcher.stdout.on('data', (text) => (out += String(text)))
  await expect.poll(() => write('early', spare).then(() => out), eventually).toContain('early')
  await first.stop('SIGKILL')
  await expect.poll(() => write('late', spare).then(() => out), eventually).toContain('late')
})
