/** A token whose grants change in the token file while its clients are connected. */
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { describe, expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/connect-from-node.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { hasPython, python } from '../../../test/support/python.test-kit.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { bearerOf, fileTokenOf, writeTokenFile } from '../../../test/support/service/token-file.test-kit.ts'
import { connectEditor, protocols, until } from '../../../test/support/service/yjs-clients.test-kit.ts'
import { whileAuthorized } from './authorization-timer.ts'

const token = fileTokenOf('ada')
const headers = bearerOf('ada')

async function serveShop() {
  await using stack = new AsyncDisposableStack()
  const file = stack.use(await writeTokenFile({ ada: ['read,write,work:shop'] }))
  const { node, server, request } = stack.use(
    await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: file.tokens }),
  )
  const shop = node.space('shop')
  for (const key of ['public/1', 'salary/1']) await shop.record(key).set({ n: 0 })
  const narrow = (): void => file.grant({ ada: ['read,write:shop/public/', 'work,read:shop/.skein/task/pack/'] })
  const waiting = (): number => server.usage().find(({ resource }) => resource === 'watches')?.count ?? 0
  return Object.assign(stack.move(), {
    node,
    service: server.service,
    file,
    shop,
    url: server.url,
    request,
    narrow,
    waiting,
  })
}

test('[W10] a change reaches what is open within a second, however the file and the stream are checked in turn', async () => {
  await using file = await writeTokenFile({ ada: ['read'] })
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'performance'], now: 0 })
  using restore = new DisposableStack()
  restore.defer(() => vi.useRealTimers())
  // The fake clock must pass the real time at which the file was first read.
  vi.advanceTimersByTime(3_600_000)
  const spaceOf = (): string | undefined => file.tokens.find(token)?.grants?.[0]?.space
  for (let changeMs = 0; changeMs < 2000; changeMs += 50) {
    const before = spaceOf()
    let isEnded = false
    const recheck = (): void => expect(spaceOf()).toBe(before)
    whileAuthorized(recheck, () => (isEnded = true))
    for (let ms = 0; ms < changeMs + 1000; ms += 10) {
      // Other requests decide when the file is read.
      spaceOf()
      if (ms === changeMs) file.grant({ ada: [`read:s${changeMs}`] })
      vi.advanceTimersByTime(10)
    }
    expect(isEnded, `a change after ${changeMs} ms`).toBe(true)
  }
})

test('[W10] the client keeps the watches, live queries and waits that are still allowed, and fails the others', async () => {
  await using it = await serveShop()
  await using client = await connect({ node: it.url, token })
  const shop = client.space('shop')
  const kept = shop.watch({ prefix: 'public/', values: true })
  const keptQuery = shop.watch({ prefix: 'public/', initial: true })
  const lost = [shop.watch({ values: true }), shop.watch({ prefix: 'salary/', initial: true })]
  await Promise.all([kept, keptQuery, ...lost].map(({ ready }) => ready))
  const keptWait = shop.tasks.next(['pack'], { waitMs: 60_000 })
  const lostWait = shop.tasks.next(['pay'], { waitMs: 60_000 })
  await expect.poll(it.waiting).toBe(6)

  it.narrow()
  const outcomes = await Promise.allSettled([...lost.map((watch) => Array.fromAsync<unknown>(watch)), lostWait])
  expect(outcomes).toMatchObject(Array(3).fill({ reason: { code: 'forbidden' } }))
  await shop.record('public/1').set({ n: 1 })
  await it.shop.tasks.add('pack/1', { input: 1 })
  expect(await keptWait).toMatchObject({ id: 'pack/1' })
  expect((await kept.next()).value).toMatchObject({ key: 'public/1', value: { n: 1 } })
  for await (const event of keptQuery) if (JSON.stringify(event).includes('"n":1')) break
})

test.runIf(hasPython)('[W10] the Python client does the same', async () => {
  await using it = await serveShop()
  using run = python({ SKEIN_NODE: it.url, SKEIN_TOKEN: token })
  await run('shop = connect().space("shop")')
  await run('kept, lost = [shop.watch(prefix, values=True) for prefix in ("public/", "")]')
  await run('kept_query, lost_query = [shop.watch(prefix, initial=True) for prefix in ("public/", "salary/")]')
  await run('[watch.ready() for watch in (kept, lost, kept_query, lost_query)]')
  await run('from concurrent.futures import ThreadPoolExecutor; pool = ThreadPoolExecutor()')
  await run('kept_wait, lost_wait = [pool.submit(shop.tasks.next, [name], wait_ms=60_000) for name in ("pack", "pay")]')
  await expect.poll(it.waiting).toBe(6)

  it.narrow()
  for (const source of ['list(lost)', 'list(lost_query)', 'lost_wait.result()'])
    expect(await run(source), source).toMatchObject({ code: 'forbidden' })
  await run('shop.record("public/1").set({"n": 1})')
  await it.shop.tasks.add('pack/1', { input: 1 })
  expect(await run('kept_wait.result().id')).toBe('pack/1')
  expect(await run('next(kept).value')).toEqual({ n: 1 })
  expect(await run('any(event.to_dict().get("value") == {"n": 1} for event in kept_query)')).toBe(true)
})

