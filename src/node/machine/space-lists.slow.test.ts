import { expect, test, vi } from 'vitest'
import { register } from '../../crdt/types/register.ts'
import { decodePacket } from '../../wire/codec.ts'
import type { Frame, NodeId, ReplicatedSpace } from '../../wire/frame-types.ts'
import { spaceIdOf } from '../../wire/short-ids.ts'
import { firstRollCallSeq } from './input-output.ts'
import type { Machine } from './machine.ts'
import { TestCluster, set, valueAt, write } from '../../../test/support/machine/machine.test-kit.ts'
import { wireLimits } from '../../base/wire-limits.ts'

const nodeAt = (at: number): NodeId => (at + 1).toString(16).padStart(16, '0') as NodeId

function create(cluster: TestCluster, at: number, count: number, prefix: string = 'job'): void {
  const { replica } = cluster.machines[at] as Machine
  for (let i = 0; i < count; i++) replica.open(`${prefix}-${replica.spaceCount}`)
  cluster.feed(at, { kind: 'local' })
}

function sent(cluster: TestCluster, from: number): (Frame & { readonly isUrgent: boolean })[] {
  return cluster.outputs.flatMap(({ at, output }) =>
    at === from && output.kind === 'send'
      ? decodePacket(output.bytes).frames.map((frame) => ({ ...frame, isUrgent: output.isUrgent === true }))
      : [],
  )
}

test('[S9] a burst of 1,000 new spaces does not make a slow peer look dead', { tags: 'nightly' }, () => {
  const cluster = new TestCluster()
  const [, second] = [cluster.add(), cluster.add()]
  cluster.advanceMs(3000)
  cluster.outputs.length = 0
  // Each node handles 2,000 frames a second, and 100 spaces are created in that time.
  cluster.framesPerTick = 200
  for (let job = 0; job < 1000; job++) {
    write(cluster, 0, 'k', register, 'set', { value: job }, { space: `job-${job}` })
    cluster.feed(0, { kind: 'local' })
    if (job % 10 === 9) cluster.advanceMs(100)
  }
  cluster.advanceMs(20_000)
  const states = cluster.outputs.flatMap(({ output }) =>
    output.kind === 'event' && output.event.kind === 'member' ? [output.event.member.state] : [],
  )
  expect(states).toEqual([])
  expect(second.replica.spaces.filter(({ vector }) => vector.size === 1)).toHaveLength(1000)
})

test('[S9] the traffic for a new space does not depend on the number of spaces', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.add()
  const bytesOfNext = (name: string): number => {
    cluster.outputs.length = 0
    cluster.machines[0]?.replica.open(name)
    cluster.feed(0, { kind: 'local' })
    return cluster.outputs.reduce((sum, { output }) => sum + (output.kind === 'send' ? output.bytes.length : 0), 0)
  }
  const first = bytesOfNext('a')
  create(cluster, 0, 1500)
  expect(bytesOfNext('b')).toBe(first)
})

test('[S9] a peer learns that a space was dropped, and keeps its own copy', () => {
  const cluster = new TestCluster()
  const [first, second] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 1)
  const space = first.replica.open('s')
  expect(second.replicaSets.holds(space, nodeAt(0))).toBe(true)
  first.replica.dropSpace(space)
  cluster.feed(0, { kind: 'local' })
  expect(second.replicaSets.holds(space, nodeAt(0))).toBe(false)
  expect(valueAt(cluster, 1, 'k')).toBe(1)
})

test('[S9] a list that exceeds a frame takes effect at once, as the first list of the link', () => {
  const cluster = new TestCluster()
  cluster.add()
  create(cluster, 0, wireLimits.frameSpaces + 1)
  const sizes: (number | undefined)[] = []
  const announced = (): void => void sizes.push(cluster.machines[1]?.links.peer(nodeAt(0))?.spaces?.size)
  cluster.add({
    holds: () => false,
    announcements: { listed: () => undefined, holds: () => undefined, deleted: () => undefined, announced },
  })
  expect(sizes).toEqual([wireLimits.frameSpaces + 1])
  expect(cluster.faults()).toEqual([])
})

