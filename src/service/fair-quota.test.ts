/** Shared resources: a caller never loses an item to one that holds more, and unused connections block nobody. */
import { Agent, get, type IncomingMessage } from 'node:http'
import { Agent as SecureAgent, get as getSecurely } from 'node:https'
import { connect, type Socket } from 'node:net'
import { expect, test, vi } from 'vitest'
import { limits } from '../base/limits.ts'
import { authority, certificateOf } from '../../test/support/transport/certificates.test-kit.ts'
import { TokenStore } from './auth/tokens.ts'
import { serveNode, temporaryDir, type ServedNode } from '../../test/support/service/http/server.test-kit.ts'
import { FairQuota } from './fair-quota.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { maxHttpPendingConnections } from './http/connection-tracker.ts'

// With the real limits, the tests would take a minute.
Object.assign(limits, { httpConnections: 256, httpStreams: 128, httpWatches: 2048, streamWatches: 256 })

const agents = ['greedy', 'modest'] as const

interface Shared extends ServedNode {
  readonly tokens: Readonly<Record<(typeof agents)[number], string>>
}

async function shared(): Promise<Shared> {
  const folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  const it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  it.node.space('s').register('k').set(0)
  const [greedy, modest] = agents.map((agent) => store.create({ agent }).token)
  return {
    ...it,
    tokens: { greedy: String(greedy), modest: String(modest) },
    async [Symbol.asyncDispose]() {
      await it[Symbol.asyncDispose]()
      await folder[Symbol.asyncDispose]()
    },
  }
}

/** Sends a request over a new connection and leaves it open. The status is undefined if the connection ends first. */
function opened(
  port: number,
  path: string,
  token: string,
): { readonly socket: Socket; readonly status: Promise<string | undefined> } {
  const socket = connect(port, '127.0.0.1')
  socket.on('error', () => undefined)
  socket.write(`GET ${path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer ${token}\r\n\r\n`)
  const status = new Promise<string | undefined>((resolve) => {
    socket.once('data', (head) => resolve(head.toString('latin1', 9, 12)))
    socket.once('close', () => resolve(undefined))
  })
  return { socket, status }
}

test('the caller that holds the most loses its oldest item first', () => {
  const quota = new FairQuota<string>()
  const first = quota.hold('a', 'a1')
  quota.hold('a', 'a2', 2)
  quota.hold('b', 'b1')
  quota.hold('b', 'b2')
  expect([quota.size, ...quota.sizes()]).toEqual([5, ['a', 3], ['b', 2]])
  expect(quota.oldestOfLargest()?.item).toBe('a1')
  quota.release(first)
  quota.release(first)
  quota.hold('b', 'b3')
  expect(quota.oldestOfLargest()?.item).toBe('b1')
  for (let left = quota.oldestOfLargest(); left !== undefined; left = quota.oldestOfLargest()) quota.release(left)
  expect([quota.size, ...quota.sizes()]).toEqual([0])
})

test('a token that holds all stream slots loses one to another token, and gets no new one', async () => {
  await using it = await shared()
  const { port } = it.server
  const path = '/v1/watch?space=s'
  const all = Array.from({ length: limits.httpStreams }, () => opened(port, path, it.tokens.greedy))
  expect(new Set(await Promise.all(all.map(({ status }) => status)))).toEqual(new Set(['200']))
  const streams = it.server.usage().filter(({ resource }) => resource === 'streams')
  expect(streams).toEqual([
    { resource: 'streams', caller: expect.stringMatching(/^token:/) as string, count: limits.httpStreams },
  ])
  const more = opened(port, path, it.tokens.greedy)
  expect(await more.status).toBe('429')
  const modest = opened(port, path, it.tokens.modest)
  expect(await modest.status).toBe('200')
  await expect.poll(() => all.filter(({ socket }) => socket.destroyed)).toHaveLength(1)
  for (const { socket } of [...all, more, modest]) socket.destroy()
})

