/** `GET /v1/replication`: its content, its permissions, and the limits on its size and cost. */
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { originId } from '../../crdt/version-vector.ts'
import { statusLimits, type ReplicationStatus } from '../../node/fleet/monitoring/replication-status-schema.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import type { Grant } from '../auth/permissions.ts'
import { TokenStore } from '../auth/tokens.ts'

const slowPoll = { timeout: 30_000, interval: 100 }
const inMemory = { node: { memory: true } } as const

test('every arriving change is a lag sample, and own writes are sampled repeatedly after one request', async () => {
  await using fleet = await cluster(2, inMemory)
  const [a, b] = fleet.nodes
  await a.space('s').counter('c').incr().reached()
  for (let count = 0; count < 200; count++) b.space('s').counter('c').incr()
  await fleet.converged()
  const { history } = await a.replication.status()
  expect(history?.arrival.total?.count).toBe(200)
  expect(history?.acknowledged.total).toBeUndefined()
  await vi.waitFor(() => {
    a.space('s').counter('c').incr()
    expect(a.writeLatency.acknowledged.total(a.now())?.count).toBeGreaterThanOrEqual(3)
  }, slowPoll)
})

test('a token sees only its spaces and keys, and the measurements only if it may read all spaces', async () => {
  await using fleet = await cluster(2, inMemory)
  const [a, b] = fleet.nodes
  for (const space of ['open', 'secret']) await a.space(space).counter('c').incr().reached()
  await fleet.partition([0], [1], { mode: 'reset' })
  await vi.waitFor(() => expect(b.machine.links.count).toBe(0), slowPoll)
  for (const space of ['open', 'secret']) for (const key of ['mine/1', 'theirs/1']) b.space(space).counter(key).incr()
  await b.flush()
  await fleet.heal()
  await fleet.converged()

  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using served = await serveNode(a, { tokens })
  const ask = (grant: Grant, query = '') => {
    const headers = { authorization: `Bearer ${tokens.create({ agent: 'ann', grants: [grant] }).token}` }
    return served.request('GET', `/v1/replication${query}`, { headers })
  }
  const all = (await ask({ space: '*', prefix: '', permissions: ['read'] })).body as unknown as ReplicationStatus
  expect(all.history).toBeDefined()
  expect(all.sessions).toContainEqual(
    expect.objectContaining({ space: 'secret', peer: b.id, newDeltas: 2, keys: ['mine/1', 'theirs/1'] }),
  )
  const reader: Grant = { space: 'open', prefix: 'mine/', permissions: ['read'] }
  const { body } = await ask(reader)
  expect(body).toMatchObject({ spaceCount: 1, clocks: { space: 'open' } })
  expect(body['sessions']).toContainEqual(expect.objectContaining({ newDeltas: 2, keys: ['mine/1'] }))
  expect(JSON.stringify(body)).not.toMatch(/secret|theirs|history/)
  expect((await ask(reader, '?space=secret')).status).toBe(403)
  expect((await ask({ ...reader, permissions: ['write'] }, '?space=open')).status).toBe(403)
  expect((await ask({ ...reader, space: '*' }, '?space=absent')).status).toBe(404)
})

test('with many nodes, origins and spaces, the status is bounded and keeps what is lacking most', async () => {
  await using fleet = await cluster(1, inMemory)
  const [node] = fleet.nodes
  for (let index = 0; index < 60; index++) node.space(`space-${index}`)
  const ids = Array.from({ length: 300 }, (_, index) => index.toString(16).padStart(16, '0') as NodeId)
  const vector = new Map(ids.map((id, index) => [originId(id + id), index + 1]))
  node.replica.frontier.roster = ids
  node.peers.load(ids.map((id) => ({ node: id, address: '', lastMs: 0, onRoster: true })))
  for (const id of ids) node.replica.frontier.note(node.replica.open('space-59').id, id, vector)

  const { clocks, ...status } = await node.replication.status({ space: 'space-59' })
  expect(status).toMatchObject({ nodeCount: 301, unreachable: { count: 300 }, spaceCount: 60 })
  expect([status.nodes.length, status.spaces.length]).toEqual([statusLimits.nodes, statusLimits.spaces])
  expect(status.spaces.map(({ name }) => name)).toContain('space-59')
  expect([clocks?.originCount, clocks?.origins.length]).toEqual([300, statusLimits.origins])
  expect(Math.min(...(clocks?.origins ?? []).map(({ newest }) => newest))).toBe(301 - statusLimits.origins)
  // The total covers the origins that are not listed, too.
  expect(clocks?.replicas.slice(0, 2)).toMatchObject([{ lacks: (300 * 301) / 2 }, { lacks: 0, stale: true }])
})

test('a flood of requests causes only a bounded number of requests to the peers', async () => {
  await using fleet = await cluster(1, inMemory)
  const [node] = fleet.nodes
  node.space('s')
  const refresh = vi.spyOn(node.fleet, 'refreshReports')
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0)
  const requests = Array.from({ length: 100 }, () => node.replication.status())
  clock.mockRestore()
  await Promise.all(requests)
  expect(refresh).toHaveBeenCalledTimes(21)
})