test('[W10] an event stream and a long poll end', async () => {
  await using it = await serveShop()
  const events = await fetch(`${it.url}/v1/watch?space=shop&values=true`, { headers })
  const changes = (body: object) =>
    it.request('POST', '/v1/call/changes', { headers, body: { space: 'shop', ...body } })
  const poll = changes({ since: (await changes({})).body['token'], waitMs: 60_000 })
  await expect.poll(it.waiting).toBe(1)

  it.narrow()
  await expect(events.text()).rejects.toThrow('terminated')
  await expect.poll(it.waiting).toBe(0)
  expect((await poll).body).toMatchObject({ changes: [] })
})

test('[W10] a watch that was opened under wider grants does not outlast the return to the first ones', async () => {
  await using it = await serveShop()
  const start = ['read:shop/public/']
  const watch = { do: 'watch', space: 'shop', prefix: 'salary/' }
  const grant = async (grants: readonly string[], status: number): Promise<void> => {
    it.file.grant({ ada: grants })
    const read = () => it.request('GET', '/v1/spaces/shop/entries/salary%2F1', { headers })
    await expect.poll(async () => (await read()).status).toBe(status)
  }
  await grant(start, 403)
  await using stream = await StreamClient.open(it.url, { headers })
  await grant(['read'], 200)
  await Promise.race([stream.request(watch), stream.closed])
  await grant(start, 403)
  expect(await stream.closed).toEqual({ code: 1008, reason: 'aborted' })
})

describe.each(protocols)('%s', (protocol) => {
  test('[W10] an editor reconnects to a document that is still allowed, and loses the other', async () => {
    await using it = await serveShop()
    const open = (key: string) => connectEditor(protocol, it.url, { space: 'shop', key, token })
    using kept = open('public/notes')
    using lost = open('salary/notes')
    await until(() => expect([kept.isSynced, lost.isSynced]).toEqual([true, true]))

    it.narrow()
    await until(() => expect(lost.endings.at(-1)).toMatch(/ forbidden$/))
    await until(() => expect(kept.endings).toEqual(['1013 aborted']))
    for (const editor of [kept, lost]) editor.type('typed ')
    await it.shop.text('salary/notes').append('raise')
    await until(() => expect(it.shop.text('public/notes').get().value).toBe('typed '))
    expect([lost.text.toString(), it.shop.text('salary/notes').get().value]).toEqual(['typed ', 'raise'])
  })
})

test('[W10] an MCP subscription ends, and a new one covers what is still allowed', async () => {
  await using it = await serveShop()
  await using stack = new AsyncDisposableStack()
  const client = new Client({ name: 'codex', version: '1' }, { versionNegotiation: { mode: { pin: '2026-07-28' } } })
  await client.connect(new StreamableHTTPClientTransport(new URL(`${it.url}/mcp`), { requestInit: { headers } }))
  stack.defer(() => client.close())
  const updated: string[] = []
  client.setNotificationHandler('notifications/resources/updated', ({ params }) => void updated.push(params.uri))
  const [kept = '', lost = ''] = ['public/1', 'salary/1'].map((key) => `skein://entries/shop/${key}`)
  await client.listen({ resourceSubscriptions: [kept, lost] })

  it.narrow()
  await expect.poll(it.waiting).toBe(0)
  await client.listen({ resourceSubscriptions: [kept] })
  for (const key of ['salary/1', 'public/1']) await it.shop.record(key).set({ n: 1 })
  await expect.poll(() => updated).toEqual([kept])
})

test('[W10] an action that waits for replication succeeds, and shows nothing that was written meanwhile', async () => {
  await using it = await serveShop()
  it.file.grant({ ada: ['read,resolve:shop'] })
  const { result: conflict } = it.node.conflicts.raise({ space: 'shop', keys: ['salary/1'], reason: 'too low' })
  const call = (name: string, body: object = {}) =>
    it.request('POST', `/v1/call/${name}`, { headers, body: { conflict, ...body } })
  await expect.poll(async () => (await call('ack')).status).toBe(200)
  const replicated = Promise.withResolvers<void>()
  const { fleet } = it.service
  const reached = fleet.reached.bind(fleet)
  const waits = vi
    .spyOn(fleet, 'reached')
    .mockImplementation((...args) => replicated.promise.then(() => reached(...args)))
  const response = call('assign', { to: 'bob', wait: 'all' })
  await expect.poll(() => waits).toHaveBeenCalled()

  it.narrow()
  await expect.poll(async () => (await call('conflict')).status).toBe(403)
  await it.shop.record('salary/1').set({ n: 'secret' })
  replicated.resolve()
  const { status, body } = await response
  expect([status, body['changed']]).toEqual([200, true])
  expect(JSON.stringify(body)).not.toContain('secret')
})
