/** `synced` and `reached` while members are partitioned, stopped, or do not replicate a space. */
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../../packages/testing/cluster/index.ts'
import type { SkeinNode } from '../../node.ts'

const brief = { timeoutMs: 200 }

function timeoutNaming(detail: 'nodes' | 'missing', ...nodes: SkeinNode[]): object {
  return { code: 'replication_timeout', details: { [detail]: nodes.map(({ id }) => id).toSorted() } }
}

test('[FL15] an isolated node is not synced, even once its peers count as dead', { tags: 'nightly' }, async () => {
  await using fleet = await cluster(3)
  const [a, b, c] = fleet.nodes
  await a.space('s').counter('n').incr(1).reached()
  await fleet.partition([0], { mode: 'reset' })
  b.space('s').counter('n').incr(1)
  await expect.poll(() => a.peers.list().map(({ state }) => state)).toEqual(['dead', 'dead'])

  await expect(a.synced(brief)).rejects.toMatchObject(timeoutNaming('nodes', b, c))
  await expect(a.synced(brief)).rejects.toThrow(`${b.id} (node-1: down or partitioned)`)
  await a.synced({ peers: 'alive' })
  for (const space of ['s', 'created during the partition']) {
    const receipt = a.space(space).counter('n').incr(1)
    await expect(receipt.reached(brief)).rejects.toMatchObject(timeoutNaming('missing', b, c))
    expect(await receipt.reached({ peers: 'alive' })).toEqual([])
  }

  await fleet.heal()
  await a.synced({ timeoutMs: 60_000 })
  for (const node of [a, b]) expect(node.space('s').counter('n').get().value).toBe(3)
})

test('[FL15] a partition that is not detected yet fails the wait too, even on a node without spaces', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await fleet.partition([0])
  await expect(a.synced(brief)).rejects.toMatchObject(timeoutNaming('nodes', b))
  // After a second, a peer that has not announced a new space no longer counts as one of its live replicas.
  const reached = a.space('new').counter('n').incr(1).reached({ timeoutMs: 1_500 })
  await expect(reached).rejects.toMatchObject(timeoutNaming('missing', b))
})

test('[FL3] `synced` includes a space that a peer has only just created', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await fleet.delay(20)
  await b.space('new').register('k').set(1).durable
  await a.synced()
  expect(a.space('new').register('k').get().value).toBe(1)
})

test('[FL15] a stopped member fails the wait until it is forgotten', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await fleet.stop(1)
  await expect.poll(() => a.peers.list()).toMatchObject([{ state: 'left', linked: false }])
  await expect(a.synced(brief)).rejects.toThrow(`${b.id} (node-1: stopped)`)
  await a.peers.forget(b.id)
  await a.synced()
})

test('[FL15] `reached` does not wait for a member that has declined the space, even while it is down', async () => {
  await using fleet = await cluster(3, { node: (index) => (index === 2 ? { spaces: ['other'] } : {}) })
  const [a, b] = fleet.nodes
  expect(await a.space('s').counter('n').incr(1).reached()).toEqual([b.id])
  await fleet.kill(2)
  expect(await a.space('s').counter('n').incr(1).reached()).toEqual([b.id])
})

test('a live member that does not replicate the space is not listed as missing a write', async () => {
  await using fleet = await cluster(2, { node: (index) => (index === 1 ? { spaces: ['other'] } : {}) })
  const [a] = fleet.nodes
  a.space('s').counter('n').incr(1)
  const dots = [{ origin: a.replica.origin, seq: 1 }]
  await expect.poll(() => a.fleet.visibility(a.replica.open('s'), dots)).toEqual({ reached: [], missing: [] })
})

test('a diskless member does not confirm in place of one with a disk', async () => {
  await using fleet = await cluster(3, { node: (index) => (index === 2 ? { memory: true } : {}) })
  const [a, b, job] = fleet.nodes
  const counter = a.space('s').counter('n')
  expect(await counter.incr().reached({ peers: 1 })).toEqual([b.id])
  expect(await counter.incr().reached({ peers: 2 })).toEqual([b.id, job.id].toSorted())

  await fleet.stop(1)
  const receipt = counter.incr()
  expect(await receipt.reached({ peers: 'alive' })).toEqual([job.id])
  await expect(receipt.reached({ peers: 1, ...brief })).rejects.toThrow('0 live peers replicate this space on a disk')
  await expect(a.synced({ peers: 1, ...brief })).rejects.toThrow('too few live peers')
})

test('an effect is taken without a timeout while a host is down and a diskless member is up', async () => {
  await using fleet = await cluster(3, { node: (index) => (index === 2 ? { memory: true } : {}) })
  const [a, , job] = fleet.nodes
  await a.space('s').tasks.add('pay/1', { input: 1, effect: { allowDuplicates: true } })
  await fleet.converged()
  await fleet.stop(1)
  await expect.poll(() => a.peers.list().map(({ state }) => state)).toContain('left')
  using reached = vi.spyOn(a.fleet, 'reached')
  await a.space('s').tasks.next(['pay'], { waitMs: 30_000 })
  expect(reached).toHaveResolvedWith([job.id])
})

test('an invalid `peers` is rejected', async () => {
  await using fleet = await cluster(1)
  const synced = fleet.nodes[0].synced({ peers: 'every' as 'all' })
  await expect(synced).rejects.toMatchObject({ code: 'invalid_argument' })
})
