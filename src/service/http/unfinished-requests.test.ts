/** Requests that a client holds back: they take bounded memory, and do not outlast their token. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { expect, test, vi } from 'vitest'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { until } from '../../../test/support/service/yjs-clients.test-kit.ts'
import { openNode } from '../../open/open.ts'
import { TokenStore } from '../auth/tokens.ts'
import type { Plugin } from '../plugin.ts'
import { maxUnfinishedBytes, UnfinishedRequests } from './unfinished-requests.ts'

const requestBytes = 2_000_000
const padding = Buffer.alloc(requestBytes, ' ')

async function serve(plugins: readonly Plugin[] = []) {
  await using stack = new AsyncDisposableStack()
  const tokens = new TokenStore(stack.use(await temporaryDir()).path('tokens'))
  const served = stack.use(await serveNode(await openNode({ memory: true, plugins }), { tokens }))
  const { node, server, request } = served
  const { id, token } = tokens.create({ agent: 'ada' })
  const authorization = `Bearer ${token}`
  const owned = stack.move()
  return Object.assign(owned, {
    node,
    url: server.url,
    request,
    authorization,
    revoke: () => void tokens.revoke(id),
    /** Sends the head of a request as ada. */
    begin(line: string, ...headers: readonly string[]): Socket {
      const socket = connect(server.port, '127.0.0.1').on('error', () => undefined)
      owned.defer(() => void socket.destroy())
      socket.write(
        [`${line} HTTP/1.1`, 'host: localhost', `authorization: ${authorization}`, ...headers, '\r\n'].join('\r\n'),
      )
      return socket
    },
    usageOf: (name: string) =>
      server.usage().reduce((sum, { resource, count }) => sum + (resource === name ? count : 0), 0),
  })
}

type Served = Awaited<ReturnType<typeof serve>>

const post = (it: Served, path: string, length: number): Socket =>
  it.begin(`POST ${path}`, 'content-type: application/json', `content-length: ${length}`)

/** Each opens a connection, on which `padding` and then `ending` make a request whose response contains `answer`. */
const ways = {
  HTTP: { ending: '{}', answer: '200 OK', open: async (it: Served) => post(it, '/v1/call/me', requestBytes + 2) },
  'the stream': {
    ending: '[{"id":7,"do":"me"}]',
    answer: '"id":7,"ok"',
    async open(it: Served) {
      const key = `sec-websocket-key: ${'A'.repeat(22)}==`
      const socket = it.begin(
        'GET /v1/stream',
        'connection: upgrade',
        'upgrade: websocket',
        'sec-websocket-version: 13',
        key,
      )
      await once(socket, 'data')
      // A text frame with a length of 64 bits, and a mask of zeros.
      const header = Buffer.concat([Buffer.of(0x81, 0xff)], 14)
      header.writeUInt32BE(requestBytes + this.ending.length, 6)
      socket.write(header)
      return socket
    },
  },
  'an MCP relay': {
    ending: '{"jsonrpc":"2.0","id":7,"method":"ping"}\n',
    answer: '"id":7',
    async open(it: Served) {
      const socket = it.begin('GET /mcp', 'connection: upgrade', 'upgrade: mcp')
      await once(socket, 'data')
      return socket
    },
  },
}

test.each(Object.entries(ways))('large requests over %s get backpressure, and all succeed', async (_name, way) => {
  await using it = await serve()
  // Together they exceed the limit.
  const sockets = await Promise.all(Array.from({ length: 80 }, () => way.open(it)))
  const answered = new Set<Socket>()
  for (const socket of sockets) {
    socket.on('data', (data: Buffer) => data.includes(way.answer) && answered.add(socket)).resume()
    socket.write(padding)
  }
  await until(() => expect(it.usageOf('request_bytes')).toBeGreaterThan(12 * requestBytes))
  // A small request of the same caller does not wait.
  const other = await it.request('POST', '/v1/call/me', { headers: { authorization: it.authorization }, body: {} })
  expect(other.status).toBe(200)
  expect(it.usageOf('request_bytes')).toBeLessThan(maxUnfinishedBytes / 2)

  for (const socket of sockets) socket.write(way.ending)
  await until(() => expect([answered.size, it.usageOf('request_bytes')]).toEqual([sockets.length, 0]))
})