test('[S9] a joining node creates the spaces of a long list over several steps, and treats all as fetched for the first time', () => {
  const cluster = new TestCluster()
  cluster.add()
  const count = 2 * wireLimits.frameSpaces + 1
  create(cluster, 0, count)
  let unfetched = 0
  const listed = (_: unknown, isNew: boolean, isFirst: boolean): void => void (unfetched += Number(isNew && isFirst))
  cluster.add({
    announcements: { listed, holds: () => undefined, deleted: () => undefined, announced: () => undefined },
  })
  // Each step announces the spaces that it has created.
  const steps = sent(cluster, 1).flatMap((frame) => (frame.kind === 'space-changes' ? [frame.added.length] : []))
  expect(steps).toEqual([wireLimits.frameSpaces, wireLimits.frameSpaces, 1])
  expect(unfetched).toBe(count)
})

test.each(['spaces', 'space-changes'] as const)('a peer that lists ever more spaces in %s is cut off', (kind) => {
  const cluster = new TestCluster()
  cluster.add({ holds: () => false })
  cluster.add()
  const part = (number: number): ReplicatedSpace[] =>
    Array.from({ length: wireLimits.frameSpaces }, (_, at) => {
      const name = `${number}-${at}`
      return { id: spaceIdOf(name, 1), name, generation: 1 }
    })
  const frames = Array.from({ length: 21 }, (_, number): Frame =>
    kind === 'spaces' ? { kind, spaces: part(number), more: true } : { kind, added: part(number), removed: [] },
  )
  cluster.send(1, 0, frames)
  expect(cluster.faults()).toEqual(['0 too_large'])
})

test('a lost write reaches its peer in the next round, however many idle spaces there are', () => {
  const cluster = new TestCluster()
  const [first] = [cluster.add(), cluster.add()]
  create(cluster, 0, 2000)
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(15_000)
  cluster.stopped.set(1, [])
  set(cluster, 0, 'k', 2)
  cluster.advanceMs(500)
  cluster.stopped.clear()
  cluster.feed(0, { kind: 'drained', link: first.links.peer(nodeAt(1))?.link ?? 0 })
  expect(valueAt(cluster, 1, 'k')).toBe(1)
  cluster.advanceMs(1500)
  expect(valueAt(cluster, 1, 'k')).toBe(2)
})

test('[K15] only probes are urgent: a roll call and its ack are not', () => {
  const cluster = new TestCluster()
  const [first] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 1)
  cluster.execute(0, first.handle({ kind: 'ping', nodes: [nodeAt(1)], seq: firstRollCallSeq }, cluster.nowMs))
  cluster.advanceMs(3000)
  const frames = [...sent(cluster, 0), ...sent(cluster, 1)]
  const urgent = frames.filter(({ isUrgent }) => isUrgent).map(({ kind }) => kind)
  expect(new Set(urgent)).toEqual(new Set(['ping', 'ack']))
  expect(frames.filter((frame) => 'seq' in frame && frame.seq >= firstRollCallSeq)).toMatchObject([
    { kind: 'ping', isUrgent: false },
    { kind: 'ack', isUrgent: false },
  ])
})

test('[S8] a dropped space is unlisted before the next roll call is answered, even while a deletion waits for the disk', () => {
  const cluster = new TestCluster()
  const [dropper, leaver] = [cluster.add(), cluster.add()]
  const { replica } = dropper
  const [dropped, deleted] = [replica.open('dropped'), replica.open('deleted')]
  cluster.feed(0, { kind: 'local' })
  cluster.advanceMs(3000)
  vi.spyOn(replica, 'storedBatch', 'get').mockReturnValue(replica.storedBatch)
  replica.deleteSpace('deleted')
  replica.dropSpace(dropped)
  cluster.execute(1, leaver.handle({ kind: 'ping', nodes: [nodeAt(0)], seq: firstRollCallSeq }, cluster.nowMs))
  cluster.advanceMs(100)
  const peer = leaver.links.peer(nodeAt(0))
  expect(peer?.answeredRound).toBe(firstRollCallSeq)
  expect([peer?.spaces?.has(dropped.id), peer?.spaces?.has(deleted.id)]).toEqual([false, true])
})
