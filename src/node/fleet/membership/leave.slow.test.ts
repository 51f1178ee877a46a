/** Members that leave, are forgotten or are diskless, on real nodes. */
import { randomBytes } from 'node:crypto'
import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../../packages/testing/cluster/index.ts'
import type { SkeinNode } from '../../node.ts'
import { openNode } from '../../../open/open.ts'

const brief = { timeoutMs: 300 }
const longTimeout = { timeoutMs: 60_000 }
const smallLog = { log: { retentionBytes: 10_000 } }

const peersOf = (node: SkeinNode): string[] => node.peers.list().map((peer) => peer.node)
const idsOf = (...nodes: SkeinNode[]): string[] => nodes.map(({ id }) => id).toSorted()
const isVerified = async (node: SkeinNode): Promise<boolean> =>
  (await node.verify(longTimeout)).spaces.every(({ equal }) => equal)

/** Overwrites one key with 200 kB in all, and returns the size of the log after pruning. */
async function fillLog(node: SkeinNode): Promise<number> {
  const space = node.space('s')
  for (let at = 0; at < 100; at++) space.register('blob').set(randomBytes(1_000).toString('hex'))
  await node.synced({ peers: 'alive', ...longTimeout })
  await node.prune()
  return node.status().spaces[0]?.logBytes ?? Infinity
}

test('a node without a fleet refuses to leave', async () => {
  await using node = await openNode({ memory: true })
  await expect(node.leave()).rejects.toMatchObject({ code: 'invalid_operation' })
})

test('[FL18] a diskless node that has closed holds back no log, and is no longer a member anywhere', async () => {
  await using fleet = await cluster(3, { node: (index) => (index === 2 ? { memory: true } : smallLog) })
  const [a, b, job] = fleet.nodes
  await job.space('s').record('job').set({ status: 'done' }).reached()
  expect(a.peers.list().find(({ node }) => node === job.id)).toMatchObject({ diskless: true, onRoster: false })
  await fleet.stop(2)

  await expect.poll(() => [peersOf(a), peersOf(b)]).toEqual([[b.id], [a.id]])
  expect(await fillLog(a)).toBeLessThanOrEqual(smallLog.log.retentionBytes)
  await a.synced(longTimeout)
  expect(await isVerified(a)).toBe(true)
  expect(peersOf(await fleet.restart(0))).toEqual([b.id])
})

test('[G21] a wait for all replicas reaches the jobs of other hosts, and jobs do not wait for each other', async () => {
  const host = { memory: true, listen: 'ws://127.0.0.1:0' } as const
  await using a = await openNode(host)
  await using b = await openNode({ ...host, join: a.status().addresses })
  const options = { memory: true, join: a.status().addresses, listen: [] } as const
  await using job = await openNode(options)
  await using other = await openNode(options)
  await expect.poll(() => [peersOf(b).length, peersOf(job).length], { timeout: 60_000 }).toEqual([3, 3])
  expect(await b.space('s').record('b').set({ n: 1 }).reached(longTimeout)).toEqual(idsOf(a, job, other))
  expect(await b.fleet.barrier(b.replica.open('s'), longTimeout)).toEqual([])
  expect(await job.space('s').record('job').set({ n: 1 }).reached(longTimeout)).toEqual(idsOf(a, b))
})

test('[FL18] `synced` names a diskless node that was killed, until it is dropped', { tags: 'nightly' }, async () => {
  const now = Date.now.bind(Date)
  let aheadMs = 0
  using _clock = vi.spyOn(Date, 'now').mockImplementation(() => now() + aheadMs)
  await using host = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  const job = await openNode({ memory: true, join: host.status().addresses, listen: [] })
  await job.space('s').record('job').set({ status: 'running' }).reached(longTimeout)
  // Without its transports, the node cannot announce that it closes.
  await Promise.all(job.driver.transports.map((transport) => transport.close()))
  await job.close()
  await expect.poll(() => host.peers.list(), { timeout: 60_000 }).toMatchObject([{ state: 'dead' }])
  await expect(host.synced(brief)).rejects.toMatchObject({ details: { nodes: [job.id] } })
  expect(await host.fleet.barrier(host.replica.open('s'), brief)).toEqual([job.id])

  // A jump of less than 10 s does not count as a suspension of the process.
  for (; aheadMs <= 35_000; aheadMs += 5_000) host.driver.feed({ kind: 'timer' })
  expect(peersOf(host)).toEqual([])
  await host.synced(brief)
})

