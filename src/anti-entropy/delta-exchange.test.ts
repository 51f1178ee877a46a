import { describe, expect, test, vi } from 'vitest'
import { toHex } from '../base/encoding/bytes.ts'
import { originId, type OriginId } from '../crdt/version-vector.ts'
import { counter } from '../crdt/types/counter.ts'
import { register } from '../crdt/types/register.ts'
import { faults, snapshotOf } from '../../test/support/replica/rows.test-kit.ts'
import type { Deltas } from '../wire/frame-types.ts'
import { originHashHex } from '../wire/short-ids.ts'
import { Fleet, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { defaultSyncLimits } from './outputs-and-limits.ts'

function expectEqual(...members: Member[]): void {
  const snapshots = members.map((member) => {
    member.commit()
    expect(faults(member.rows, member.space)).toEqual([])
    return toHex(snapshotOf(member.rows, member.space))
  })
  expect(new Set(snapshots).size).toBe(1)
}

function pair(limits = {}): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, limits })
  fleet.linkAll()
  const [a, b] = fleet.members as readonly [Member, Member]
  return [fleet, a, b]
}

describe('digest', () => {
  test('[AE1] one digest without a reply proves that two replicas are equal', () => {
    const [fleet, a, b] = pair()
    a.write('k', register, 'set', { value: 1 })
    fleet.sendDigest(a, b)
    fleet.settle()
    expectEqual(a, b)
    fleet.sent.length = 0
    const before = a.equal
    fleet.sendDigest(b, a)
    fleet.settle()
    expect(fleet.sent.map(({ frame }) => frame.kind)).toEqual(['digest'])
    expect(a.equal).toBe(before + 1)
  })

  test('[AE1] a peer gets the digest of a quiescent space every two minutes, and soon after a change', () => {
    const [fleet, a, b] = pair()
    a.write('k', register, 'set', { value: 1 })
    fleet.pass(10_000)
    expectEqual(a, b)
    fleet.sent.length = 0
    fleet.pass(600_000)
    expect(fleet.frames('digest').length).toBeGreaterThan(5)
    expect(fleet.frames('digest').length).toBeLessThan(13)
    a.write('k', register, 'set', { value: 2 })
    fleet.pass(3 * defaultSyncLimits.roundMs)
    expectEqual(a, b)
  })

  test('[AE1] after a burst that reached every node, only a few send a digest, or both if there are only two', () => {
    const digestsOf = (members: number): number[] => {
      const fleet = new Fleet({ members, limits: { quiescentMs: 0 } })
      fleet.linkAll()
      fleet.pass(defaultSyncLimits.roundMs)
      return Array.from({ length: 10 }, () => {
        fleet.pass(defaultSyncLimits.roundMs / 4)
        fleet.sent.length = 0
        for (const { sync } of fleet.members) sync.changed(fleet.nowMs)
        fleet.pass(defaultSyncLimits.burstMs)
        return fleet.frames('digest').length
      })
    }
    expect(Math.min(...digestsOf(2))).toBe(2)
    // Some of these digests belong to rounds.
    expect(digestsOf(24).reduce((sum, digests) => sum + digests)).toBeLessThan(10 * 8)
  })
})

