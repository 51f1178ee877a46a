// @module-tag alone
/** A client with several nodes, some of which are killed, frozen, partitioned or behind. */
import { createServer as createHttpServer } from 'node:http'
import { afterEach, describe, expect, onTestFailed, test, vi } from 'vitest'
import { connect, type SkeinClient } from '../../../packages/client/index.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { defineSpace } from '../../../src/index.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/open/open.ts'
import { Replica } from '../../../src/replica/replica.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { freePort } from '../../cluster/ports.ts'
import { daemon, skein, type Daemon } from '../../support/cli/cli.test-kit.ts'
import { errorCode } from '../../support/client/client.test-kit.ts'
import { startProxy } from '../../support/client/proxy.test-kit.ts'
import { evictableFleet } from '../../support/node/eviction.test-kit.ts'
import { serveNode, temporaryDir } from '../../support/service/http/server.test-kit.ts'

afterEach(() => void vi.restoreAllMocks())

/** Starts a fleet of daemons, and waits until they have synced. */
async function daemons(count: number) {
  const folder = await temporaryDir()
  const freeAddresses = () => Array.fromAsync({ length: count }, async () => `127.0.0.1:${await freePort()}`)
  const [listen, http] = [await freeAddresses(), await freeAddresses()]
  const nodes: Daemon[] = []
  for (let index = 0; index < count; index++) {
    const join = index === 0 ? [] : ['--join', `ws://${listen[0]}`]
    const addresses = ['--listen', listen[index] as string, '--http', http[index] as string]
    nodes[index] = await daemon(['--dir', folder.path(`node-${index}`), ...addresses, ...join])
  }
  const urls = http.map((address) => `http://${address}`)
  for (const node of urls) {
    await using client = await connect({ node, timeoutMs: 60_000 })
    await client.synced({ timeoutMs: 60_000 })
  }
  const close = async (): Promise<void> => {
    await Promise.all(nodes.map((node) => node.stop('SIGKILL')))
    await folder[Symbol.asyncDispose]()
  }
  const serving = (client: SkeinClient): number => nodes.findIndex(({ ready }) => ready.node === client.node)
  return { nodes, urls, serving, [Symbol.asyncDispose]: close }
}

/** Serves each node behind a proxy, which a test closes to make that node fail for the client alone. */
async function serveAll(nodes: readonly SkeinNode[]) {
  const servers = await Promise.all(nodes.map((node) => createHttp({ node, auth: 'none', port: 0 })))
  const proxies = await Promise.all(servers.map(({ port }) => startProxy(port)))
  const fail = async (index: number): Promise<void> => proxies[index]?.[Symbol.asyncDispose]()
  const close = async (): Promise<void> => {
    await Promise.all(proxies.map((_, index) => fail(index)))
    await Promise.all(servers.map((server) => server.close()))
  }
  return { proxies, urls: proxies.map(({ url }) => url), fail, [Symbol.asyncDispose]: close }
}

describe('with two daemons', () => {
  test(
    'a frozen node is left, watches and live queries resume, and calls fail once no node is left',
    { tags: 'nightly' },
    async ({ skip }) => {
      skip(process.platform === 'win32', 'Windows has no SIGSTOP')
      await using fleet = await daemons(2)
      await using client = await connect({ node: fleet.urls.join(','), timeoutMs: 8_000 })
      const space = client.space('s')
      await space.record('card/1').set({ status: 'todo' }).reached({ peers: 1, timeoutMs: 60_000 })
      const watch = space.watch()
      const todo = space.watch({ prefix: 'card/', where: { status: 'todo' }, initial: true })
      await watch.ready
      expect([(await todo.next()).value, (await todo.next()).value]).toMatchObject([
        { key: 'card/1' },
        { kind: 'ready' },
      ])

      const frozen = fleet.serving(client)
      onTestFailed(() => console.error(fleet.nodes[frozen]?.log()))
      fleet.nodes[frozen]?.child.kill('SIGSTOP')
      const [inFlight, read] = [errorCode(space.counter('n').incr()), space.record('card/1').get()]
      expect([await inFlight, (await read).value]).toEqual(['outcome_unknown', { status: 'todo' }])
      expect((await space.counter('n').get()).value).toBe(0)
      await space.record('card/1').set({ status: 'done' })
      expect((await todo.next()).value).toMatchObject({ kind: 'leave', key: 'card/1' })
      expect((await watch.next()).value).toMatchObject({ kind: 'gap' })
      expect((await watch.next()).value).toMatchObject({ kind: 'change', key: 'card/1' })

      await fleet.nodes[1 - frozen]?.stop('SIGKILL')
      await expect.poll(() => client.state).toBe('disconnected')
      const calls = [space.counter('n').get(), space.counter('n').incr(), space.watch().ready]
      expect(await Promise.all(calls.map(errorCode))).toEqual(calls.map(() => 'peer_unreachable'))
      fleet.nodes[frozen]?.child.kill('SIGCONT')
      await expect.poll(() => client.state).toBe('connected')
    },
  )
})