test('[FL19] one `forget` serves the fleet, including a host that is down, and can be repeated', async () => {
  await using fleet = await cluster(4)
  const [a, b, c, lost] = fleet.nodes
  await a.space('s').counter('n').incr(1).reached()
  await Promise.all([fleet.stop(2), fleet.kill(3)])
  await expect.poll(() => a.peers.list().filter(({ linked }) => linked)).toHaveLength(1)

  expect(await a.peers.forget('node-3')).toEqual([lost.id])
  await expect.poll(() => b.peers.roster.toSorted()).toEqual(idsOf(a, c))
  for (const member of ['node-3', lost.id]) expect(await b.peers.forget(member)).toEqual([lost.id])
  await expect(a.peers.forget('node-9')).rejects.toMatchObject({ code: 'not_found' })
  for (const member of ['node-0', a.id, 'node-1'])
    await expect(a.peers.forget(member)).rejects.toMatchObject({ code: 'invalid_argument' })

  // The record survives a restart of the only node that can pass it on.
  await Promise.all([fleet.stop(0), fleet.stop(1)])
  await fleet.restart(1)
  const returned = await fleet.restart(2)
  await expect.poll(() => returned.peers.roster.toSorted()).toEqual(idsOf(a, b))
})

test('[FL20] [FL21] a forgotten host returns below the log with its own writes, and deleted data stays deleted', async () => {
  await using fleet = await cluster(2, { node: smallLog })
  const [a, b] = fleet.nodes
  await a.space('s').register('doomed').set('old').reached()
  await fleet.partition([0], { mode: 'reset' })
  await expect.poll(() => a.peers.list()).toMatchObject([{ linked: false }])
  await a.peers.forget(b.id)
  a.space('s').register('doomed').delete()
  b.space('s').counter('only on b').incr(7)
  for (const node of [a, b]) {
    for (let at = 0; at < 100; at++) node.space('s').register('blob').set(randomBytes(1_000).toString('hex'))
    await node.prune()
    // The second node still waits for the first, and no other node has its writes.
    expect(node.status().spaces[0]?.logBytes).toBeLessThanOrEqual(4 * smallLog.log.retentionBytes)
  }

  await fleet.heal()
  await fleet.converged()
  for (const node of [a, b]) {
    expect(node.space('s').counter('only on b').get().value).toBe(7)
    expect(node.space('s').register('doomed').get().exists).toBe(false)
  }
  expect(a.peers.roster).toEqual([b.id])
})

test('[FL22] hosts leave one after the other, and the last has all writes and budget rights', async () => {
  await using fleet = await cluster(3)
  const [a, b, c] = fleet.nodes
  await c.space('s').budget('money').grant(100).reached()
  // Only the second node can inherit the rights, and it never uses the budget itself.
  await fleet.partition([0], [2], { mode: 'reset' })
  c.space('s').register('last').set('unflushed')
  expect(await c.leave(longTimeout)).toEqual({ node: c.id, confirmedBy: [b.id], keptBudgets: [] })
  expect([c.hasLeft, c.status().state]).toEqual([true, 'closed'])
  expect(await b.leave(longTimeout)).toMatchObject({ confirmedBy: [a.id], keptBudgets: [] })

  await expect.poll(() => peersOf(a)).toEqual([])
  expect(a.space('s').register('last').get().value).toBe('unflushed')
  await a.space('s').budget('money').spend(100).durable

  const returned = await fleet.restart(1)
  await expect.poll(() => a.peers.roster).toEqual([b.id])
  await returned.synced(longTimeout)
  expect(await isVerified(a)).toBe(true)
})

test('[FL22] a node stays a member if no host can take over, and a diskless peer does not count', async () => {
  const options = [{}, { spaces: ['shared'] }, { memory: true }]
  await using fleet = await cluster(3, { node: (index) => options[index] ?? {} })
  const [a, b] = fleet.nodes
  for (const name of ['shared', 'private']) await a.space(name).counter('n').incr(1).reached()
  // The error differs if the other host answers late.
  const leave = () => a.leave({ timeoutMs: 1_500 }).catch((error: unknown) => error)
  await expect.poll(leave).toMatchObject({ details: { spaces: ['private'] } })
  await fleet.partition([0])
  await expect(a.leave(brief)).rejects.toThrow('no host that stays in the fleet responded')
  await a.space('shared').counter('n').incr(1).durable
  expect(b.peers.roster).toEqual([a.id])
})