describe('exchange', () => {
  test('[AE2] missing deltas come from the log in one round trip, in both directions', () => {
    const [fleet, a, b] = pair()
    for (let i = 0; i < 20; i++) {
      a.write(`a${i}`, register, 'set', { value: i })
      b.write(`b${i}`, register, 'set', { value: i })
      a.write('n', counter, 'incr', { by: 1 })
      b.write('n', counter, 'incr', { by: 1 })
    }
    fleet.sendDigest(a, b)
    fleet.settle()
    expectEqual(a, b)
    expect(a.read('n', counter)).toBe(40)
    const kinds = fleet.sent.map(({ from, frame }) => `${from === a.node ? 'a' : 'b'} ${frame.kind}`)
    expect(kinds.slice(0, 5)).toEqual(['a digest', 'b vector', 'a vector', 'a deltas', 'b deltas'])
    expect([a.reports[0]?.deltasIn, a.reports[0]?.deltasOut]).toEqual([40, 40])
    expect(a.equal + b.equal).toBeGreaterThan(0)
  })

  test('[AE3] no more than a window is in flight, and a lost link costs only what was in flight', () => {
    const [fleet, a, b] = pair({ chunkBytes: 500, windowBytes: 1500 })
    for (let i = 0; i < 200; i++) a.write(`k${i % 17}`, register, 'set', { value: 'x'.repeat(100) + String(i) })
    let inFlight = 0
    let max = 0
    fleet.filter = ({ frame }) => {
      const size = (each: (typeof fleet.inFlight)[0]) =>
        each.frame.kind === 'deltas'
          ? (each.frame as Deltas).runs.flatMap(({ bodies }) => bodies).reduce((sum, body) => sum + body.length, 0)
          : 0
      inFlight = fleet.inFlight.reduce(
        (sum, message) => sum + size(message),
        frame.kind === 'deltas' ? size({ from: a.node, to: b.node, frame }) : 0,
      )
      max = Math.max(max, inFlight)
      return true
    }
    fleet.sendDigest(a, b)
    for (let i = 0; i < 30; i++) fleet.step()
    const reached = b.space.vector.get(a.replica.origin) ?? 0
    expect(reached).toBeGreaterThan(10)
    expect(reached).toBeLessThan(200)
    fleet.unlink(a, b)
    fleet.settle()
    fleet.link(a, b)
    fleet.nowMs += 1000
    fleet.sent.length = 0
    fleet.sendDigest(a, b)
    fleet.settle()
    expectEqual(a, b)
    const again = (fleet.frames('deltas') as Deltas[])
      .flatMap(({ runs }) => runs)
      .reduce((sum, { bodies }) => sum + bodies.length, 0)
    expect(again).toBe(200 - reached)
    expect(max).toBeLessThanOrEqual(2000)
    expect(max).toBeGreaterThan(1000)
  })

  test('[AE3] an exchange ends once everything is sent, even if the last chunk is never acknowledged', () => {
    const [fleet, a, b] = pair({ chunkBytes: 500, windowBytes: 5000 })
    for (let i = 0; i < 30; i++) a.write(`k${i}`, register, 'set', { value: 'x'.repeat(100) })
    fleet.sendDigest(a, b)
    while (fleet.inFlight.length > 0) fleet.step()
    expect(b.space.vector.get(a.replica.origin)).toBe(30)
    expect([a.sync.isSendingTo(b.node, a.space.id), a.sync.awaitsStore]).toEqual([false, false])
  })

  test('[AE3] a node that returns takes shared deltas from one peer only, and the rest from the peers that have them', () => {
    const fleet = new Fleet({ members: 3, limits: { chunkBytes: 500, windowBytes: 5000 } })
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    for (let i = 0; i < 200; i++) a.write(`a${i}`, register, 'set', { value: 'x'.repeat(100) })
    fleet.link(a, b)
    fleet.sendDigest(a, b)
    fleet.settle()
    a.write('only-a', register, 'set', { value: 1 })
    b.write('only-b', register, 'set', { value: 1 })
    fleet.nowMs += 1000
    fleet.sent.length = 0
    fleet.link(c, a)
    fleet.link(c, b)
    for (const [from, to] of [
      [c, a],
      [c, b],
      [a, c],
      [b, c],
    ] as const)
      fleet.sendDigest(from, to)
    fleet.pass(5000)
    const bodies = fleet.sent.flatMap(({ to, frame }) => (to === c.node && frame.kind === 'deltas' ? frame.runs : []))
    expect(bodies.reduce((sum, run) => sum + run.bodies.length, 0)).toBe(202)
    expect([c.read('only-a', register), c.read('only-b', register)]).toEqual([1, 1])
  })

  test('[AE3] when the peer that is being asked disappears, another one is asked after the next digest', () => {
    const fleet = new Fleet({ members: 3, limits: { chunkBytes: 500, windowBytes: 1000 } })
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    for (let i = 0; i < 100; i++) a.write(`a${i}`, register, 'set', { value: 'x'.repeat(100) })
    fleet.link(a, b)
    fleet.sendDigest(a, b)
    fleet.settle()
    fleet.nowMs += 1000
    fleet.link(c, a)
    fleet.link(c, b)
    for (const other of [a, b]) {
      fleet.sendDigest(other, c)
      fleet.sendDigest(c, other)
    }
    const reached = (): number => c.space.vector.get(a.replica.origin) ?? 0
    while (reached() < 30) fleet.step()
    const last = fleet.sent.findLast(
      ({ to, frame }) => to === c.node && frame.kind === 'deltas' && frame.runs.length > 0,
    )
    fleet.unlink(last?.from === a.node ? a : b, c)
    fleet.pass(2000)
    expect(reached()).toBe(100)
  })

  test('[AE3] two nodes that request from each other concurrently also get what is written before the responses', () => {
    const [fleet, a, b] = pair({ chunkBytes: 500, windowBytes: 1500 })
    b.write('k', register, 'set', { value: 1 })
    fleet.sendDigest(a, b)
    fleet.sendDigest(b, a)
    while (fleet.inFlight.some(({ frame }) => frame.kind === 'digest')) fleet.step()
    expect(fleet.inFlight.map(({ frame }) => frame.kind)).toEqual(['vector', 'vector'])
    for (let i = 0; i < 30; i++) a.write(`k${i}`, register, 'set', { value: 'x'.repeat(100) })
    while (fleet.inFlight.length > 0) fleet.step()
    expect(b.space.vector.get(a.replica.origin)).toBe(30)
    expect([a.sync.isSendingTo(b.node, a.space.id), a.sync.awaitsStore]).toEqual([false, false])
  })

  test('[AE3] deltas that were held back until their predecessors arrive do not end the exchange and are not sent twice', () => {
    const fleet = new Fleet({ members: 3, limits: { chunkBytes: 500, windowBytes: 2000 } })
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    // Each of the two has seen everything that the other wrote before.
    for (let i = 0; i < 200; i++) {
      const [writer, reader] = i % 2 === 0 ? [a, c] : [c, a]
      writer.write(`k${i}`, register, 'set', { value: 'x'.repeat(200) })
      const { origin } = writer.replica
      const seq = writer.space.vector.get(origin) as number
      const body = writer.space.logs.get(origin)?.entry(seq)?.body as Uint8Array
      reader.replica.receive(reader.space, { origin, seq }, body, fleet.nowMs)
      if (i >= 60) expect(b.replica.receive(b.space, { origin, seq }, body, fleet.nowMs)).toBe('held')
    }
    fleet.link(a, b)
    fleet.sendDigest(a, b)
    fleet.settle()
    expectEqual(a, b)
    expect(b.reports).toHaveLength(1)
    const sent = (fleet.frames('deltas') as Deltas[]).flatMap(({ runs }) => runs).flatMap(({ bodies }) => bodies)
    // The first 60 release all buffered deltas. Only what was in flight by then is redundant.
    expect(sent.length).toBeLessThan(80)
  })

  test('[AE3] a node whose disk falls behind asks for no more deltas until it has caught up', () => {
    const [fleet, a, b] = pair({ chunkBytes: 500, windowBytes: 1500, unstoredBytes: 10_000 })
    for (let i = 0; i < 200; i++) a.write(`k${i}`, register, 'set', { value: 'x'.repeat(100) })
    a.commit()
    fleet.commits = false
    fleet.sendDigest(a, b)
    fleet.pass(900)
    expect(b.replica.waitingBytes).toBeGreaterThan(10_000)
    expect(b.replica.waitingBytes).toBeLessThan(20_000)
    fleet.commits = true
    fleet.settle()
    expectEqual(a, b)
    expect(b.reports.map(({ outcome }) => outcome)).toEqual(['done'])
  })

  test('[AE3] a node whose disk stays behind still asks for a few deltas from time to time', () => {
    const [fleet, a, b] = pair({ chunkBytes: 500, windowBytes: 1500, unstoredBytes: 10_000 })
    for (let i = 0; i < 200; i++) a.write(`k${i}`, register, 'set', { value: 'x'.repeat(100) })
    a.commit()
    fleet.commits = false
    fleet.sendDigest(a, b)
    const reached = (): number => b.space.vector.get(a.replica.origin) ?? 0
    const steps = [900, 3000, 3000].map((ms) => {
      const before = reached()
      fleet.pass(ms)
      return reached() - before
    })
    expect(steps[0]).toBeGreaterThan(10)
    for (const step of steps.slice(1)) {
      expect(step).toBeGreaterThan(0)
      expect(step).toBeLessThan(60)
    }
  })

  test('[AE3] a peer that sends known deltas in tiny chunks is soon abandoned', () => {
    const [fleet, a, b] = pair()
    a.write('k', register, 'set', { value: 1 })
    fleet.sendDigest(a, b)
    fleet.settle()
    const { origin } = a.replica
    const body = a.space.logs.get(origin)?.entry(1)?.body as Uint8Array
    a.write('k', register, 'set', { value: 2 })
    fleet.filter = ({ from, frame }) => from !== a.node || frame.kind === 'digest'
    fleet.nowMs += 1000
    fleet.sendDigest(a, b)
    fleet.settle()
    const runs = [{ origin, seq: 1, bodies: [body] }]
    const tinyChunk = { kind: 'deltas', space: b.space.id, runs, cause: 'catch-up', more: true, hops: 0 } as const
    const before = fleet.frames('vector').length
    for (let i = 0; i < 100; i++) b.sync.handle(a.node, tinyChunk, fleet.nowMs)
    fleet.collect(b)
    fleet.settle()
    const answers = fleet.frames('vector').length - before
    expect(answers).toBeGreaterThan(0)
    expect(answers).toBeLessThanOrEqual((2 * defaultSyncLimits.windowBytes) / defaultSyncLimits.chunkBytes)
  })

  test('[AE2] writes during an exchange are kept, and rounds bring three nodes together', () => {
    const fleet = new Fleet({ members: 3, limits: { chunkBytes: 300, windowBytes: 600 }, seed: 5 })
    fleet.linkAll()
    const { members } = fleet
    for (let i = 0; i < 100; i++) (members[i % 3] as Member).write(`k${i % 11}`, counter, 'incr', { by: 1 })
    for (let round = 0; round < 200; round++) {
      for (let i = 0; i < 5; i++) fleet.step()
      const member = fleet.random.pick(members)
      member.write(`k${round % 11}`, counter, 'incr', { by: 1 })
      if (round % 5 === 0) fleet.sendDigest(member, fleet.random.pick(members.filter((each) => each !== member)))
      fleet.nowMs += 10
    }
    fleet.pass(20_000)
    expectEqual(...members)
    expect(
      members.map((member) =>
        Array.from({ length: 11 }, (_, i) => member.read(`k${i}`, counter) as number).reduce((x, y) => x + y),
      ),
    ).toEqual([300, 300, 300])
  })
})