test('a node that refuses a connection because it is closing is dialled again', async () => {
  let dials = 0
  await using closing = createHttpServer((_request, response) => {
    dials++
    response.writeHead(503, { connection: 'close' }).end('{"code":"closed"}')
  })
  await new Promise<void>((resolve) => closing.listen(0, '127.0.0.1', resolve))
  const { port } = closing.address() as { readonly port: number }
  const refused = Promise.withResolvers<unknown>()
  await using _client = await connect({ node: `http://127.0.0.1:${port}`, timeoutMs: 0, onEvent: refused.resolve })
  expect(await refused.promise).toMatchObject({ kind: 'disconnected', error: { code: 'peer_unreachable' } })
  await expect.poll(() => dials).toBeGreaterThan(1)
})

describe('an evicted node', () => {
  test('is left by a client with its watches and waiting calls, and a client without another node says why it fails', async () => {
    await using fleet = await evictableFleet()
    await using client = await connect({ node: fleet.urls, timeoutMs: 60_000 })
    await using alone = await connect({ node: fleet.urls[0], timeoutMs: 60_000 })
    const space = client.space('s')
    await space.record('card/1').set({ status: 'todo' }).reached({ peers: 1, timeoutMs: 60_000 })
    const [watch, lonely] = [space.watch(), alone.space('s').watch()]
    const todo = space.watch({ prefix: 'card/', where: { status: 'todo' }, initial: true })
    await Promise.all([watch.ready, lonely.ready])
    expect([(await todo.next()).value, (await todo.next()).value]).toMatchObject([{ key: 'card/1' }, { kind: 'ready' }])
    const waiting = space.tasks.next(['ship'], { waitMs: 50_000 })
    await space.record('card/1').get()
    expect(client.node).toBe(fleet.evicted.id)

    await fleet.evictFirst()
    await expect.poll(() => client.node).toBe(fleet.survivor.id)
    await space.record('card/1').set({ status: 'done' })
    expect((await todo.next()).value).toMatchObject({ kind: 'leave', key: 'card/1' })
    expect((await watch.next()).value).toMatchObject({ kind: 'gap' })
    expect((await watch.next()).value).toMatchObject({ kind: 'change', key: 'card/1' })
    await space.tasks.add('ship/1', { input: null })
    expect(await waiting).toMatchObject({ id: 'ship/1' })

    const rejection = { code: 'evicted', message: expect.stringContaining('was evicted') as string }
    await expect(lonely.next()).rejects.toMatchObject(rejection)
    await expect(alone.space('s').counter('n').get()).rejects.toMatchObject(rejection)
    await expect(alone.space('s').counter('n').incr()).rejects.toMatchObject(rejection)
  })

  test('is skipped by a command, and a command without another node says why it fails', async () => {
    await using fleet = await evictableFleet()
    await fleet.evictFirst()
    const run = (words: readonly string[], nodes: readonly string[]) =>
      skein(words, { environment: { SKEIN_NODE: nodes.join() } })
    const commands = [
      ['incr', 's', 'n'],
      ['get', 's', 'n'],
    ]
    for (const words of commands) expect(await run(words, fleet.urls)).toMatchObject({ code: 0 })
    for (const words of [...commands, ['watch', 's']]) {
      const { code, err } = await run(words, [fleet.urls[0]])
      expect([code, err]).toEqual([3, expect.stringContaining('was evicted')])
    }
    expect(fleet.survivor.space('s').counter('n').get().value).toBe(1)
  })
})

