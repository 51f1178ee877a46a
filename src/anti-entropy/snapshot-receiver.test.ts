import { describe, expect, test, vi } from 'vitest'
import { limits } from '../base/limits.ts'
import type { Prng } from '../base/prng.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import { rootPath } from '../crdt/cell-model-and-merge.ts'
import { table } from '../replica/rows/row-keys.ts'
import { rowsIn } from '../../test/support/replica/rows.test-kit.ts'
import { positionsOf } from '../replica/log/origin-position-codec.ts'
import { writeOrigin, type OriginId } from '../crdt/version-vector.ts'
import { encodePacket } from '../wire/codec.ts'
import type { Frame, Head, SnapshotChunk, SnapshotBegin } from '../wire/frame-types.ts'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import type { SyncLimits } from './outputs-and-limits.ts'
import { seeds, sized } from '../../test/support/random-runs.ts'

function pair(limits: Partial<SyncLimits> = {}, seed = 1): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, limits, seed })
  fleet.linkAll()
  const [a, b] = fleet.members as readonly [Member, Member]
  return [fleet, a, b]
}

function fill(member: Member, from: number, to: number): void {
  for (let i = from; i < to; i++) member.write(`k${i}`, register, 'set', { value: `value ${i} of ${member.node}` })
}

/** Writes and removals of some types. There are few keys, so that both sides change the same entries. */
function change(chance: Prng, member: Member): void {
  const key = `k${chance.below(40)}`
  const dice = chance.below(10)
  if (dice < 3) member.write(`r${key}`, register, 'set', { value: chance.below(1000) })
  else if (dice < 5) member.write(`c${key}`, counter, 'incr', { by: chance.below(9) })
  else if (dice === 5) member.write(`f${key}`, record, 'set', { fields: { [`f${chance.below(3)}`]: chance.below(5) } })
  else if (dice === 6) {
    const values = Array.from({ length: chance.below(60) }, () => `${chance.below(500)}`.repeat(20))
    member.write(`s${chance.below(3)}`, set, chance.chance(0.6) ? 'add' : 'remove', { values })
  } else member.remove(`${chance.pick(['r', 'c', 'f', 's'])}${chance.chance(0.2) ? chance.below(3) : key}`)
}

const tiny = { cellBytes: 900, windowBytes: 3000, bootstrapSiblings: 20 }