describe('deltas that their writer withholds until they are on its disk', () => {
  test('[AE2] arrive once they are stored, however long the disk takes', () => {
    const [fleet, a, b] = pair()
    a.write('k', register, 'set', { value: 1 })
    fleet.pass(3000)
    a.write('k', register, 'set', { value: 2 })
    a.space.history.unpersistedFrom.set(a.replica.origin, 2)
    fleet.pass(30_000)
    expect(b.read('k', register)).toBe(1)
    expect([...a.events, ...b.events]).toEqual([])
    a.space.history.unpersistedFrom.clear()
    fleet.pass(5000)
    expectEqual(a, b)
  })

  test('[AE2] do not leave the peer waiting for a response', () => {
    const [fleet, a, b] = pair()
    a.write('k', register, 'set', { value: 1 })
    fleet.pass(3000)
    a.write('k', register, 'set', { value: 2 })
    a.space.history.unpersistedFrom.set(a.replica.origin, 2)
    const before = fleet.frames('vector').length
    fleet.sendDigest(a, b)
    fleet.settle()
    const vectors = fleet.frames('vector').slice(before)
    expect(vectors).toMatchObject([{ wantsReply: true }, { wantsReply: false }])
  })

  test('[AE2] an exchange that never succeeds is retried', () => {
    const [fleet, a, b] = pair()
    a.write('k', register, 'set', { value: 1 })
    fleet.filter = ({ frame }) => frame.kind !== 'deltas'
    fleet.pass(60_000)
    fleet.filter = () => true
    // However many responses were lost before, the next attempt comes within this time.
    fleet.pass(defaultSyncLimits.sessionTimeoutMs + 2000)
    expectEqual(a, b)
  })
})

