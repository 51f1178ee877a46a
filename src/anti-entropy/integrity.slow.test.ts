import { describe, expect, test } from 'vitest'
import { noSiblings, type Sibling, type Siblings } from '../crdt/cell-model-and-merge.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { counter } from '../crdt/types/counter.ts'
import { register } from '../crdt/types/register.ts'
import { KeyWriter, table } from '../replica/rows/row-keys.ts'
import { Fleet, differences, rot, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import type { SyncLimits } from './outputs-and-limits.ts'
import { seeds, sized } from '../../test/support/random-runs.ts'

const name = '\x01\xc0'

function pair(limits: Partial<SyncLimits> = {}, seed = 1, entries = 200): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, limits, seed })
  fleet.linkAll()
  const [a, b] = fleet.members as readonly [Member, Member]
  for (let i = 0; i < entries; i++) a.write(`k${i}`, register, 'set', { value: `value ${i}` })
  for (let i = 0; i < 20; i++) b.write(`n${i}`, counter, 'incr', { by: i })
  fleet.pass(3000)
  expect(differences(fleet)).toEqual([])
  return [fleet, a, b]
}

/** Acts like a bug: changes cells and the tree, but writes no delta. */
function corrupt(member: Member, key: string, change: (before: Siblings) => Siblings): void {
  const { replica, space } = member
  replica.merge(space, 0, [], () => {
    space.mergeEntry(space.entry(key), new Map([[name, noSiblings]]), (mine, _, __, at) =>
      at === name ? change(mine) : mine,
    )
  })
}

const other = (before: Siblings, change: Partial<Sibling>): Siblings =>
  before.map(({ origin, seq, time, agent, value, expires }) => ({
    origin,
    seq,
    time,
    agent,
    value,
    expires,
    ...change,
  }))

const garbled = (before: Siblings): Siblings => other(before, { value: encodeValue('garbled') })

function expectEqualReplicas(...members: Member[]): void {
  for (const member of members) member.commit()
  const roots = members.map(({ space }) => [...space.tree.root].join())
  expect(new Set(roots).size).toBe(1)
  const contexts = members.map(({ space }) => space.history.contextDigest().join())
  expect(new Set(contexts).size).toBe(1)
}

function entryRow(member: Member, key: string): Uint8Array {
  return new KeyWriter().start(table.entry).short(member.space.number).text(key).bytes.slice()
}

describe('equal contexts and unequal roots', () => {
  test("[AE10] a node whose rows disagree with its root takes the peer's cells and reports it", () => {
    for (const limits of [{}, { stepCells: 3 }]) {
      const [fleet, a, b] = pair(limits)
      // Corruption that the store did not notice: one of the entries is overwritten later, the other is not.
      rot(b.rows, entryRow(b, 'k7'), -1, 0x21)
      rot(b.rows, entryRow(b, 'k8'), -1, 0x21)
      b.restart()
      fleet.link(a, b)
      b.write('k7', register, 'set', { value: 'new' })
      fleet.pass(8000)
      expect(b.read('k8', register)).toBe('value 8')
      expect(differences(fleet)).toEqual([])
      expect(b.events.map(({ kind }) => kind)).toContain('integrity')
      expect(b.reports.some(({ step, outcome }) => step === 'snapshot-receive' && outcome === 'done')).toBe(true)
    }
  })

  test('[AE10] writes made during the repair are kept, and the values they replaced do not return', () => {
    for (const seed of seeds(4, 20)) {
      const [fleet, a, b] = pair({ cellBytes: 300 }, seed, 60)
      for (const key of ['k7', 'k8', 'k9', 'k10']) rot(b.rows, entryRow(b, key), -1, 0x21)
      b.restart()
      fleet.link(a, b)
      b.write('k7', register, 'set', { value: 'new' })
      for (let i = 0; i < 200; i++) {
        fleet.step()
        if (i % 10 === 0) fleet.nowMs += 300
        for (const member of fleet.members) {
          if (member.sync.wakeAt <= fleet.nowMs) member.sync.timer(fleet.nowMs)
          fleet.collect(member)
        }
        const key = `k${fleet.random.below(20)}`
        // A damaged entry refuses writes until it is repaired.
        if (i % 9 === 0) b.space.damage.unlessDamaged(() => b.write(key, register, 'set', { value: `b${i}` }))
        if (i % 31 === 0) b.remove(`k${20 + fleet.random.below(20)}`)
        if (i % 23 === 0) a.write(`k${fleet.random.below(20)}`, register, 'set', { value: `a${i}` })
      }
      fleet.pass(60_000)
      expect(differences(fleet), `seed ${seed}`).toEqual([])
    }
  })

  test.each([1, 3, 60])(
    '[AE11] if both trees are right, both sides settle %d cells alike, without a delta',
    (count) => {
      const [fleet, a, b] = pair()
      for (let i = 0; i < count; i++) {
        const [one, second] = i % 2 === 0 ? [a, b] : [b, a]
        if (i % 3 === 0) corrupt(one, `k${i}`, garbled)
        else if (i % 3 === 1) corrupt(second, `k${i}`, () => [])
        else corrupt(one, `k${i}`, (before) => other(before, { time: (before[0]?.time ?? 0) + 1 }))
      }
      const before = a.space.history.contextDigest()
      fleet.pass(30_000)
      expectEqualReplicas(a, b)
      expect(a.space.history.contextDigest()).toEqual(before)
      const found = [a, b].flatMap(({ events }) =>
        events.flatMap((event) => (event.kind === 'integrity' ? event.keys : [])),
      )
      expect(new Set(found).size).toBe(count)
      // Values that only one side had are not lost.
      if (count > 1) expect(a.read('k1', register)).toBe('value 1')
      expect(a.read('k100', register)).toBe('value 100')
    },
  )

  test.each([1, 2, 3, 4])('[AE11] nodes that keep comparing at the same time both repair soon (seed %d)', (seed) => {
    const [fleet, a, b] = pair({}, seed)
    corrupt(a, 'k1', () => [])
    corrupt(b, 'k2', () => [])
    // As during `verify`. Both ask for a repair at once, and one gives way.
    for (let round = 0; round < 8; round++) {
      fleet.sendDigest(a, b)
      fleet.sendDigest(b, a)
      fleet.pass(250)
    }
    expectEqualReplicas(a, b)
  })

  test('[AE11] many cells are reconciled in several steps', () => {
    const [fleet, a, b] = pair()
    const keys = Array.from({ length: 2200 }, (_, i) => `${i}${'k'.repeat(480)}`)
    for (const key of keys) a.write(key, register, 'set', { value: 1 })
    fleet.pass(3000)
    for (const key of keys) corrupt(b, key, garbled)
    fleet.pass(30_000)
    expectEqualReplicas(a, b)
  })

  test('[AE11] a repair does not restore a value that was overwritten in the meantime', () => {
    const [fleet, a, b] = pair()
    corrupt(a, 'k5', garbled)
    fleet.sendDigest(a, b)
    fleet.settle()
    expect([...a.events, ...b.events].length).toBeGreaterThan(0)
    a.write('k5', register, 'set', { value: 'newer' })
    fleet.pass(30_000)
    expectEqualReplicas(a, b)
    expect([a.read('k5', register), b.read('k5', register)]).toEqual(['newer', 'newer'])
    expect(a.space.entry('k5').at(name)).toHaveLength(1)
  })
})

