/** Snapshot transfers of entries that are much larger than a step. */
import { expect, test, vi } from 'vitest'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { bodyOf } from '../../test/support/replica/rows.test-kit.ts'
import { seeds } from '../../test/support/random-runs.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import { chainHashesOf } from '../replica/forks/fork-detection.ts'
import { OriginLog } from '../replica/log/origin-delta-log.ts'
import { CellPacker } from './row-scan.ts'

const limits = { stepCells: 100, cellBytes: 2000, bootstrapSiblings: 20 }

function pair(seed = 1): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, limits, seed, config: { cacheBytes: 1000 } })
  fleet.linkAll()
  const [a, b] = fleet.members as readonly [Member, Member]
  return [fleet, a, b]
}

function elements(from: number, to: number): string[] {
  return Array.from({ length: to - from }, (_, at) => `element ${from + at} `.padEnd(100, '.'))
}

/** Runs the fleet until it rests, and returns by how much one step raised the count at most. */
function largestStep(fleet: Fleet, count: () => number): number {
  let largest = 0
  for (let before = count(); fleet.step(); before = count()) largest = Math.max(largest, count() - before)
  return largest
}

test('[AE20] the sender reads a large entry in bounded steps', () => {
  const [fleet, a, b] = pair()
  a.write('large', set, 'add', { values: elements(0, 2000) })
  using packed = vi.spyOn(CellPacker.prototype, 'add')
  fleet.sendDigest(a, b)
  expect(largestStep(fleet, () => packed.mock.calls.length)).toBeLessThan(2 * limits.stepCells)
  expect(packed.mock.calls.length).toBeGreaterThanOrEqual(2000)
  expect(differences(fleet)).toEqual([])
})

test('[AE20] the sender reads the chain hashes of large deltas in bounded steps, and sends them all', () => {
  const fleet = new Fleet({ members: 2, limits: { bootstrapLogBytes: 0 } })
  const [a, b] = fleet.members as readonly [Member, Member]
  const deltas = 40
  for (let at = 0; at < deltas; at++) a.write('k', register, 'set', { value: `${at}`.padEnd(200_000, '.') })
  a.commit()
  const expected = chainHashesOf(a.space, a.replica.origin, deltas - 1).links
  using read = vi.spyOn(OriginLog.prototype, 'chainHashAt')
  fleet.link(a, b)
  fleet.sendDigest(a, b)
  fleet.settle()
  expect(read.mock.calls.length).toBeLessThan(deltas / 2)
  fleet.pass(1000)
  expect(fleet.frames('snapshot-begin')).toMatchObject([{ heads: [{ links: expected }] }])
  expect(differences(fleet)).toEqual([])
})

/** Counts the siblings that enter or leave the member's space from now on. */
function countChanges({ space: { tree } }: Member): () => number {
  const spies = [vi.spyOn(tree, 'add'), vi.spyOn(tree, 'subtract')]
  return () => spies.reduce((sum, spy) => sum + spy.mock.calls.length, 0)
}

function isHalfMerged({ space }: Member): boolean {
  return space.snapshotMerge?.isUnfinished('large') === true
}

function runUntil(fleet: Fleet, condition: () => boolean): void {
  while (!condition()) if (!fleet.step()) throw new Error('the fleet came to rest')
}

/** Returns a pair in which both have the large set, and `b` needs a snapshot to get the changes that `miss` makes. */
function pairThatDiffers(miss: (a: Member) => void, seed = 1): [Fleet, Member, Member] {
  const [fleet, a, b] = pair(seed)
  a.write('large', set, 'add', { values: elements(1000, 1600) })
  fleet.pass(3000)
  fleet.unlink(a, b)
  miss(a)
  a.prune()
  fleet.link(a, b)
  fleet.sendDigest(a, b)
  return [fleet, a, b]
}

test('[AE20] the receiver merges a large entry in bounded steps, and reports it once, when it is whole', () => {
  const [fleet, a, b] = pair()
  a.write('large', set, 'add', { values: elements(0, 2000) })
  const reported: unknown[] = []
  b.replica.shared.entryMerged = (_, entry) => reported.push(entry.count(set.id))
  fleet.sendDigest(a, b)
  expect(largestStep(fleet, countChanges(b))).toBeLessThanOrEqual(limits.stepCells)
  expect(reported).toEqual([2000])
  expect(differences(fleet)).toEqual([])
  expect(b.events).toEqual([])
})