test('a call to a single node fails if that node is frozen', { tags: 'nightly' }, async () => {
  await using fleet = await daemons(1)
  await using client = await connect({ node: fleet.urls, timeoutMs: 5_000 })
  const counter = client.space('s').counter('n')
  fleet.nodes[0]?.child.kill('SIGSTOP')
  const codes = await Promise.all([counter.get(), counter.incr()].map(errorCode))
  expect(codes).toEqual(['peer_unreachable', 'outcome_unknown'])
})

test('the first write after an outage waits no longer than any other call', { tags: 'nightly' }, async () => {
  const it = await serveNode(await openNode({ memory: true }))
  await using writer = await connect({ node: it.server.url, timeoutMs: 3_000 })
  await using reader = await connect({ node: it.server.url, timeoutMs: 4_500 })
  await it[Symbol.asyncDispose]()
  await expect.poll(() => [writer.state, reader.state]).toEqual(['disconnected', 'disconnected'])
  const write = errorCode(writer.space('s').counter('n').incr()).then((code) => `write: ${code}`)
  const read = errorCode(reader.space('s').counter('n').get())
  expect(await Promise.race([write, read])).toBe('write: peer_unreachable')
})

test('a long poll outlasts the timeout, because its node is alive', { tags: 'nightly' }, async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  const events: string[] = []
  const { url } = it.server
  await using client = await connect({ node: [url, url], timeoutMs: 3_000, onEvent: ({ kind }) => events.push(kind) })
  expect(await client.space('s').tasks.next(['review'], { waitMs: 4_000 })).toBeUndefined()
  expect(events).toEqual(['connected'])
})

test('after a switch, an agent reads its own acknowledged writes or gets an error', { tags: 'nightly' }, async () => {
  await using fleet = await cluster(2)
  await using served = await serveAll(fleet.nodes)
  await using client = await connect({ node: served.urls })
  const [orders, jobs, other] = [client.space('orders'), client.space('jobs'), client.space('other')]
  await other.counter('n').incr()
  await fleet.converged()
  await fleet.partition([0], [1])
  await orders.record('o-1').set({ status: 'paid' })
  await jobs.tasks.add('ship/1', { input: 1 })
  await served.fail(0)

  const reads = [
    orders.record('o-1').get(),
    orders.query({ where: { status: 'paid' } }),
    orders.history('o-1'),
    Array.fromAsync(orders.entries()),
    jobs.tasks.get('ship/1'),
    orders.watch({ initial: true }).next(),
  ]
  expect(await Promise.all(reads.map(errorCode))).toEqual(reads.map(() => 'replica_behind'))
  expect((await other.counter('n').get()).value).toBe(1)
  expect((await orders.as({ local: true }).record('o-1').get()).exists).toBe(false)
  expect((await orders.as({ local: true }).watch({ initial: true }).next()).value).toMatchObject({ kind: 'ready' })
  // A deletion would find nothing to delete, and the record would return.
  expect(await errorCode(orders.record('o-1').delete())).toBe('replica_behind')
  // Other writes are not held up, and do not make the client forget what the node lacks.
  await orders.record('o-2').set({ status: 'new' })
  expect(await errorCode(orders.record('o-1').get())).toBe('replica_behind')

  await fleet.heal()
  await fleet.converged()
  expect((await orders.watch({ initial: true }).next()).value).toMatchObject({ kind: 'row', key: 'o-1' })
  expect((await orders.record('o-1').get()).value).toEqual({ status: 'paid' })
})

test('a request that writes is not repeated on another node', async () => {
  await using fleet = await cluster(2)
  const [first, second] = fleet.nodes
  await using served = await serveAll(fleet.nodes)
  await using client = await connect({ node: served.urls })
  const space = client.space('s')
  await space.tasks.add('ship/1', { input: 1 })
  const { attempt = '' } = (await space.tasks.next(['ship'], { waitMs: 30_000 })) ?? {}
  await fleet.converged()
  await fleet.partition([0], [1])
  Object.assign(served.proxies[0] as object, { deaf: true })
  const writes = [
    space.counter('n').incr(),
    client.call('op', { space: 's', key: 'n', operation: { type: 'counter', op: 'incr', by: 1 } }),
    space.tasks.finish('ship/1', attempt, { result: 1 }, (tx) => tx.counter('n').incr()),
  ].map(errorCode)
  await expect.poll(() => first.space('s').counter('n').get().value).toBe(3)
  await served.fail(0)
  expect(await Promise.all(writes)).toEqual(writes.map(() => 'outcome_unknown'))
  await fleet.heal()
  await fleet.converged()
  expect(second.space('s').counter('n').get().value).toBe(3)
})