test('a body that waits for its turn still counts, so a busy node gives backpressure too', async () => {
  await using it = await serve()
  const turn = Promise.withResolvers<void>()
  vi.spyOn(it.node.scheduler, 'tryBegin').mockReturnValue(false)
  const enter = vi.spyOn(it.node.scheduler, 'enter').mockReturnValue(turn.promise)
  const socket = await ways.HTTP.open(it)
  socket.write(padding)
  socket.write(ways.HTTP.ending)
  await until(() => expect(enter).toHaveBeenCalled())
  expect(it.usageOf('request_bytes')).toBeGreaterThan(requestBytes)
  turn.resolve()
  expect(String(await once(socket, 'data'))).toContain(ways.HTTP.answer)
  expect(it.usageOf('request_bytes')).toBe(0)
})

test.each(Object.entries(ways))('a request over %s that is abandoned stops counting', async (_name, way) => {
  await using it = await serve()
  const socket = await way.open(it)
  socket.write(padding)
  await until(() => expect(it.usageOf('request_bytes')).toBeGreaterThan(requestBytes / 2))
  socket.destroy()
  await until(() => expect(it.usageOf('request_bytes')).toBe(0))
})

test('at the limit, the caller that holds the most loses requests, and others are not paused', () => {
  const unfinished = new UnfinishedRequests()
  const events: string[] = []
  const hold = (caller: string): void =>
    unfinished
      .track(caller, { setPaused: () => events.push(`pause ${caller}`), evict: () => events.push(`evict ${caller}`) })
      .hold(requestBytes)
  for (let count = 0; count < 300; count++) hold('eve')
  hold('ada')
  expect(new Set(events)).toEqual(new Set(['pause eve', 'evict eve']))
  expect([...unfinished.taken()].reduce((sum, [, bytes]) => sum + bytes, 0)).toBeLessThanOrEqual(maxUnfinishedBytes)
})

test('the heartbeats of an idle stream do not count as an unfinished request', async () => {
  await using it = await serve()
  await using stream = await StreamClient.open(it.url, { headers: { authorization: it.authorization } })
  for (let count = 0; count < 100; count++) {
    stream.socket.ping()
    await once(stream.socket, 'pong')
  }
  expect(it.usageOf('request_bytes')).toBe(0)
})

const lateWrite = { space: 's', key: 'late', operation: { type: 'register', op: 'set', value: 1 } }

test('a request whose body arrives after a revocation is refused', async () => {
  await using it = await serve()
  const body = JSON.stringify(lateWrite)
  const socket = post(it, '/v1/call/op', body.length)
  await until(() => expect(it.usageOf('connections')).toBe(1))
  it.revoke()
  socket.write(body)
  expect(String(await once(socket, 'data'))).toContain('401 Unauthorized')
  expect(it.node.space('s').has('late')).toBe(false)
})

test.each(['HTTP', 'the stream'])(
  'a write over %s that waited fails if its token was revoked meanwhile',
  async (way) => {
    const [arrived, opened] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    let pause: Promise<void> | undefined = opened.promise
    const gate = (): Promise<void> | undefined => {
      arrived.resolve()
      return pause
    }
    await using it = await serve([{ name: 'gate', loadServiceHooks: async () => ({ gateWrites: () => gate }) }])
    const headers = { authorization: it.authorization }
    await using stream = await StreamClient.open(it.url, { headers })
    if (way !== 'HTTP') stream.send({ id: 1, do: 'op', ...lateWrite })
    const ended = way === 'HTTP' ? it.request('POST', '/v1/call/op', { headers, body: lateWrite }) : stream.closed
    await arrived.promise
    it.revoke()
    pause = undefined
    opened.resolve()
    expect(await ended).toMatchObject(way === 'HTTP' ? { status: 401 } : { reason: 'unauthenticated' })
    expect(it.node.space('s').has('late')).toBe(false)
  },
)