test('a token that holds all watch slots loses one to another token, with an error', async () => {
  await using it = await shared()
  const open = (token: string) => StreamClient.open(it.server.url, { headers: { authorization: `Bearer ${token}` } })
  const streams = await Promise.all(
    Array.from({ length: limits.httpWatches / limits.streamWatches }, () => open(it.tokens.greedy)),
  )
  const watch = { do: 'watch', space: 's' }
  const all = Array.from({ length: limits.streamWatches }, (_, id) => ({ id, ...watch }))
  for (const stream of streams) stream.send(...all)
  for (const stream of streams) await stream.take(({ id }) => id === limits.streamWatches - 1)
  await using more = await open(it.tokens.greedy)
  expect(await more.request(watch)).toMatchObject({ problem: { code: 'rate_limited' } })
  await using modest = await open(it.tokens.modest)
  expect(await modest.request(watch)).toMatchObject({ ok: { watching: true } })
  const ended = await Promise.race(streams.map((stream) => stream.take(({ end }) => end !== undefined)))
  expect(ended).toMatchObject({ end: 'failed', problem: { code: 'rate_limited' } })
  for (const stream of streams) await stream[Symbol.asyncDispose]()
  await expect.poll(() => it.server.usage().filter(({ resource }) => resource === 'watches')).toHaveLength(1)
})

test('long-polls for tasks hold watch slots, and more of them for many names', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  it.node.space('s').register('k').set(0)
  await using stream = await StreamClient.open(it.server.url)
  const next = { do: 'nextTask', space: 's', waitMs: 60_000 }
  const watches = () => it.server.usage().find(({ resource }) => resource === 'watches')?.count
  stream.send({ id: 1, ...next, names: ['a'] }, { id: 2, do: 'changes', space: 's', waitMs: 60_000 })
  await expect.poll(watches).toBe(2)
  const names = Array.from({ length: 1_000 }, (_, at) => `a${at}`)
  const all = Array.from({ length: 100 }, (_, at) => ({ id: 10 + at, ...next, names }))
  stream.send(...all)
  expect(await stream.take(({ problem }) => problem !== undefined)).toMatchObject({ problem: { code: 'rate_limited' } })
  expect(watches()).toBeLessThanOrEqual(limits.httpWatches)
  stream.send(...[1, 2, ...all.map(({ id }) => id)].map((request, at) => ({ id: 1_000 + at, do: 'cancel', request })))
  await expect.poll(watches).toBeUndefined()
})

test('connections with half-sent requests are closed first, and never those of a caller', async () => {
  await using it = await shared()
  const { port } = it.server
  using agent = Object.assign(new Agent({ keepAlive: true, maxSockets: 1 }), {
    [Symbol.dispose]: () => agent.destroy(),
  })
  const send = () =>
    new Promise<IncomingMessage>((resolve, reject) => {
      const headers = { authorization: `Bearer ${it.tokens.modest}` }
      get({ port, path: '/v1/spaces', agent, headers }, (response) =>
        response.resume().on('end', () => resolve(response)),
      ).on('error', reject)
    })
  const { socket: own } = await send()
  const halves = Array.from({ length: 2000 }, () => {
    const socket = connect(port, '127.0.0.1')
    socket.on('error', () => undefined)
    socket.write('GET /v1/spaces HTTP/1.1\r\nhost: localhost\r\n')
    return socket
  })
  await Promise.all(halves.map((socket) => new Promise((resolve) => socket.once('connect', resolve))))
  expect(await opened(port, '/v1/spaces', it.tokens.modest).status).toBe('200')
  expect((await send()).socket).toBe(own)
  const left = () => halves.filter(({ destroyed }) => !destroyed).length
  await expect.poll(left).toBeLessThanOrEqual(maxHttpPendingConnections)
  expect(halves[0]?.destroyed).toBe(true)
  for (const socket of halves) socket.destroy()
})

test('connections over TLS count for their caller until they end', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), {
    tls: certificateOf(authority('a host'), 'here'),
  })
  const agent = new SecureAgent({ keepAlive: true, rejectUnauthorized: false })
  await new Promise((resolve, reject) => {
    getSecurely(`${it.server.url}/v1/spaces`, { agent }, (response) => response.resume().on('end', resolve)).on(
      'error',
      reject,
    )
  })
  expect(it.server.usage()).toEqual([{ resource: 'connections', caller: 'local', count: 1 }])
  agent.destroy()
  await expect.poll(() => it.server.usage()).toEqual([])
})

test('a token that holds all connections loses one to another token', async () => {
  await using it = await shared()
  const { port } = it.server
  const wait = `/v1/spaces/s/entries/k?timeout=30000&after=${'0'.repeat(31)}1-1`
  const waiting = Array.from({ length: limits.httpConnections }, () => opened(port, wait, it.tokens.greedy))
  const expectRateLimited = async () => expect(await opened(port, '/v1/spaces', it.tokens.greedy).status).toBe('429')
  await vi.waitFor(expectRateLimited, { timeout: 20_000 })
  expect(await opened(port, '/v1/spaces', it.tokens.modest).status).toBe('200')
  for (const { socket } of waiting) socket.destroy()
})