test('[FL22] the last two hosts cannot both leave, and one that fails is a member again', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await a.space('s').counter('n').incr(1).reached()
  await fleet.delay(100)
  const outcomes = await Promise.allSettled([a, b].map((node) => node.leave({ timeoutMs: 2_000 })))
  const remaining = [a, b].filter((_, at) => outcomes[at]?.status === 'rejected')
  expect(remaining).not.toEqual([])
  for (const node of remaining) await node.space('s').counter('n').incr(1).reached(longTimeout)
  if (remaining.length === 2) await expect.poll(() => [a.peers.roster, b.peers.roster]).toEqual([[b.id], [a.id]])
})

test('[FL23] a node with a unique name replaces the one whose disk was lost', async () => {
  await using fleet = await cluster(2, { node: { uniqueName: true } })
  await fleet.nodes[0].space('s').counter('n').incr(1).reached()
  await Promise.all([fleet.stop(0), fleet.kill(1)])
  await rm(join(fleet.dir, 'node-1'), { recursive: true })
  const [a, replacement] = [await fleet.restart(0), await fleet.restart(1)]
  await expect.poll(() => peersOf(a)).toEqual([replacement.id])
  await replacement.synced(longTimeout)
  expect(await isVerified(a)).toBe(true)
})

test('[FL18] a restored host does not spend again what only a diskless peer knows to be spent', async () => {
  await using fleet = await cluster(2, { node: (index) => (index === 1 ? { memory: true } : {}) })
  const [host] = fleet.nodes
  const [dir, copy] = [join(fleet.dir, 'node-0'), join(fleet.dir, 'copy')]
  await host.space('s').budget('money').grant(100).reached(longTimeout)
  await host.flush()
  await cp(dir, copy, { recursive: true })
  await host.space('s').budget('money').spend(100).reached(longTimeout)
  await fleet.kill(0)
  await rm(dir, { recursive: true })
  await cp(copy, dir, { recursive: true })

  await fleet.partition([0])
  const money = (await fleet.restart(0)).space('s').as({ local: true }).budget('money')
  expect(money.get().value).toMatchObject({ spent: 0 })
  expect(() => money.spend(100)).toThrow(expect.objectContaining({ code: 'budget_exceeded' }))
  await fleet.heal()
  await fleet.converged()
  expect(money.get().value).toMatchObject({ spent: 100, overspent: 0 })
})

test('[FL18] on a diskless node, a write is not replicated once the only other holder of its space is gone', async () => {
  const options = [{ spaces: ['other'] }, {}, { memory: true }]
  await using fleet = await cluster(3, { node: (index) => options[index] ?? {} })
  const [a, holder, job] = fleet.nodes
  await job.space('s').counter('n').incr(1).reached(longTimeout)
  await fleet.stop(1)
  await expect.poll(() => a.peers.list().filter(({ linked }) => linked)).toHaveLength(1)
  await a.peers.forget(holder.id, { force: true })
  await expect.poll(() => peersOf(job)).toEqual([a.id])

  const wait = { timeoutMs: 2_000 }
  const receipt = job.space('s').counter('n').incr(1)
  await Promise.all(
    [receipt.reached(wait), job.synced(wait)].map((waiting) => expect(waiting).rejects.toThrow('is diskless')),
  )
})

test('a host that is down is listed by name, even by a node that has restarted since', async () => {
  await using fleet = await cluster(2)
  await fleet.nodes[0].space('s').counter('n').incr(1).reached()
  await expect.poll(() => fleet.nodes[0].peers.list()).toMatchObject([{ name: 'node-1' }])
  await fleet.kill(1)
  await fleet.stop(0)
  const restarted = await fleet.restart(0)
  expect(restarted.peers.list()).toMatchObject([{ name: 'node-1', state: 'unknown' }])
})

test('a node that closes while a peer writes reports no unwritten data', async () => {
  await using fleet = await cluster(2)
  const [writer, closing] = fleet.nodes
  const counter = writer.space('s').counter('n')
  await counter.incr(1).reached()
  // A closing node stops storing deltas before it closes its links. Hold it between the two until a delta has arrived.
  const stop = closing.driver.stop.bind(closing.driver)
  closing.driver.stop = async () => {
    counter.incr(1)
    await expect.poll(() => closing.replica.waitingBytes).toBeGreaterThan(0)
    await stop()
  }
  await closing.close()
  expect(closing.status().waitingBytes).toBe(0)
})