test('a client moves to another holder of a space that its node does not hold', async () => {
  await using fleet = await cluster(3, { node: (index) => (index === 0 ? { spaces: ['mine'] } : {}) })
  await fleet.nodes[1].space('orders').counter('n').incr()
  await fleet.converged()
  await using served = await serveAll(fleet.nodes)
  await using client = await connect({ node: served.urls })
  const orders = client.space('orders')
  await orders.counter('n').incr().reached({ peers: 1 })
  const watch = orders.watch()
  await watch.ready
  const holder = fleet.nodes.findIndex(({ id }) => id === orders.access.session.node)
  await served.fail(holder)
  expect((await orders.counter('n').get()).value).toBe(2)
  expect((await watch.next()).value).toMatchObject({ kind: 'gap' })
  await orders.counter('n').incr()
  expect((await watch.next()).value).toMatchObject({ key: 'n' })
})

test(
  'a node that is catching up is left for another, or else fails the call in time',
  { tags: 'nightly' },
  async () => {
    await using host = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
    await host.space('s').counter('n').incr()
    vi.spyOn(Replica.prototype, 'receive').mockReturnValue('full')
    await using late = await openNode({ memory: true, join: host.status().addresses, joinTimeoutMs: 0 })
    await using served = await serveAll([late, host])
    await using client = await connect({ node: served.urls })
    const space = client.space('s')
    expect(await Promise.all([space.counter('n').get(), space.claim('c').acquire(1_000)])).toMatchObject([
      { value: 1 },
      { fence: 1 },
    ])
    await using alone = await connect({ node: served.urls.slice(0, 1), timeoutMs: 3_000 })
    expect(await errorCode(alone.space('s').counter('n').get())).toBe('catching_up')
  },
)

test('writes wait, in their order, until the node has joined its fleet', async () => {
  const listen = `ws://127.0.0.1:${await freePort()}`
  await using late = await serveNode(await openNode({ memory: true, join: listen, joinTimeoutMs: 0, observer: {} }))
  await using client = await connect({ node: late.server.url, timeoutMs: 30_000 })
  const space = client.space('s')
  const writes = [space.register('a').set(1), space.budget('b').grantOnce(5), space.register('a').set(2)]
  await client.call('status', {})
  await using host = await openNode({ memory: true, listen })
  await Promise.all(writes)
  await expect.poll(() => host.space('s').register('a').get().value).toBe(2)
})

test('rules and indexes are declared once the node has joined its fleet, and not before', async () => {
  const listen = `ws://127.0.0.1:${await freePort()}`
  await using late = await serveNode(await openNode({ memory: true, join: listen, joinTimeoutMs: 0, observer: {} }))
  await using client = await connect({ node: late.server.url, timeoutMs: 1_000 })
  client.space(
    's',
    defineSpace({ rules: [{ rule: 'unique', field: 'mail' }], indexes: [{ prefix: 'user/', fields: ['mail'] }] }),
  )
  expect(await errorCode(client.flush())).toBe('catching_up')
  expect(late.node.replica.spaces).toEqual([])
  await using host = await openNode({ memory: true, listen })
  const declared = async (): Promise<unknown> => [
    (await client.call('space', { space: 's' })).rules.version,
    (await client.call('indexes', { space: 's' })).indexes.length,
  ]
  await expect.poll(declared).toEqual([1, 1])
  await expect.poll(() => host.spaceNames()).toEqual(['s'])
})

test('a node that rejects the token is skipped, and connecting fails only if all do', async () => {
  await using open = await serveNode(await openNode({ memory: true }))
  await using folder = await temporaryDir()
  await using guarded = await daemon(['--dir', folder.path('data'), '--http-auth', 'token'])
  const wrong = { node: guarded.ready.http, token: 'wrong' }
  await using client = await connect({ node: [wrong, open.server.url] })
  expect(client.node).toBe(open.node.id)
  expect(await errorCode(connect({ node: [wrong, wrong] }))).toBe('unauthenticated')
  expect(await errorCode(connect({ node: [] }))).toBe('invalid_argument')
})