describe('snapshot transfer', () => {
  test('[AE5] a new node receives cells instead of deltas and arrives at the announced Merkle root', () => {
    const [fleet, a, b] = pair(tiny)
    fill(a, 0, 200)
    a.write('big', set, 'add', { values: Array.from({ length: 400 }, (_, i) => `element ${i}`) })
    fleet.sendDigest(a, b)
    fleet.settle()
    expect(differences(fleet)).toEqual([])
    expect(fleet.frames('deltas')).toEqual([])
    expect(b.reports.map(({ step, outcome, cellsIn }) => [step, outcome, cellsIn])).toEqual([
      ['snapshot-receive', 'done', 600],
    ])
    expect(a.reports.map(({ step, outcome, cellsOut }) => [step, outcome, cellsOut])).toEqual([
      ['snapshot-send', 'done', 600],
    ])
    expect(fleet.frames('snapshot-chunk').length).toBeGreaterThan(10)
    expect(a.equal + b.equal).toBeGreaterThan(0)
    // It can write from there on.
    b.write('k1', register, 'set', { value: 'b' })
    fleet.pass(3000)
    expect(differences(fleet)).toEqual([])
  })

  test('[AE5] a new node copies plain entries, and merges those that expire, conflict or are large', () => {
    const fleet = new Fleet({ members: 3, limits: { bootstrapSiblings: 20 } })
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    fill(a, 0, 30)
    a.write('größe', record, 'set', { fields: { short: 1, long: 'x'.repeat(2000) } })
    a.write('large', set, 'add', { values: Array.from({ length: 400 }, (_, i) => `element ${i}`) })
    a.replica.transact(a.space, { nowMs: fleet.nowMs, agent: 'agent-8', reason: undefined }, (change) =>
      change.run(a.space.entry('expiring'), register, register.operations['set'] as never, { value: 1 }, 1e9),
    )
    for (const member of [a, b]) member.write('conflict', register, 'set', { value: member.node })
    fleet.link(a, b)
    fleet.pass(5000)
    const changed: string[] = []
    c.replica.shared.entryMerged = (_, { key }) => void changed.push(key)
    using copies = vi.spyOn(c.space, 'copyEntry')
    fleet.link(a, c)
    fleet.pass(5000)
    expect(differences(fleet)).toEqual([])
    expect(c.events).toEqual([])
    const copied = copies.mock.calls.map(([{ key }]) => key)
    expect(changed.filter((key) => !copied.includes(key))).toEqual(['conflict', 'expiring', 'large'])
    expect(c.space.entries.count).toBe(34)
    expect(rowsIn(c.rows, table.expiry)).toBe(1)
    expect(rowsIn(c.rows, table.chunk)).toBeGreaterThan(1)
  })

  // An item starts with flags that say what it shares with the previous one: 1 the key, 2 the cell.
  test.each([
    ['no path', 2, ['k'], 'malformed encoding: the first item must have a path'],
    ['an empty key', 0, [''], 'snapshot has an invalid key'],
    ['half a surrogate pair in its key', 0, ['\u{1f600}', 'a'], 'snapshot has an invalid key'],
  ])('[AE5] a snapshot is rejected if a cell has %s', (_, flags, keySuffixes, fault) => {
    const [fleet, a, b] = pair(tiny)
    fill(a, 0, 60)
    const hasPath = flags === 0
    const chunk = new Writer()
    chunk.array(4)
    chunk.array(1)
    writeOrigin(chunk, a.replica.origin)
    chunk.array(1)
    chunk.number(60)
    chunk.array(1)
    chunk.string('agent')
    chunk.array(keySuffixes.length * (hasPath ? 10 : 9))
    for (const [sharedUnits, suffix] of keySuffixes.entries()) {
      chunk.number(flags)
      chunk.number(sharedUnits)
      chunk.string(suffix)
      chunk.number(register.id)
      if (hasPath) chunk.rawBinary(rootPath)
      // The origin, sequence, time, agent and value.
      for (const number of [0, 1, 1, 0, 7]) chunk.number(number)
    }
    const cells = chunk.finish()
    fleet.filter = ({ frame }) => {
      if (frame.kind === 'snapshot-chunk') Object.assign(frame, { cells })
      return true
    }
    fleet.sendDigest(a, b)
    fleet.settle()
    expect(b.faults[0]).toBe(fault)
    expect([b.space.vector.size, b.space.entries.count]).toEqual([0, 0])
  })

  test('[AE5] a snapshot with nearly as many origins as a space may have fits into a few frames', () => {
    const [fleet, a, b] = pair(tiny)
    fill(a, 0, 50)
    // Each had seen all those before it.
    const heads = Array.from({ length: 20_100 }, (_, at): Head => {
      const origin = (number: number): OriginId => number.toString(16).padStart(32, '0') as OriginId
      const context = at === 0 ? [] : [{ origin: origin(at), seq: 1 }]
      return { origin: origin(at + 1), seq: 1, chain: new Uint8Array(16), time: fleet.nowMs, context }
    })
    a.replica.merge(a.space, fleet.nowMs, heads, () => a.space.history.raise(positionsOf(a.space, [heads])))
    const maxSnapshotSenders: Frame[] = []
    fleet.filter = ({ frame }) => {
      if (frame.kind === 'snapshot-begin') maxSnapshotSenders.push(frame)
      return frame.kind !== 'snapshot-begin'
    }
    fleet.sendDigest(a, b)
    fleet.settle()
    expect(maxSnapshotSenders.length).toBeLessThan(5)
    expect(maxSnapshotSenders.flatMap((offer) => (offer.kind === 'snapshot-begin' ? offer.heads : []))).toHaveLength(
      heads.length + 1,
    )
    for (const offer of maxSnapshotSenders) expect(encodePacket([offer]).length).toBeLessThanOrEqual(limits.packetBytes)
  })

  test('[AE7] a snapshot is merged, one step for each batch, although a write arrives during every batch', () => {
    const [fleet, a, b] = pair({ ...tiny, stepCells: 20 })
    fill(a, 0, 200)
    fleet.sendDigest(a, b)
    while (b.space.snapshotMerge === undefined && fleet.step());
    fleet.commits = false
    let batches = 0
    for (; b.space.catchingUp && batches < 100; batches++) {
      b.commit()
      b.write(`k${199 - batches}`, register, 'set', { value: 'meanwhile' })
      b.sync.stored(fleet.nowMs)
      b.sync.timer(fleet.nowMs)
      fleet.collect(b)
      fleet.settle()
    }
    expect(batches).toBe(20)
    fleet.commits = true
    fleet.pass(5000)
    expect([differences(fleet), b.events]).toEqual([[], []])
  })

  test('[AE6] a member that fell behind the log keeps its unsent deltas, and only differing leaf ranges are sent', () => {
    const [fleet, a, b] = pair({ cellBytes: 900, windowBytes: 3000 })
    fill(a, 0, 1000)
    fleet.sendDigest(a, b)
    fleet.settle()
    fleet.unlink(a, b)
    for (let i = 0; i < 300; i++) a.write(`k${i % 10}`, register, 'set', { value: `later ${i}` })
    for (let i = 20; i < 25; i++) a.remove(`k${i}`)
    for (let i = 0; i < 20; i++) b.write(`k${i}`, register, 'set', { value: `away ${i}` })
    b.remove('k30')
    a.prune()
    const before = b.space.logs.get(b.replica.origin)?.seq
    fleet.link(a, b)
    fleet.sent.length = 0
    fleet.pass(5000)
    expect(differences(fleet)).toEqual([])
    expect(b.space.logs.get(b.replica.origin)?.seq).toBe(before)
    expect(b.reports.some(({ step, outcome }) => step === 'snapshot-receive' && outcome === 'done')).toBe(true)
    const offer = fleet.frames('snapshot-begin')[0] as SnapshotBegin
    expect(offer.ranges.length).toBe(2)
    const sent = (fleet.frames('snapshot-chunk') as SnapshotChunk[]).reduce((sum, { cells }) => sum + cells.length, 0)
    expect(sent).toBeLessThan(1000)
    expect(b.space.entry('k21').empty).toBe(true)
    expect(b.space.entry('k5').at('\x01\xc0')).toHaveLength(2)
  })

  test('[C4.9] removed entries stay removed when a peer returns after the removals have left the log (Cassandra and Riak revive them)', () => {
    const [fleet, a, b] = pair()
    fill(a, 0, 50)
    fleet.sendDigest(a, b)
    fleet.settle()
    fleet.unlink(a, b)
    for (let i = 0; i < 25; i++) a.remove(`k${i}`)
    for (let i = 0; i < 600; i++) a.write('later', register, 'set', { value: i })
    a.prune()
    expect(a.space.logs.get(a.replica.origin)?.floor).toBeGreaterThan(75)
    fleet.link(a, b)
    fleet.pass(5000)
    expect(differences(fleet)).toEqual([])
    for (const { space } of [a, b]) {
      expect([space.entry('k0').empty, space.entry('k24').empty, space.entry('k25').empty]).toEqual([true, true, false])
    }
  })

  test('[AE7] a write made while the sums were taken, and superseded elsewhere, is removed', () => {
    const [fleet, a, b] = pair({ stepCells: 3 })
    fill(a, 0, 100)
    fleet.sendDigest(a, b)
    fleet.settle()
    fleet.unlink(a, b)
    a.write('k1', register, 'set', { value: 'later' })
    a.prune()
    fleet.link(a, b)
    fleet.sendDigest(a, b)
    while (b.scans.size === 0) fleet.step()
    // The peer receives the writes in another way and removes half of them, before it is asked for its snapshot.
    b.write('x', register, 'set', { value: 'removed' })
    b.write('y', register, 'set', { value: 'kept' })
    const { origin } = b.replica
    b.commit()
    for (let seq = 1; seq <= 2; seq++) {
      const { body } = b.space.logs.get(origin)?.entry(seq) ?? {}
      expect(a.replica.receive(a.space, { origin, seq }, body as Uint8Array, fleet.nowMs)).toBe('applied')
    }
    a.remove('x')
    fleet.pass(5000)
    expect(differences(fleet)).toEqual([])
    expect(b.read('x', register)).toBeUndefined()
    expect([...a.events, ...b.events]).toEqual([])
    expect(b.reports.map(({ step, outcome }) => [step, outcome])).toContainEqual(['snapshot-receive', 'done'])
  })

  test.each([
    ['in one step', {}],
    ['in many steps', { stepCells: 3 }],
  ])(
    '[AE7] with writes and removals on both sides during the snapshot transfer, the result is the join of both, %s',
    (_, limits) => {
      for (const seed of seeds(6, 40)) {
        try {
          const [fleet, a, b] = pair({ cellBytes: 400, windowBytes: 1200, ...limits }, seed)
          const { random } = fleet
          for (let i = 0; i < 60; i++) change(random, a)
          fleet.pass(2500)
          fleet.unlink(a, b)
          for (let i = 0; i < 300; i++) change(random, a)
          for (let i = random.below(60); i > 0; i--) change(random, b)
          a.prune()
          if (random.chance(0.3)) b.prune()
          fleet.link(a, b)
          fleet.sendDigest(a, b)
          for (let i = 0; i < 60; i++) {
            for (let steps = random.below(6); steps > 0; steps--) fleet.step()
            if (random.chance(0.5)) change(random, random.pick(fleet.members))
            if (random.chance(0.3)) fleet.collect(random.pick(fleet.members))
          }
          for (const member of fleet.members) fleet.collect(member)
          fleet.pass(30_000)
          expect(differences(fleet)).toEqual([])
          expect([...a.events, ...b.events]).toEqual([])
          expect([...a.faults, ...b.faults]).toEqual([])
        } catch (error) {
          throw new Error(`seed ${seed}`, { cause: error })
        }
      }
    },
  )

  test('[AE8] a crash while cells are staged or merged loses nothing, and the merge resumes after the restart', () => {
    let resumed = 0
    for (const seed of seeds(6, 40)) {
      const limits = { cellBytes: 600, windowBytes: 1800, stepCells: 5, bootstrapSiblings: 20 }
      const [fleet, a, b] = pair(limits, seed)
      const { random } = fleet
      for (let i = 0; i < 150; i++) change(random, a)
      if (random.chance(0.5)) {
        fleet.pass(2500)
        fleet.unlink(a, b)
        for (let i = 0; i < 300; i++) change(random, a)
        for (let i = 0; i < 10; i++) change(random, b)
        b.commit()
        a.prune()
        fleet.link(a, b)
      }
      fleet.sendDigest(a, b)
      for (let steps = random.below(250); steps > 0; steps--) fleet.step()
      // Half of the crashes are meant to hit the merge.
      if (seed % 2 === 0) {
        while (b.space.snapshotMerge === undefined && fleet.step());
        for (let steps = random.below(30); steps > 0; steps--) fleet.step()
      }
      if (b.space.snapshotMerge !== undefined) resumed++
      b.restart()
      if (b.space.snapshotMerge !== undefined) {
        b.write('rk1', register, 'set', { value: 'after the crash' })
        b.remove('rk2')
        if (random.chance(0.5)) {
          for (let steps = random.below(12); steps > 0; steps--) fleet.step()
          b.commit()
          b.restart()
        }
      }
      fleet.link(a, b)
      fleet.pass(30_000)
      try {
        expect(differences(fleet)).toEqual([])
        expect(b.events).toEqual([])
        expect([rowsIn(b.rows, table.staged), rowsIn(b.rows, table.snapshotMerge)]).toEqual([0, 0])
      } catch (error) {
        throw new Error(`seed ${seed}`, { cause: error })
      }
    }
    expect(resumed).toBeGreaterThan(sized(0, 5))
  })

  test('[AE9] after a link fails, a transfer resumes after the last chunk that arrived', () => {
    const [fleet, a, b] = pair(tiny)
    fill(a, 0, 300)
    fleet.sendDigest(a, b)
    while (fleet.frames('snapshot-chunk').length < 8) fleet.step()
    fleet.unlink(a, b)
    fleet.nowMs += 500
    fleet.link(a, b)
    fleet.settle()
    expect(differences(fleet)).toEqual([])
    const seqs = (fleet.frames('snapshot-chunk') as SnapshotChunk[]).map(({ seq }) => seq)
    expect(new Set(seqs).size).toBe(seqs.at(-1))
    expect(seqs.length - new Set(seqs).size).toBeLessThanOrEqual(4)
    expect(fleet.frames('snapshot-begin')).toHaveLength(1)
    expect(b.reports[0]?.outcome).toBe('done')
  })

  test('[AE9] an acknowledgement that was lost with the link is sent again', () => {
    const fleet = new Fleet({ members: 2, limits: { bootstrapSiblings: 0, cellBytes: 100, windowBytes: 300 } })
    const [a, b] = fleet.members as readonly [Member, Member]
    for (let i = 0; i < 20; i++) a.write(`k${i}`, register, 'set', { value: i })
    fleet.filter = ({ frame }) => frame.kind !== 'snapshot-ack'
    fleet.link(a, b)
    fleet.sendDigest(a, b)
    fleet.settle()
    // The window is full, and all of it has arrived.
    expect(b.space.catchingUp).toBe(true)
    fleet.unlink(a, b)
    fleet.filter = () => true
    fleet.link(a, b)
    fleet.settle()
    expect(b.read('k19', register)).toBe(19)
    expect(fleet.frames('snapshot-request').length).toBe(2)
  })

  test('[AE5] a snapshot is rejected if its origins claim to have seen dots beyond the snapshot', () => {
    for (const lie of ['an origin of nobody', 'more than there is']) {
      const [fleet, a, b] = pair(tiny)
      fill(a, 0, 60)
      const unknownOrigin = 'f'.repeat(32) as OriginId
      fleet.filter = ({ frame }) => {
        if (frame.kind !== 'snapshot-begin') return true
        const [head] = frame.heads as [Head]
        const heads = frame.heads as Head[]
        if (lie === 'more than there is') heads.push({ ...head, origin: unknownOrigin, seq: 1 })
        const seq = lie === 'more than there is' ? 2 : 1
        heads[0] = { ...head, context: [{ origin: unknownOrigin, seq }] }
        return true
      }
      fleet.sendDigest(a, b)
      fleet.settle()
      expect(b.faults[0]).toBe('snapshot has a context beyond its version vector')
      expect([b.space.vector.size, b.space.origins.find(unknownOrigin)]).toEqual([0, undefined])
      fleet.filter = () => true
      fleet.pass(60_000)
      expect(b.read('k1', register)).toBe(a.read('k1', register))
    }
  })

  test('[AE15] while a snapshot is being sent, deltas beyond it are not pruned', () => {
    const [fleet, a, b] = pair(tiny)
    fill(a, 0, 300)
    fleet.sendDigest(a, b)
    while (fleet.frames('snapshot-chunk').length < 3) fleet.step()
    for (let i = 0; i < 300; i++) a.write(`k${i}`, register, 'set', { value: `later ${i}` })
    const log = a.space.logs.get(a.replica.origin)
    a.commit()
    a.replica.prune(fleet.nowMs + 1e9, { retentionMs: 0, retentionBytes: 0, maxBytes: Infinity })
    expect(log?.floor).toBeLessThanOrEqual(301)
    fleet.settle()
    fleet.pass(3000)
    expect(differences(fleet)).toEqual([])
    expect(fleet.frames('snapshot-begin')).toHaveLength(1)
    a.prune()
    expect(log?.floor).toBeGreaterThan(500)
  })
})
