/** Entries that are too large for one response are read in pages, and do not block other requests. */
import { connect as connectTo, type Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { connect } from '../../../packages/client/index.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { AgentSockets } from '../http/agent-sockets.ts'
import { serveNode, temporaryDir, type Requester } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { maxHttpUnreadBytes } from '../http/request-pipeline.ts'

const count = limits.readCells + 1
const items = Array.from({ length: count }, (_, at) => at)

async function pagesOf(request: Requester, path: string): Promise<readonly Readonly<Record<string, unknown>>[]> {
  const pages: Readonly<Record<string, unknown>>[] = []
  for (let cursor: string | undefined; pages.length === 0 || cursor !== undefined;) {
    const { status, body } = await request('GET', `${path}${cursor === undefined ? '' : `&cursor=${cursor}`}`)
    expect(status).toBe(200)
    pages.push(body)
    cursor = body['cursor'] as string | undefined
  }
  return pages
}

const adding: Readonly<Record<string, (space: SpaceHandle, some: readonly number[]) => unknown>> = {
  log: (space, some) => space.log('k').append(...some),
  set: (space, some) => space.set('k').add(...some),
  list: (space, some) => space.list('k').insert(some[0] ?? 0, ...some),
}

test.each(Object.keys(adding))(
  'a %s that is too large for one response is paginated',
  { tags: 'nightly' },
  async (type) => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    const space = it.node.space('s')
    for (let at = 0; at < count; at += 5000) adding[type]?.(space, items.slice(at, at + 5000))
    const value = space.read('k')?.value
    const path = '/v1/spaces/s/entries/k'
    const rejected = await it.request('GET', path)
    expect(rejected).toMatchObject({ status: 413, body: { code: 'response_too_large', details: { key: 'k' } } })
    expect(rejected.body['detail']).toContain('limit and cursor')
    const pages = await pagesOf(it.request, `${path}?limit=1000`)
    expect(pages.length).toBe(Math.ceil(count / 1000))
    expect(pages.flatMap((page) => page['value'])).toEqual(value)
    expect((await it.request('GET', '/v1/spaces/s/entries')).body['entries']).toMatchObject([
      { key: 'k', type, isLarge: true },
    ])
  },
)

test('a client assembles a large entry from its pages', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('s')
  for (let at = 0; at < count; at += 5000) space.set('k').add(...items.slice(at, at + 5000))
  const { value } = space.set('k').get()
  await using client = await connect({ node: it.server.url })
  const there = client.space('s')
  expect((await there.set('k').get()).value).toEqual(value)
  expect(await there.set('k').siblings()).toEqual(space.set('k').siblings())
  expect(await Array.fromAsync(there.entries())).toMatchObject([{ key: 'k', value }])
})

test('a large record is paginated only with `siblings`', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const record = it.node.space('s').record('r')
  for (let at = 0; at < count; at += 5000) {
    record.set(Object.fromEntries(items.slice(at, at + 5000).map((item) => [`field-${item}`, item])))
  }
  const path = '/v1/spaces/s/entries/r'
  expect(await it.request('GET', path)).toMatchObject({ status: 413, body: { code: 'response_too_large' } })
  expect(await it.request('GET', `${path}?limit=10`)).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
  const [first] = await pagesOf(it.request, `${path}?limit=1000&siblings=true`)
  expect(first).toMatchObject({ type: 'record', siblings: { length: 1000 } })
  await using client = await connect({ node: it.server.url })
  await expect(client.space('s').read('r')).rejects.toMatchObject({ code: 'response_too_large' })
})

test(
  'a long list is loaded incrementally, and later requests on the stream wait for it',
  { tags: 'nightly' },
  async () => {
    const folder = await temporaryDir()
    onTestFinished(() => folder[Symbol.asyncDispose]())
    const dir = folder.path('data')
    {
      await using node = await openNodeWithPlugins({ dir })
      const list = node.space('s').list('list')
      for (let at = 0; at < 40_000; at += 5000)
        list.insert(at, ...Array.from({ length: 5000 }, (_, i) => `item ${at + i}`))
      await node.flush()
    }
    await using it = await serveNode(await openNodeWithPlugins({ dir }))
    await using stream = await StreamClient.open(it.server.url)
    let turns = 0
    const turn = (): void => void (turns++, (next = setImmediate(turn)))
    let next = setImmediate(turn)
    stream.send(
      {
        id: 1,
        do: 'op',
        space: 's',
        key: 'list',
        operation: { type: 'list', op: 'insert', at: 0, values: ['first'] },
        wait: 'none',
      },
      { id: 2, do: 'op', space: 's', key: 'done', operation: { type: 'flag', op: 'enable' }, wait: 'none' },
      { id: 3, do: 'get', space: 's', key: 'list', limit: 1 },
    )
    const order: unknown[] = []
    using watch = Object.assign(it.node.space('s').watch(), { [Symbol.dispose]: () => void watch.return() })
    for (let left = 2; left > 0; left--) order.push(((await watch.next()).value as { readonly key: string }).key)
    clearImmediate(next)
    expect(order).toEqual(['list', 'done'])
    expect(turns).toBeGreaterThan(5)
    expect(await stream.take(({ id }) => id === 3)).toMatchObject({ ok: { value: ['first'] } })
  },
)

test(
  'if unread responses use too much memory, the caller with the most loses its oldest',
  { tags: 'nightly' },
  async ({ skip }) => {
    skip(process.platform === 'win32', 'Windows has no sockets for agents')
    const folder = await temporaryDir()
    onTestFinished(() => folder[Symbol.asyncDispose]())
    // Unix sockets have small, fixed buffers. Those of TCP can grow to hold a whole response, which then counts as read.
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }), {
      socketPath: folder.path('node.sock'),
    })
    const agents = new AgentSockets(folder.dir)
    await agents.open(
      new Map(['greedy', 'modest'].map((agent) => [agent, [{ space: 's', prefix: '', permissions: ['read'] }]])),
    )
    const value = 'v'.repeat(limits.valueBytes - 5)
    const record = it.node.space('s').record('r')
    const wide = 15
    for (let at = 0; at < wide; at++) record.set({ [`field-${at}`]: value })
    const opened = async (agent: string): Promise<Socket> => {
      const socket = connectTo(agents.pathOf(agent))
      onTestFinished(() => void socket.destroy())
      socket.on('error', () => undefined)
      socket.write('GET /v1/spaces/s/entries/r HTTP/1.1\r\nhost: localhost\r\n\r\n')
      // Without a listener for data, a socket stops reading once its own small buffer is full.
      await expect.poll(() => socket.bytesRead).toBeGreaterThan(0)
      return socket
    }
    const other = await opened('modest')
    const responseBytes = wide * value.length
    const maxBuffered = Math.floor(maxHttpUnreadBytes / responseBytes)
    // One at a time, because a request that is still queued would be rejected instead, and keep its connection.
    const sockets: Socket[] = []
    while (sockets.length < maxBuffered + 5) sockets.push(await opened('greedy'))
    const held = () =>
      it.server.usage().find(({ resource, caller }) => resource === 'connections' && caller === 'agent:greedy')
    await expect.poll(() => held()?.count).toBe(maxBuffered - 1)
    let bytes = 0
    other.on('data', (piece) => (bytes += piece.length)).resume()
    await expect.poll(() => bytes).toBeGreaterThan(responseBytes)
    for (const socket of sockets) socket.destroy()
  },
)