describe('a malicious peer', () => {
  const frames = [
    'snapshot-sums',
    'snapshot-blocks',
    'snapshot-chunk',
    'snapshot-begin',
    'snapshot-ack',
    'vector',
    'deltas',
    'chains',
  ] as const

  test.each(frames)(
    '[AE12] corrupted %s frames end a session or raise a fault, and the replicas still converge',
    (kind) => {
      let seen = 0
      for (const seed of seeds(6, 25)) {
        const [fleet, a, b] = pair({ cellBytes: 300, windowBytes: 900, scanTimeoutMs: 10_000 }, seed, 60)
        const { random } = fleet
        fleet.unlink(a, b)
        for (let i = 0; i < 300; i++) a.write(`k${random.below(60)}`, register, 'set', { value: `later ${i}` })
        if (kind.startsWith('snapshot')) a.prune()
        fleet.link(a, b)
        let lies = 6
        fleet.filter = (message) => {
          if (message.frame.kind !== kind || lies === 0) return true
          seen++
          lies--
          const frame = message.frame as unknown as Record<string, unknown>
          const field = random.pick(Object.keys(frame).filter((each) => each !== 'kind' && each !== 'space'))
          const value = frame[field]
          if (value instanceof Uint8Array) {
            const bytes = value.slice(0, random.chance(0.3) ? random.below(value.length + 1) : value.length)
            if (bytes.length > 0 && field !== 'chain') bytes[random.below(bytes.length)] = random.below(256)
            frame[field] = field === 'sums' ? bytes.subarray(0, bytes.length & ~7) : bytes
            if (['context', 'root'].includes(field)) frame[field] = value.map((byte) => byte ^ 1)
          } else if (typeof value === 'number') frame[field] = random.pick([0, 1, value + 1, 2 ** 31])
          else if (typeof value === 'boolean') frame[field] = !value
          else if (Array.isArray(value)) frame[field] = value.slice(random.below(value.length + 1))
          return true
        }
        fleet.pass(15_000)
        fleet.filter = () => true
        fleet.pass(60_000)
        expectEqualReplicas(a, b)
      }
      if (kind !== 'chains') expect(seen).toBeGreaterThan(sized(1, 10))
    },
  )

  test('[AE12] endless snapshot requests and missing acknowledgements hold little memory and end in time', () => {
    const [fleet, a, b] = pair({ cellBytes: 300, windowBytes: 900 })
    const id = a.space.id
    let stopped = 0
    for (let session = 1; session <= 1000; session++) {
      a.sync.handle(
        b.node,
        { kind: 'snapshot-request', space: id, session, vector: [], sums: new Uint8Array(0), after: '' },
        fleet.nowMs,
      )
    }
    let scans = 0
    for (const output of a.sync.outputs) {
      if (output.kind === 'scan') scans++
      if (output.kind === 'send' && output.frame.kind === 'snapshot-ack' && output.frame.stop) stopped++
    }
    expect(scans).toBeLessThanOrEqual(2)
    expect(stopped).toBeGreaterThan(990)
    // All acknowledgements of the running transfer are lost.
    fleet.filter = ({ frame }) => frame.kind !== 'snapshot-ack'
    fleet.collect(a)
    fleet.settle()
    expect(fleet.frames('snapshot-chunk').length).toBeLessThanOrEqual(5)
    fleet.pass(15_000)
    expect(a.reports.filter(({ step }) => step === 'snapshot-send').every(({ outcome }) => outcome !== 'done')).toBe(
      true,
    )
  })
})
