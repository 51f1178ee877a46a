/** Two connected nodes over HTTP: visibility of writes, verification, and waiting for peers. */
import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { expect, test, vi } from 'vitest'
import { FaultyStore } from '../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store-interface.ts'
import { openWsTransport } from '../../transport/ws.ts'
import { openComposed } from '../../open/features.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { TokenStore } from '../auth/tokens.ts'
import {
  serveNode,
  temporaryDir,
  type TestResponse,
  type ServedNode,
} from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

async function member(
  join: readonly string[] = [],
  store: Store = openMemoryStore(),
  tokens?: TokenStore,
): Promise<ServedNode> {
  const node = await openComposed({
    store,
    agent: 'local',
    durability: 'memory',
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
    cacheBytes: 2 ** 25,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
    network: {
      transports: [openWsTransport({ listen: ['ws://127.0.0.1:0'] })],
      join,
      zone: '',
      fleet: 'f1ee7f1ee7f1ee70',
      holds: () => true,
    },
  })
  return serveNode(node, tokens && { tokens })
}

test('the status reports write latency, and when all nodes were last verified as equal', async () => {
  await using folder = await temporaryDir()
  await using a = await serveNode(await openNodeWithPlugins({ dir: folder.path('a'), listen: 'ws://127.0.0.1:0' }))
  const status = async (): Promise<TestResponse['body']> => (await a.request('GET', '/v1/status')).body
  const space = a.node.space('s')
  await space.as({ durability: 'disk' }).register('k').set(0).durable
  expect(await status()).toMatchObject({
    name: hostname(),
    latency: { disk: { medianMs: expect.any(Number) as number } },
  })
  expect(await status()).not.toHaveProperty('verified')
  await using b = await openNodeWithPlugins({
    memory: true,
    listen: 'ws://127.0.0.1:0',
    join: a.node.status().addresses,
  })
  await b.synced()
  expect((await a.request('GET', '/v1/verify')).body).toMatchObject({ equal: true })
  const before = Date.now()
  expect(await status()).toMatchObject({ verified: { equal: true } })
  expect((await status())['verified']).toMatchObject({ atMs: expect.toSatisfy((at: number) => at <= before) as number })
})

test('a write that waited for a peer can be read there, and `verify` finds both nodes equal', async () => {
  await using a = await member()
  await using b = await member(a.node.status().addresses)
  while (a.node.peers.list().every(({ linked }) => !linked)) await new Promise((resolve) => setTimeout(resolve, 5))
  const path = '/v1/spaces/s/entries/k'
  const body = { type: 'register', op: 'set', value: 1 }
  const wrote = await a.request('POST', `${path}/ops?wait=peers:1`, { body })
  expect(wrote).toMatchObject({ status: 200, body: { durable: true, reached: { met: true, reached: [b.node.id] } } })
  const token = String(wrote.body['version'])
  expect(await b.request('GET', `${path}?after=${token}`)).toMatchObject({
    status: 200,
    body: { value: 1, version: token },
  })
  // The same state has the same version on both nodes, so a condition works on either.
  expect(await b.request('GET', path, { headers: { 'if-none-match': `"${token}"` } })).toMatchObject({ status: 304 })
  expect(await a.request('GET', `/v1/visibility?space=s&token=${token}`)).toMatchObject({
    body: { here: true, reached: [b.node.id], missing: [] },
  })
  expect(await b.request('GET', `/v1/visibility?space=s&token=${token}&wait=all`)).toMatchObject({
    body: { here: true, waited: { met: true } },
  })
  expect(await a.request('POST', `${path}/ops?wait=peers:2&timeout=50`, { body: { ...body, value: 2 } })).toMatchObject(
    {
      status: 202,
      body: { durable: true, reached: { met: false } },
    },
  )
  // A write that changes nothing waits until the state that it observed has replicated.
  expect(await a.request('POST', `${path}/ops?wait=peers:1`, { body: { ...body, value: 2 } })).toMatchObject({
    status: 200,
    body: { changed: false, reached: { met: true, reached: [b.node.id] } },
  })
  expect(await a.request('GET', '/v1/peers')).toMatchObject({
    body: { peers: [{ node: b.node.id, state: 'alive', linked: true, missing: { locally: 0 } }] },
  })
  expect(await a.request('GET', '/v1/verify')).toMatchObject({
    body: { equal: true, spaces: [{ space: 's', peers: [{ node: b.node.id, verdict: 'equal' }] }] },
  })
  expect(await b.request('POST', '/v1/sync?space=s')).toMatchObject({
    body: { sessions: [{ space: 's', peer: a.node.id }] },
  })
  // A probe must stay cheap with thousands of spaces, so it neither lists them nor compares each with each member.
  const perSpace = [vi.spyOn(b.node, 'status'), vi.spyOn(b.node.fleet, 'lag')]
  expect(await b.request('GET', '/readyz?gaps=0&lag=0&peers=1')).toMatchObject({ status: 200, body: { peers: 1 } })
  for (const spy of perSpace) expect(spy).not.toHaveBeenCalled()
  expect(await b.request('GET', '/readyz?peers=2')).toMatchObject({
    status: 503,
    body: { peers: 1, failed: ['peers'] },
  })
  expect(await a.request('GET', '/v1/status')).toMatchObject({
    body: { peers: [{ node: b.node.id }], fleet: { gaps: 0 } },
  })
  await b.node.close()
  while (a.node.peers.list()[0]?.state !== 'left') await new Promise((resolve) => setTimeout(resolve, 5))
  expect(await a.request('GET', '/v1/verify')).toMatchObject({
    body: { equal: false, spaces: [{ peers: [{ node: b.node.id, verdict: 'unreachable' }] }] },
  })
})