test('[AE20] a large entry that the snapshot lacks is removed in bounded steps', () => {
  const [fleet, , b] = pairThatDiffers((a) => a.remove('large'))
  expect(largestStep(fleet, countChanges(b))).toBeLessThanOrEqual(limits.stepCells)
  expect(b.reports.at(-1)).toMatchObject({ step: 'snapshot-receive', outcome: 'done' })
  expect(differences(fleet)).toEqual([])
})

test('[AE21] a read of a half-merged entry sees all of it', () => {
  const [fleet, a, b] = pair()
  a.write('large', set, 'add', { values: elements(0, 600) })
  fleet.sendDigest(a, b)
  runUntil(fleet, () => isHalfMerged(b))
  expect(b.read('large', set)).toEqual(a.read('large', set))
})

test.each(['before', 'during'])('[AE21] a delta that arrives %s the merge of its large entry waits for it', (when) => {
  const [fleet, a, b] = pair()
  a.write('large', set, 'add', { values: elements(0, 600) })
  fleet.sendDigest(a, b)
  runUntil(fleet, () => (when === 'before' ? b.space.staging !== undefined : isHalfMerged(b)))
  a.write('large', set, 'remove', { values: elements(599, 600) })
  const dot = { origin: a.replica.origin, seq: 2 }
  const body = bodyOf(a.space, dot.origin, dot.seq)
  // Only the causal buffer can deliver the delta.
  fleet.filter = ({ frame }) => frame.kind !== 'deltas'
  expect(b.replica.receive(b.space, dot, body, fleet.nowMs, { cause: 'push', from: a.node })).toBe('held')
  expect(largestStep(fleet, countChanges(b))).toBeLessThanOrEqual(limits.stepCells + 1)
  expect(differences(fleet)).toEqual([])
})

test('[AE8] a merge that starts over after a crash remembers that it has changed the entry', () => {
  // The only new element is in the first step, so the second merge changes nothing.
  const [fleet, a, b] = pairThatDiffers((member) => member.write('large', set, 'add', { values: [0] }))
  runUntil(fleet, () => isHalfMerged(b))
  b.commit()
  b.restart()
  const reported: string[] = []
  b.replica.shared.entryMerged = (_, { key }) => reported.push(key)
  b.write('large', set, 'remove', { values: [0] })
  expect(reported).toEqual(['large'])
  b.commit()
  b.restart()
  fleet.link(a, b)
  fleet.pass(5000)
  expect(differences(fleet)).toEqual([])
  expect(b.events).toEqual([])
})

test('[AE7] [AE8] writes and crashes amid the merge of a large entry leave the join of both sides', () => {
  let disturbances = 0
  for (const seed of seeds(4, 200)) {
    const [fleet, a, b] = pairThatDiffers((member) => {
      member.write('large', set, 'remove', { values: elements(1100, 1300) })
      member.write('large', set, 'add', { values: elements(1500, 1800) })
    }, seed)
    const { random } = fleet
    b.write('large', set, 'add', { values: elements(1250, 1550) })
    for (let round = 0; round < 3; round++) {
      while (!(isHalfMerged(b) && random.chance(0.3)) && fleet.step()) continue
      if (isHalfMerged(b)) disturbances++
      const from = 1000 + random.below(800)
      if (random.chance(0.4))
        b.write('large', set, random.pick(['add', 'remove']), { values: elements(from, from + 30) })
      if (b.unsaved || random.chance(0.5)) b.commit()
      b.restart()
      fleet.link(a, b)
      b.sync.timer(fleet.nowMs)
      fleet.collect(b)
    }
    fleet.pass(10_000)
    expect(differences(fleet), `seed ${seed}`).toEqual([])
    expect(b.events, `seed ${seed}`).toEqual([])
  }
  expect(disturbances).toBeGreaterThan(3)
})
