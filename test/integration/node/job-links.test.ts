/** A job talks to its host, and dials another only for something that its host cannot give. */
import { join as joinPath } from 'node:path'
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { openNode, type SkeinNode } from '../../../src/index.ts'

const wait = { timeoutMs: 60_000 }
const poll = { timeout: 60_000 }
const hostOptions = { transport: 'ws', node: { durability: 'os' } } as const
const linksOf = (node: SkeinNode): string[] => Array.from(node.machine.links.peers, (peer) => peer.node)

async function startJob(host: SkeinNode, joinToken: string): Promise<SkeinNode> {
  const join = host.status().listening
  const job = await openNode({ memory: true, joinToken, join, joinTimeoutMs: 60_000, observer: {} })
  await expect.poll(() => job.peers.list().length, poll).toBe(host.peers.list().length)
  return job
}

test('a wait for a number of peers asks the linked ones, and further ones if those are too few', async () => {
  await using fleet = await cluster(2, hostOptions)
  const [host] = fleet.nodes
  await host.space('s').counter('n').incr().reached(wait)
  await using job = await startJob(host, fleet.joinToken)
  const receipt = job.space('s').counter('n').incr()
  await receipt.durable
  {
    // Without the passing of time, a slow host does not widen the wait.
    using _clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    using feed = vi.spyOn(job.driver, 'feed')
    await Promise.all([receipt.reached({ peers: 1, ...wait }), job.fleet.confirm(wait.timeoutMs)])
    const asked = feed.mock.calls.flatMap(([input]) => (input.kind === 'request-stored' ? input.nodes : []))
    expect(linksOf(job)).toEqual(expect.arrayContaining(asked))
  }
  expect(await receipt.reached({ peers: 2, ...wait })).toHaveLength(2)
})

test('[K23] an eviction keeps the job of another host', async () => {
  await using fleet = await cluster(3, hostOptions)
  const [host, author, evicted] = fleet.nodes
  await using job = await startJob(host, fleet.joinToken)
  await expect.poll(() => author.peers.isMember(job.id), poll).toBe(true)
  const confirmed = (): string[] => author.joinToken.status().confirmed.map(({ node }) => node)
  // The author has the job's key only if the job has dialled it, because its host was slow.
  expect(confirmed().includes(job.id)).toBe(linksOf(author).includes(job.id))
  await author.peers.evict(evicted.id, wait)
  expect(confirmed()).toContain(job.id)
  expect(job.status().membership).toEqual({ state: 'member' })
})

test('verify leaves a job to its own host, and asks a leaf with a disk to dial', async () => {
  await using fleet = await cluster(2, hostOptions)
  const {
    joinToken,
    nodes: [host, other],
  } = fleet
  await host.space('s').counter('n').incr().reached(wait)
  await using job = await startJob(host, joinToken)
  await using laptop = await openNode({ dir: joinPath(fleet.dir, 'laptop'), joinToken, join: host.status().listening })
  await expect.poll(() => other.peers.list().length, poll).toBe(3)
  const compared = async (node: SkeinNode): Promise<string[] | undefined> => {
    const [space] = (await node.verify(wait)).spaces
    expect(space).toMatchObject({ equal: true })
    return space?.members.map((member) => member.node)
  }
  expect(await compared(host)).toEqual([other.id, job.id, laptop.id].toSorted())
  expect(await compared(other)).toEqual(expect.arrayContaining([host.id, laptop.id]))
})

test('a job gets budget rights from a host that is not its own', async () => {
  await using fleet = await cluster(2, hostOptions)
  const [host, holder] = fleet.nodes
  await holder.space('s').budget('b').grant(10).reached(wait)
  await using job = await startJob(host, fleet.joinToken)
  await vi.waitFor(async () => await job.space('s').budget('b').spend(10), poll)
  expect(job.space('s').budget('b').get().value.spent).toBe(10)
})

test('a job gets a space that its host has dropped', async () => {
  await using fleet = await cluster(2, hostOptions)
  const [host, holder] = fleet.nodes
  await holder.space('s').register('k').set(1).reached(wait)
  await host.dropSpace('s', wait)
  await using job = await startJob(host, fleet.joinToken)
  await expect.poll(() => job.spaceNames(), poll).toEqual(['s'])
})