test('a token sees name collisions only for spaces that are visible to it', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using a = await member([], undefined, tokens)
  await using _fellow = await member(a.node.status().addresses)
  await using alone = await member()
  for (const name of ['open', 'secret']) {
    await a.node.space(name).flag('f').enable().reached({ peers: 1 })
    alone.node.space(name).flag('f').enable()
    await alone.node.deleteSpace(name)
    alone.node.space(name).flag('f').enable()
  }
  const { id } = alone.node
  const [address = ''] = alone.node.status().addresses
  a.node.driver.feed({ kind: 'discovered', node: id as NodeId, address })
  const collisions = (): readonly string[] | undefined =>
    a.node.peers.list().find(({ node }) => node === id)?.nameCollisions
  while (collisions()?.length !== 2) await new Promise((resolve) => setTimeout(resolve, 5))
  const { token } = tokens.create({ agent: 'agent-7', grants: [{ space: 'open', permissions: ['read'] }] })
  const headers = { authorization: `Bearer ${token}` }
  for (const path of ['/v1/peers', '/v1/status']) {
    const peers = (await a.request('GET', path, { headers })).body['peers'] as readonly { readonly node: string }[]
    expect(
      peers.find(({ node }) => node === id),
      path,
    ).toMatchObject({ nameCollisions: ['open'] })
  }
})

test('a write is sent to peers only after it is stored', async () => {
  const store = new FaultyStore(openMemoryStore())
  await using a = await member([], store)
  await using b = await member(a.node.status().addresses)
  const there = b.node.space('s')
  const until = async (condition: () => boolean): Promise<void> => {
    while (!condition()) await new Promise((resolve) => setTimeout(resolve, 5))
  }
  await a.node.space('s').counter('n').incr().durable
  await until(() => there.counter('n').get().value === 1)
  store.holdWrites()
  const write = (key: string, body: object): Promise<TestResponse> =>
    a.request('POST', `/v1/spaces/s/entries/${key}/ops`, { body, headers: { 'idempotency-key': key } })
  const added = write('n', { type: 'counter', op: 'incr', by: 1 })
  await until(() => a.node.space('s').counter('n').get().value === 2)
  // Many times the delay between the nodes.
  await new Promise((resolve) => setTimeout(resolve, 300))
  expect(there.counter('n').get().value).toBe(1)
  store.release()
  expect((await added).status).toBe(200)
  await until(() => there.counter('n').get().value === 2)
})