test('[AE2] a peer whose chains arrive but whose vectors are lost gets the changes later', () => {
  const [fleet, a, b] = pair()
  a.write('k', register, 'set', { value: 1 })
  fleet.filter = ({ frame }) => frame.kind === 'digest' || frame.kind === 'chains'
  fleet.pass(60_000)
  expect(fleet.frames('chains').length).toBeGreaterThan(0)
  expect([...a.events, ...b.events]).toEqual([])
  fleet.filter = () => true
  fleet.pass(defaultSyncLimits.sessionTimeoutMs + 2000)
  expectEqual(a, b)
})

test('[AE2] a peer that is behind the log takes a snapshot once it can', () => {
  const [fleet, a, b] = pair()
  for (let i = 0; i < 5; i++) a.write('k', register, 'set', { value: i })
  a.prune()
  fleet.filter = ({ frame }) => frame.kind !== 'snapshot-request'
  fleet.pass(60_000)
  expect(fleet.frames('chains').length).toBeGreaterThan(0)
  expect(a.events).toEqual([])
  fleet.filter = () => true
  fleet.pass(40_000)
  expectEqual(a, b)
})

describe('a lost response', () => {
  test('[AE12] does not keep other peers waiting for long', () => {
    const fleet = new Fleet({ members: 3 })
    fleet.linkAll()
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    b.write('k', register, 'set', { value: 1 })
    fleet.sendDigest(b, c)
    fleet.settle()
    let lost = 0
    // Responses from B to A are lost, those from C are not. The digests of A are lost too, so it must ask by itself.
    fleet.filter = ({ from, to, frame }) => {
      if (from === a.node && frame.kind === 'digest') return false
      if (from !== b.node || to !== a.node || frame.kind !== 'deltas') return true
      lost++
      return false
    }
    fleet.sendDigest(b, a)
    fleet.pass(8000)
    expect(lost).toBeGreaterThan(0)
    expect(a.read('k', register)).toBe(1)
  })

  test('[AE2] is not masked by late credit, so that other peers are asked', () => {
    const fleet = new Fleet({ members: 3 })
    fleet.linkAll()
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    b.write('k', register, 'set', { value: 1 })
    fleet.sendDigest(b, c)
    fleet.settle()
    fleet.filter = ({ from, to, frame }) => {
      if (from === a.node && frame.kind === 'digest') return false
      return from !== b.node || to !== a.node || frame.kind !== 'deltas'
    }
    fleet.sendDigest(b, a)
    const { origin } = b.replica
    const credit = {
      kind: 'vector',
      space: b.space.id,
      entries: [{ origin: originHashHex(origin), seq: 1 }],
      form: 'short',
      wantsReply: false,
    } as const
    for (let ms = 0; ms < 8000; ms += 300) {
      fleet.pass(300)
      fleet.inFlight.push({ from: b.node, to: a.node, frame: credit })
    }
    expect(a.read('k', register)).toBe(1)
  })

  test('[AE2] is resent when the sender next learns what is missing, even without a new request', () => {
    const fleet = new Fleet({ members: 3, seed: 3 })
    fleet.linkAll()
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    fleet.pass(3000)
    a.write('k', register, 'set', { value: 1 })
    fleet.filter = ({ from, frame }) => from !== a.node || frame.kind !== 'deltas'
    for (const other of [b, c]) fleet.sendDigest(a, other)
    // B and C timed out waiting for A and avoid it for a while, since they have each other.
    fleet.pass(2000)
    fleet.filter = () => true
    fleet.pass(5000)
    expect([b, c].map((member) => member.read('k', register))).toEqual([1, 1])
  })

  test('[AE2] a slow peer gets a longer timeout each time, until its response arrives in time', () => {
    const [fleet, a, b] = pair()
    b.write('k', register, 'set', { value: 1 })
    const sentMs: number[] = []
    const late: (typeof fleet.inFlight)[0][] = []
    // Each response of B takes five seconds.
    fleet.filter = (message) => {
      if (message.frame.kind === 'vector' && message.from === a.node) sentMs.push(fleet.nowMs)
      if (message.frame.kind !== 'deltas' || late.includes(message)) return true
      late.push(message)
      return false
    }
    fleet.sendDigest(b, a)
    for (let ms = 0; ms < 8000 && a.read('k', register) === undefined; ms += 100) {
      fleet.pass(100)
      const [first] = late
      if (first !== undefined && fleet.nowMs - (sentMs[0] as number) >= 5000) fleet.inFlight.push(first)
    }
    expect(a.read('k', register)).toBe(1)
    expect(sentMs.length).toBeLessThanOrEqual(4)
  })
})

