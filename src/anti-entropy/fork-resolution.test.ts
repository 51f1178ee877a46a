import { describe, expect, test } from 'vitest'
import { toHex } from '../base/encoding/bytes.ts'
import { prng } from '../base/prng.ts'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { flag } from '../crdt/types/flag.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import type { Dot } from '../crdt/version-vector.ts'
import { spaceRange, table } from '../replica/rows/row-keys.ts'
import { MapRows, bodyOf, cellsOf, faults } from '../../test/support/replica/rows.test-kit.ts'
import { encodeSnapshot } from '../crdt/canonical-snapshot.ts'
import { Fleet, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import type { SyncEvent } from './outputs-and-limits.ts'
import { seeds } from '../../test/support/random-runs.ts'

/**
 * `a` wrote, `twin` is a clone of its memory, taken while it ran, and `b` and `c` are others. `a` and `twin` never
 * meet, since there is one link per node id.
 */
function cloned(more: Partial<ConstructorParameters<typeof Fleet>[0]> = {}): [Fleet, Member, Member, Member, Member] {
  const fleet = new Fleet({ members: 4, ...more })
  const [a, twin, b, c] = fleet.members as readonly [Member, Member, Member, Member]
  fleet.link(a, b)
  fleet.link(a, c)
  fleet.link(b, c)
  for (let i = 0; i < 5; i++) a.write(`k${i}`, register, 'set', { value: `old ${i}` })
  a.write('n', counter, 'incr', { by: 1 })
  b.write('shared', register, 'set', { value: 'of b' })
  fleet.pass(3000)
  twin.becomeCloneOf(a)
  expect(twin.replica.origin).toBe(a.replica.origin)
  return [fleet, a, twin, b, c]
}

function joinTwin(fleet: Fleet, twin: Member, ...others: Member[]): void {
  for (const other of others) fleet.link(twin, other)
}

const settledOf = (member: Member): SyncEvent[] =>
  member.events.filter((event) => event.kind === 'fork' && event.settled)

/** All members have the same vector, chains and cells, also on disk, and their rows add up. */
function expectEqualReplicas(...members: Member[]): void {
  const [first, ...others] = members.map((member) => {
    member.commit()
    expect(member.space.catchingUp).toBe(false)
    expect(faults(member.rows, member.space)).toEqual([])
    const { space, rows } = member
    return {
      context: toHex(space.history.contextDigest()),
      cells: toHex(encodeSnapshot(space.vector, cellsOf(rows, space))),
    }
  })
  for (const other of others) expect(other).toEqual(first)
}

function staged(member: Member): number {
  return (
    member.rows.list(spaceRange(table.staged, member.space.number)).length +
    member.rows.list(spaceRange(table.snapshotMerge, member.space.number)).length
  )
}

describe('forks', () => {
  test.each([
    ['of one length', 1, 1],
    ['the clone wrote more', 1, 3],
    ['the original wrote more', 4, 1],
  ])(
    '[F1] a fork is found at the first meeting, and both writers take new incarnations: %s',
    (_, ofOriginal, ofClone) => {
      const [fleet, a, twin, b, c] = cloned()
      const { origin } = a.replica
      for (let i = 0; i < ofOriginal; i++) a.write(`a${i}`, register, 'set', { value: 'original' })
      for (let i = 0; i < ofClone; i++) twin.write(`t${i}`, register, 'set', { value: 'clone' })
      fleet.pass(2000)
      joinTwin(fleet, twin, b)
      // The hashes decide which history wins. If the clone's does, it must cross two links, which takes 6 s each.
      fleet.pass(15_000)
      expect(a.replica.origin).not.toBe(origin)
      expect(twin.replica.origin).not.toBe(origin)
      expect(a.replica.origin).not.toBe(twin.replica.origin)
      expectEqualReplicas(a, twin, b, c)
      for (let i = 0; i < ofOriginal; i++) expect(b.read(`a${i}`, register)).toBe('original')
      for (let i = 0; i < ofClone; i++) expect(b.read(`t${i}`, register)).toBe('clone')
      a.write('later', register, 'set', { value: 1 })
      twin.write('later too', register, 'set', { value: 2 })
      fleet.pass(15_000)
      expectEqualReplicas(a, twin, b, c)
      expect(c.read('later too', register)).toBe(2)
    },
  )

  test('[F1] a peer that asks about very many origins at once gets the chain hashes of only some', () => {
    const fleet = new Fleet({ members: 2 })
    const [a, b] = fleet.members as readonly [Member, Member]
    for (let i = 0; i < 40; i++) {
      a.renew(i.toString(16).padStart(16, 'd'))
      a.write('k', register, 'set', { value: i })
    }
    fleet.link(a, b)
    const heads = a.space.history.chainHeads()
    const links = heads.map(({ origin }) => ({ origin, from: 1, links: new Uint8Array(0) }))
    a.sync.handle(b.node, { kind: 'chains', space: a.space.id, heads, links, wantsReply: true }, fleet.nowMs)
    const sent = a.sync.outputs.flatMap((output) =>
      output.kind === 'send' && output.frame.kind === 'chains' ? [output.frame.links.length] : [],
    )
    expect(sent).toEqual([16])
  })

  test('[F2] the longer history wins, is closed at its head and changes nothing, and peers with the same head record the fork', () => {
    const [fleet, a, twin, b, c] = cloned()
    const { origin } = a.replica
    for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
    twin.write('x', register, 'set', { value: 'clone' })
    fleet.pass(3000)
    const before = [a, b, c].map(({ space }) => toHex(space.logs.get(origin)?.chainHashAt(9) as Uint8Array))
    joinTwin(fleet, twin, b)
    fleet.pass(10_000)
    for (const [at, { space }] of [a, b, c].entries()) {
      const log = space.logs.get(origin)
      expect(log?.seq).toBe(9)
      expect(toHex(log?.chainHashAt(9) as Uint8Array)).toBe(before[at])
    }
    for (const { space } of [a, b, c, twin]) {
      expect(space.logs.get(origin)?.fork).toEqual({ seq: 7, at: 7, link: b.space.logs.get(origin)?.chainHashAt(7) })
    }
    b.restart()
    expect(b.space.logs.get(origin)?.fork).toMatchObject({ seq: 7, at: 7 })
    expect(toHex(b.space.history.contextDigest())).toBe(toHex(a.space.history.contextDigest()))
    expect(a.reports.concat(b.reports, c.reports).some(({ step }) => step === 'snapshot-receive')).toBe(false)
  })

  test.each([
    ['at once', {}],
    ['by rows', { cellBytes: 100, stepCells: 1 }],
  ])('[F2] a peer with the same head also records the fork when it arrives with a snapshot: %s', (_, limits) => {
    const [fleet, a, twin, b, c] = cloned({ limits })
    const { origin } = a.replica
    for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(3000)
    fleet.drop(c.node)
    joinTwin(fleet, twin, b)
    fleet.pass(10_000)
    b.write('z', register, 'set', { value: 'pruned' })
    fleet.pass(3000)
    b.space.logs.get(b.replica.origin)?.dropOldest()
    expect(c.space.logs.get(origin)).toMatchObject({ seq: 9, fork: undefined })
    // Only the peer that sends the snapshot tells c about the fork.
    fleet.filter = ({ frame }) => frame.kind !== 'chains'
    fleet.link(b, c)
    fleet.pass(10_000)
    expect(c.reports).toContainEqual(expect.objectContaining({ step: 'snapshot-receive', outcome: 'done' }))
    expect(c.space.logs.get(origin)?.fork).toEqual(b.space.logs.get(origin)?.fork)
    expectEqualReplicas(a, b, c)
    expect(settledOf(c).length).toBe(1)
  })

  test('[F3] nothing is applied beyond the end of a closed origin, and any context there counts as seen', () => {
    const [fleet, a, twin, b, c] = cloned()
    const { origin } = a.replica
    a.write('x', register, 'set', { value: 1 })
    a.write('x', register, 'set', { value: 2 })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(2000)
    joinTwin(fleet, twin, b)
    // c is only reached by the losing side, and has seen deltas that will disappear.
    fleet.unlink(a, c)
    fleet.unlink(b, c)
    c.restart()
    fleet.link(twin, c)
    twin.write('y', register, 'set', { value: 'clone again' })
    twin.write('y', register, 'set', { value: 'and again' })
    fleet.pass(200)
    c.write('z', register, 'set', { value: 'after the clone' })
    fleet.pass(10_000)
    fleet.link(b, c)
    fleet.pass(10_000)
    expectEqualReplicas(a, twin, b, c)
    expect(a.read('z', register)).toBe('after the clone')
    expect(a.read('x', register)).toBe(2)
    expect(a.read('y', register)).toBe('and again')
    const end = b.space.vector.get(origin) as number
    expect(b.replica.receive(b.space, { origin, seq: end + 1 }, new Uint8Array(20), fleet.nowMs)).toBe('closed')
  })

  test('[F4] writes that only the losing side had are rewritten, once, and its removals are applied', () => {
    const [fleet, a, twin, b, c] = cloned()
    for (let i = 0; i < 4; i++) a.write('x', register, 'set', { value: i })
    a.write('both', register, 'set', { value: 'alike' })
    twin.write('k0', register, 'set', { value: 'of the clone' })
    twin.remove('k1')
    twin.write('s', set, 'add', { values: ['one', 'two'] })
    twin.write('both', register, 'set', { value: 'alike' })
    fleet.pass(2000)
    joinTwin(fleet, twin, b, c)
    fleet.pass(10_000)
    expectEqualReplicas(a, twin, b, c)
    expect(a.read('x', register)).toBe(3)
    expect(a.read('k0', register)).toBe('of the clone')
    expect(a.read('k1', register)).toBeUndefined()
    expect(a.read('s', set)).toEqual(['one', 'two'])
    expect(a.space.entry('both').at('\x01\xc0').length).toBe(1)
    const rescued = fleet.written.filter(({ reason }) => reason === 'rescued')
    expect(rescued.length).toBe(1)
    expect(rescued[0]?.origin.slice(0, 16)).toBe(a.replica.origin.slice(0, 16))
  })

  test('[F4] counts of the forked origin itself are not copied', () => {
    const [fleet, a, twin, b, c] = cloned()
    a.write('n', counter, 'incr', { by: 10 })
    a.write('x', register, 'set', { value: 1 })
    twin.write('n', counter, 'incr', { by: 100 })
    fleet.pass(2000)
    joinTwin(fleet, twin, b)
    fleet.pass(10_000)
    expectEqualReplicas(a, twin, b, c)
    expect(a.read('n', counter)).toBe(11)
  })

  test('[F4] lost writes are rewritten before a delta that has waited for the winning history is applied', () => {
    const [fleet, a, twin, b] = cloned()
    for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(3000)
    fleet.filter = ({ to, frame }) => {
      if (to !== twin.node || frame.kind !== 'snapshot-begin') return true
      b.write('z', register, 'set', { value: 'waits' })
      const dot = fleet.written.at(-1) as Dot
      const body = bodyOf(b.space, dot.origin, dot.seq)
      expect(twin.replica.receive(twin.space, dot, body, fleet.nowMs)).toBe('held')
      return true
    }
    joinTwin(fleet, twin, b)
    fleet.pass(10_000)
    const [rewritten, waited] = [twin, b].map(({ replica: { origin } }) => {
      const log = twin.space.logs.get(origin)
      return log?.entry(log.seq)?.localSeq as number
    }) as [number, number]
    expect(rewritten).toBeLessThan(waited)
  })

  test('[F4] the highest fence is rewritten even if another write took its dot, but never over a release', () => {
    const [fleet, a, twin, b, c] = cloned()
    fleet.drop(c.node)
    twin.write('y', claim, 'acquire', { ttlMs: 60_000 })
    for (let fence = 1; fence <= 3; fence++, fleet.nowMs += 10) twin.write('x', claim, 'acquire', { ttlMs: 1 })
    twin.write('x', claim, 'renew', { fence: 3, ttlMs: 60_000 })
    twin.write('x', claim, 'release', { fence: 3 })
    fleet.link(c, twin)
    fleet.pass(3000)
    c.write('y', claim, 'release', { fence: 1 })
    fleet.pass(3000)
    fleet.drop(c.node)
    for (let i = 0; i < 5; i++) a.write('k', register, 'set', { value: i })
    a.write('x', claim, 'acquire', { ttlMs: 1 })
    fleet.pass(2000)
    // This supersedes the claim of the original, and the clone's claim has the same dot.
    b.write('x', claim, 'acquire', { ttlMs: 1 })
    const { origin } = b.replica
    const seq = b.space.vector.get(origin) as number
    const body = b.space.logs.get(origin)?.entry(seq)?.body as Uint8Array
    expect(twin.replica.receive(twin.space, { origin, seq }, body.slice(), fleet.nowMs)).toBe('applied')
    expect(twin.read('x', claim)).toMatchObject({ fence: 2 })
    a.write('k', register, 'set', { value: 'longer' })
    fleet.pass(2000)
    joinTwin(fleet, twin, b)
    fleet.pass(10_000)
    expectEqualReplicas(a, twin, b)
    expect(a.read('x', claim)).toMatchObject({ fence: 3, holder: null })
    expect(a.read('y', claim)).toMatchObject({ fence: 1, holder: null })
    expect(a.space.entry('y').siblings().length).toBe(1)
  })

  test.each([
    [
      'the highest fence',
      claim,
      (twin: Member, fleet: Fleet): void => {
        for (let fence = 1; fence <= 3; fence++, fleet.nowMs += 10) twin.write('x', claim, 'acquire', { ttlMs: 1 })
      },
      (other: Member): void => other.write('x', claim, 'acquire', { ttlMs: 1 }),
      { fence: 3 },
    ],
    [
      'a prohibition',
      flag,
      (twin: Member): void => twin.write('x', flag, 'disable', { wins: 'disable' }),
      (other: Member): void => other.write('x', flag, 'enable'),
      false,
    ],
  ])('[F4] if a cell would lose several values, %s is rewritten', (_, type, first, second, shown) => {
    const [fleet, a, twin, b, c] = cloned()
    fleet.drop(c.node)
    for (let i = 0; i < 9; i++) a.write('k', register, 'set', { value: i })
    first(twin, fleet)
    fleet.nowMs += 1000
    second(c)
    fleet.link(c, twin)
    fleet.pass(3000)
    expect(twin.space.entry('x').siblings().length).toBe(2)
    // No log has the other's write any more, so it is as lost as the clone's.
    fleet.drop(c.node)
    twin.space.logs.get(c.replica.origin)?.dropOldest()
    joinTwin(fleet, twin, b)
    fleet.pass(20_000)
    expectEqualReplicas(a, twin, b)
    if (typeof shown === 'object') expect(a.read('x', type)).toMatchObject(shown)
    else expect(a.read('x', type)).toBe(shown)
  })

  test('[F5] each node reports the fork once', () => {
    const [fleet, a, twin, b, c] = cloned()
    a.write('x', register, 'set', { value: 1 })
    a.write('x', register, 'set', { value: 2 })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(2000)
    joinTwin(fleet, twin, b, c)
    fleet.pass(20_000)
    expectEqualReplicas(a, twin, b, c)
    for (const member of [a, b, c, twin]) expect([member.node, settledOf(member).length]).toEqual([member.node, 1])
  })

  test('[F6] replicas converge and leave no rows behind, in whatever order they meet, write and crash', () => {
    for (const seed of seeds(15, 60)) {
      const random = prng(seed)
      const limits = random.chance(0.5) ? {} : { cellBytes: 100, stepCells: 1, windowBytes: 300, chunkBytes: 60 }
      const [fleet, a, twin, b, c] = cloned({ seed, limits })
      let notified = 0
      // Without crashes, and with one key for each write, nothing may be lost.
      const isKept = seed % 3 === 0
      const written: string[] = []
      const writeSome = (): void => {
        const member = random.pick([a, twin, a, twin, b, c])
        try {
          const key = isKept ? `w${++notified}` : `k${random.below(8)}`
          if (!isKept && random.chance(0.2)) member.remove(key)
          else member.write(key, register, 'set', { value: ++notified })
          if (isKept) written.push(key)
        } catch (error) {
          expect((error as { code?: string }).code).toBe('busy')
        }
      }
      for (let left = random.below(8); left > 0; left--) writeSome()
      joinTwin(fleet, twin, ...(random.chance(0.5) ? [b] : [b, c]))
      for (let left = 60; left > 0; left--) {
        if (random.chance(0.2)) writeSome()
        if (!isKept && random.chance(0.03)) {
          const member = random.pick([a, twin, b])
          member.restart()
          fleet.link(member, b === member ? c : b)
          if (member === b) joinTwin(fleet, twin, b)
        }
        for (let steps = random.below(10); steps > 0; steps--) fleet.step()
        fleet.nowMs += random.below(300)
        for (const member of fleet.members) {
          if (member.sync.wakeAt <= fleet.nowMs) member.sync.timer(fleet.nowMs)
          fleet.collect(member)
        }
      }
      fleet.link(a, b)
      fleet.link(b, c)
      fleet.pass(30_000)
      expectEqualReplicas(a, twin, b, c)
      expect(written.filter((key) => b.read(key, register) === undefined)).toEqual([])
      for (const member of fleet.members) expect([seed, staged(member)]).toEqual([seed, 0])
    }
  })

  test('[F7] a node that is replacing the losing history gives its cells to no newcomer', () => {
    const [fleet, a, twin, b, c] = cloned({ limits: { bootstrapSiblings: 0 } })
    for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(3000)
    fleet.drop(c.node)
    c.rows = new MapRows()
    c.restart()
    fleet.filter = ({ from, frame }) => from !== b.node || frame.kind !== 'snapshot-chunk'
    joinTwin(fleet, twin, b)
    fleet.pass(1000)
    fleet.link(twin, c)
    fleet.sendDigest(twin, c)
    fleet.pass(1000)
    expect([twin.read('x', register), c.read('y', register)]).toEqual([undefined, undefined])
  })

  test('[F7] a node that rejects a snapshot because it has closed an origin tells the sender', () => {
    const [fleet, a, twin, b, c] = cloned()
    const { origin } = a.replica
    for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(3000)
    fleet.drop(c.node)
    joinTwin(fleet, twin, b)
    fleet.pass(15_000)
    c.write('z', register, 'set', { value: 'pruned' })
    c.prune()
    // The chains of b would also reveal the fork in reply to those of c.
    fleet.filter = ({ from, frame }) => from !== c.node || frame.kind !== 'chains'
    fleet.link(b, c)
    fleet.pass(15_000)
    expect(c.space.logs.get(origin)?.fork).toBeDefined()
    expect(b.read('z', register)).toBe('pruned')
  })

  test('[F7] a snapshot is not merged across a fork that both chains prove', () => {
    const [fleet, a, twin, b, c] = cloned()
    for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
    twin.write('y', register, 'set', { value: 'clone' })
    fleet.pass(8000)
    b.write('z', register, 'set', { value: 'pruned' })
    fleet.pass(8000)
    // No log has the write of b any more, but they still have those of a.
    const { origin } = b.replica
    for (const member of [a, b, c]) member.space.logs.get(origin)?.dropOldest()
    joinTwin(fleet, twin, b)
    fleet.pass(15_000)
    expectEqualReplicas(a, twin, b, c)
    expect(a.read('y', register)).toBe('clone')
    expect(twin.read('z', register)).toBe('pruned')
  })

  test.each([
    ['at once', {}],
    ['by rows', { cellBytes: 100, stepCells: 1 }],
  ])(
    "[F8] a node that took the winner's cells without its log detects the fork when the loser connects: %s",
    (_, limits) => {
      const [fleet, a, twin, b, c] = cloned({ limits: { ...limits, bootstrapSiblings: 0 } })
      const { origin } = a.replica
      for (let i = 0; i < 3; i++) a.write('x', register, 'set', { value: i })
      twin.write('y', register, 'set', { value: 'clone' })
      fleet.pass(3000)
      // c comes back with an empty disk and takes cells.
      fleet.drop(c.node)
      c.rows = new MapRows()
      c.restart()
      fleet.link(b, c)
      fleet.sendDigest(b, c)
      fleet.pass(5000)
      expect(c.space.logs.get(origin)).toMatchObject({ seq: 9, floor: 10 })
      for (const again of [false, true]) {
        if (again) c.restart()
        for (let seq = 1; seq <= 9; seq++) {
          expect(c.space.logs.get(origin)?.chainHashAt(seq)).toEqual(b.space.logs.get(origin)?.chainHashAt(seq))
        }
      }
      fleet.link(twin, c)
      fleet.pass(10_000)
      expectEqualReplicas(twin, c)
      expect(c.read('y', register)).toBe('clone')
      expect(c.space.logs.get(origin)?.fork).toMatchObject({ seq: 7, at: 7 })
      expect(settledOf(twin).length).toBe(1)
      fleet.link(b, c)
      fleet.pass(10_000)
      expectEqualReplicas(a, twin, b, c)
    },
  )
})