describe('a response that arrives after its timeout', () => {
  test('[AE2] is accepted, and the exchange continues with the rest of it', () => {
    const fleet = new Fleet({ members: 2, limits: { chunkBytes: 500, windowBytes: 1000 } })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    for (let at = 0; at < 100; at++) b.write(`k${at}`, register, 'set', { value: at })
    const held: (typeof fleet.inFlight)[0][] = []
    fleet.filter = (message) => message.frame.kind !== 'deltas' || held.push(message) === 0
    fleet.sendDigest(b, a)
    fleet.settle()
    expect(held.length).toBeGreaterThan(0)
    // A must not ask again by itself.
    fleet.filter = ({ frame }) => frame.kind !== 'digest'
    fleet.pass(3 * defaultSyncLimits.requestTimeoutMs)
    fleet.inFlight.push(...held)
    fleet.settle()
    expect(a.read('k99', register)).toBe(99)
  })
})

describe('the durable vectors of other nodes', () => {
  test('[AE13] are known from digests between equal replicas, and are reported while replicas are never equal', () => {
    const fleet = new Fleet({ members: 2, limits: { storedMs: 2000, quiescentMs: 0 } })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    a.replica.frontier.roster = [b.node]
    a.write('k', register, 'set', { value: 1 })
    const { origin } = a.replica
    const stable = (): number => a.replica.frontier.storedBy(a.space.id, b.node, origin)
    expect(stable()).toBe(0)
    fleet.pass(4000)
    expect(stable()).toBe(1)
    expect(fleet.frames('stored')).toEqual([])
    // The receiver of the digest has just written, so no digest finds two equal replicas.
    fleet.filter = ({ frame, to }) => {
      if (frame.kind === 'digest') fleet.member(to).write('k', register, 'set', { value: fleet.sent.length })
      return true
    }
    fleet.pass(10_000)
    expect(fleet.frames('stored').length).toBeGreaterThan(2)
    expect(stable()).toBeGreaterThan(2)
    expect(stable()).toBeLessThanOrEqual(b.space.logs.get(origin)?.seq ?? 0)
  })

  test('[AE13] keep their entries when a later report names only other origins', () => {
    const fleet = new Fleet({ members: 2, limits: { storedMs: 2000 } })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    a.write('k', register, 'set', { value: 1 })
    fleet.pass(1000)
    fleet.filter = ({ frame, to }) => {
      if (frame.kind === 'digest') fleet.member(to).write('k', register, 'set', { value: fleet.sent.length })
      return true
    }
    fleet.pass(5000)
    const { origin } = a.replica
    const known = a.replica.frontier.storedBy(a.space.id, b.node, origin)
    expect(known).toBeGreaterThan(0)
    // From now on only B writes, so no report mentions this origin.
    fleet.filter = ({ frame, to }) => {
      if (frame.kind === 'digest') b.write('k', register, 'set', { value: fleet.sent.length })
      return frame.kind !== 'digest' || to !== a.node
    }
    fleet.pass(20_000)
    expect(a.replica.frontier.storedBy(a.space.id, b.node, b.replica.origin)).toBeGreaterThan(0)
    expect(a.replica.frontier.storedBy(a.space.id, b.node, origin)).toBeGreaterThanOrEqual(known)
  })

  test('[AE13] keep their entries when a report on a single write is requested', () => {
    const fleet = new Fleet({ members: 2 })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    for (const member of [a, b]) member.write('k', register, 'set', { value: 1 })
    fleet.pass(4000)
    const { origin } = a.replica
    const frame = { kind: 'stored-request', space: a.space.id, vector: [{ origin, seq: 1 }] } as const
    fleet.inFlight.push({ from: a.node, to: b.node, frame })
    fleet.settle()
    const stored = (of: OriginId): number => a.replica.frontier.storedBy(a.space.id, b.node, of)
    expect([stored(origin), stored(b.replica.origin)]).toEqual([1, 1])
  })

  test('a request for a later write does not postpone the report on an earlier one', () => {
    const fleet = new Fleet({ members: 2 })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    const { origin } = a.replica
    for (const seq of [1, 2, 1000]) {
      const frame = { kind: 'stored-request', space: a.space.id, vector: [{ origin, seq }] } as const
      fleet.inFlight.push({ from: a.node, to: b.node, frame })
    }
    fleet.settle()
    for (const seq of [1, 2]) {
      a.write('k', register, 'set', { value: seq })
      fleet.pass(2000)
      const reports = fleet.sent.flatMap(({ from, frame }) =>
        from === b.node && frame.kind === 'stored' ? [frame] : [],
      )
      expect(reports.at(-1)?.vector).toEqual([{ origin, seq }])
    }
  })

  test('requests about thousands of unknown origins cost nothing at later steps', () => {
    const fleet = new Fleet({ members: 2 })
    fleet.linkAll()
    const [a, b] = fleet.members as readonly [Member, Member]
    const vector = Array.from({ length: 5000 }, (_, i) => ({
      origin: originId(i.toString(16).padStart(32, '0')),
      seq: 1,
    }))
    fleet.inFlight.push({ from: a.node, to: b.node, frame: { kind: 'stored-request', space: a.space.id, vector } })
    fleet.settle()
    const look = vi.spyOn(b.space.vector, 'get')
    expect(b.sync.durability.isReportPending).toBe(false)
    expect(look.mock.calls.length).toBeLessThan(100)
  })
})
