import { describe, expect, test, vi } from 'vitest'
import { wireLimits } from '../base/wire-limits.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import { StoredEntry } from '../replica/entries/entry.ts'
import { leafOf } from '../replica/merkle-tree.ts'
import { KeyWriter, table } from '../replica/rows/row-keys.ts'
import { encodePacket } from '../wire/codec.ts'
import type { Frame, SnapshotBlocks, SnapshotRequest } from '../wire/frame-types.ts'
import { Fleet, differences, rot, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import type { SessionReport, SyncLimits } from './outputs-and-limits.ts'

const entries = 300
const text = (seed: number | string): string => `${seed}`.padEnd(200, '.')
const numbers = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, at) => from + at)
const everyTwentieth = numbers(0, entries / 20).map((at) => `k${20 * at}`)

function fillRecords(member: Member): void {
  for (const at of numbers(0, entries)) member.write(`k${at}`, record, 'set', { fields: { body: text(at), state: 0 } })
}

/** Returns two equal replicas without a link. */
function parted(fill: (member: Member) => void, limits: Partial<SyncLimits> = {}): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, limits, pageRows: 50 })
  const [a, b] = fleet.members as readonly [Member, Member]
  fill(a)
  fleet.link(a, b)
  fleet.sendDigest(a, b)
  fleet.settle()
  fleet.unlink(a, b)
  fleet.sent.length = a.reports.length = b.reports.length = 0
  return [fleet, a, b]
}

/** Makes `b` fetch a snapshot from `a`, as soon as the fleet runs. */
function meet(fleet: Fleet, a: Member, b: Member): void {
  a.prune()
  b.commit()
  fleet.nowMs += 2000
  fleet.link(a, b)
  fleet.sendDigest(a, b)
}

function snapshotBytes(fleet: Fleet): number {
  const frames = fleet.sent.map(({ frame }) => frame).filter(({ kind }) => kind.startsWith('snapshot'))
  return frames.reduce((sum, frame) => sum + encodePacket([frame]).length, 0)
}

function outcomes({ reports }: Member): string[] {
  return reports.filter(({ step }) => step === 'snapshot-receive').map(({ outcome }) => outcome)
}

function receipt({ reports }: Member): SessionReport {
  return reports.find(({ step }) => step === 'snapshot-receive') as SessionReport
}

function expectConverged(fleet: Fleet): void {
  fleet.pass(5000)
  expect(differences(fleet)).toEqual([])
  expect(fleet.members.flatMap(({ events, faults }) => [...events, ...faults])).toEqual([])
}

/** Lets `change` edit the first frame of a kind. */
function tamper(fleet: Fleet, kind: Frame['kind'], change: (frame: never) => object): void {
  fleet.filter = ({ from, frame }) => {
    // Until then, the sender lacks the requester's writes.
    if (frame.kind === 'deltas') return from === fleet.members[0]?.node
    if (frame.kind !== kind) return true
    Object.assign(frame, change(frame as never))
    fleet.filter = () => true
    return true
  }
}

describe('a snapshot of the difference', () => {
  const changedBytes = everyTwentieth.length * 230

  test.each<[string, (a: Member, b: Member, key: string) => void, number, number]>([
    ['a large field is changed', (a, _, key) => a.write(key, record, 'set', { fields: { body: text('new') } }), 4, 1.5],
    ['a small field is changed', (a, _, key) => a.write(key, record, 'set', { fields: { state: 1 } }), 4, 0.6],
    ['a field is added', (a, _, key) => a.write(key, record, 'set', { fields: { more: 1 } }), 1, 0.6],
    ['an entry is added', (a, _, key) => a.write(`${key}/new`, register, 'set', { value: text(key) }), 1, 1.5],
    ['an entry is deleted', (a, _, key) => a.remove(key), 0, 0.4],
    [
      'both sides write',
      (a, b, key) => {
        a.write(key, record, 'set', { fields: { state: 1 } })
        b.write(key, record, 'set', { fields: { state: 2, body: text('mine') } })
      },
      4,
      0.8,
    ],
  ])('[AE6] has only the cells of the changed entries if %s', (_, change, cellsPerEntry, maxRatio) => {
    const [fleet, a, b] = parted(fillRecords)
    for (const key of everyTwentieth) change(a, b, key)
    meet(fleet, a, b)
    expectConverged(fleet)
    expect(outcomes(b)).toEqual(['done'])
    expect(receipt(b).cellsIn).toBeLessThanOrEqual(cellsPerEntry * everyTwentieth.length)
    expect(snapshotBytes(fleet) / changedBytes).toBeLessThan(maxRatio)
  })

  const items = numbers(0, 1000).map(text)
  const fillLarge = (member: Member): void => {
    for (let at = 0; at < items.length; at += 500) {
      member.write('log', log, 'append', { values: items.slice(at, at + 500) })
      member.write('set', set, 'add', { values: items.slice(at, at + 500) })
    }
  }

  test.each<[string, (a: Member) => void, number]>([
    ['items are appended to a log', (a) => a.write('log', log, 'append', { values: [1, 2, 3] }), 3],
    ['a log is also trimmed', (a) => a.write('log', log, 'append', { values: [1, 2, 3], keep: 900 }), 60],
    ['elements are added to a set', (a) => a.write('set', set, 'add', { values: ['1x', '5x', '9x'] }), 3],
    ['an element is removed from a set', (a) => a.write('set', set, 'remove', { values: [text(500)] }), 60],
  ])('[AE6] has a small part of a large entry if %s', (_, change, maxCells) => {
    const [fleet, a, b] = parted(fillLarge)
    change(a)
    meet(fleet, a, b)
    expectConverged(fleet)
    expect(outcomes(b)).toEqual(['done'])
    expect(receipt(b).cellsIn).toBeLessThanOrEqual(maxCells)
    expect(snapshotBytes(fleet)).toBeLessThan(0.05 * items.length * 200)
  })

  test('[AE6] takes one scan of the entries on each side, which decodes only those in the leaves that differ', () => {
    const [fleet, a, b] = parted(fillRecords)
    a.remove('k7')
    meet(fleet, a, b)
    using decoded = vi.spyOn(StoredEntry.prototype, 'decode')
    const scans = [a, b].map((member) => vi.spyOn(member.scans, 'set'))
    fleet.settle()
    expect(outcomes(b)).toEqual(['done'])
    const ranges = new Set(decoded.mock.contexts.map((entry) => (entry as StoredEntry).leaf >> 8))
    expect([...ranges]).toEqual([leafOf('k7') >> 8])
    const tablesOf = (spy: (typeof scans)[number]): unknown[] => spy.mock.calls.map(([, { list }]) => list[0]?.[0][0])
    expect(scans.map(tablesOf)).toEqual([
      [table.leaf, table.entry],
      [table.entry, table.leaf],
    ])
  })

  test.each<[string, Partial<SyncLimits>, number]>([
    ['the requester has too many blocks', { maxBlocks: 20, cellBytes: 60 }, 30],
    ['nearly all leaves differ', {}, 1300],
  ])('[AE6] has whole leaves, without the values that the requester has seen, if %s', (_, limits, added) => {
    const [fleet, a, b] = parted(fillRecords, limits)
    for (const at of numbers(0, added)) a.write(`new${at}`, register, 'set', { value: at })
    a.remove('k7')
    meet(fleet, a, b)
    expectConverged(fleet)
    expect(fleet.frames('snapshot-blocks').at(-1)).toMatchObject({ isVoid: true })
    const { cellsIn, bytesIn } = receipt(b)
    expect(cellsIn).toBeGreaterThan(added + 40)
    expect(bytesIn / cellsIn).toBeLessThan(80)
  })

  test('[AE7] keeps a sibling that the requester has, beside a new one in the same cell', () => {
    const fleet = new Fleet({ members: 3 })
    const [a, b, c] = fleet.members as readonly [Member, Member, Member]
    for (const member of [b, c]) {
      member.write('k', register, 'set', { value: member.node })
      fleet.link(a, member)
      fleet.sendDigest(member, a)
      fleet.settle()
      fleet.unlink(a, member)
    }
    a.write('other', register, 'set', { value: 1 })
    meet(fleet, a, b)
    fleet.settle()
    expect(outcomes(b)).toEqual(['done'])
    expect(differences(fleet, [a, b])).toEqual([])
  })

  test('[AE7] removes a cell that was written after the comparison and removed at the peer, in a block that matches', () => {
    const [fleet, a, b] = parted((member) => member.write('set', set, 'add', { values: ['kept'] }))
    const neighbour = numbers(0, 10_000).find((at) => leafOf(`n${at}`) >> 8 === leafOf('set') >> 8)
    a.write(`n${neighbour}`, register, 'set', { value: 'makes the leaves of the set differ' })
    meet(fleet, a, b)
    while (b.scans.size === 0) fleet.step()
    b.write('set', set, 'add', { values: ['removed'] })
    b.commit()
    const { origin } = b.replica
    a.replica.receive(a.space, { origin, seq: 1 }, b.space.logs.get(origin)?.entry(1)?.body as Uint8Array, fleet.nowMs)
    a.write('set', set, 'remove', { values: ['removed'] })
    expectConverged(fleet)
    expect(outcomes(b)).toEqual(['done'])
  })

  test('[AE8] is merged after a restart, and still keeps the omitted cells', () => {
    const [fleet, a, b] = parted(fillLarge)
    a.write('log', log, 'append', { values: [1], keep: 900 })
    a.write('set', set, 'remove', { values: [text(500)] })
    meet(fleet, a, b)
    while (b.space.snapshotMerge === undefined) fleet.step()
    b.commit()
    b.restart()
    expect(b.space.snapshotMerge?.scope.stale?.keys()).toEqual(['log', 'set'])
    expectConverged(fleet)
  })

  test('[AE6] is not needed: a peer that ignores the flag sends whole leaves', () => {
    const [fleet, a, b] = parted(fillRecords)
    a.remove('k7')
    tamper(fleet, 'snapshot-request', () => ({ compares: undefined }))
    meet(fleet, a, b)
    expectConverged(fleet)
    expect([outcomes(b), fleet.frames('snapshot-sums'), b.scans.size]).toEqual([['done'], [], 0])
  })
})

describe('a comparison with corrupt rows', () => {
  const rowKey = (kind: number, { space }: Member): KeyWriter => new KeyWriter().start(kind).short(space.number)
  const rotEntry = (member: Member): void => rot(member.rows, rowKey(table.entry, member).text('k7').bytes, 40, 0x21)
  const rotLeaf = (member: Member): void => {
    const leaf = leafOf('k8')
    rot(member.rows, rowKey(table.leaf, member).raw(Uint8Array.of(leaf >> 8, leaf & 0xff)).bytes, -1, 0x21)
  }

  test.each([
    ['an entry of the requester', rotEntry, 1],
    ['a leaf of the requester', rotLeaf, 1],
    ['a leaf of the sender', rotLeaf, 0],
  ])('[AE10] reports %s, and the next session succeeds', (_, damage, at) => {
    const [fleet, a, b] = parted(fillRecords)
    a.write('k7', record, 'set', { fields: { state: 1 } })
    meet(fleet, a, b)
    const damaged = fleet.members[at] as Member
    damage(damaged)
    fleet.pass(10_000)
    expect(damaged.events[0]).toMatchObject({ kind: 'integrity' })
    expect(b.space.tree.root).toEqual(a.space.tree.root)
    expect(b.read('k7', record)).toEqual({ body: text(7), state: 1 })
  })

  test('[AE10] sends nothing from a corrupt entry', () => {
    const [fleet, a, b] = parted(fillRecords)
    a.write('k7', record, 'set', { fields: { state: 1 } })
    meet(fleet, a, b)
    rotEntry(a)
    fleet.settle()
    expect(a.events[0]).toMatchObject({ kind: 'integrity' })
    expect(b.read('k7', record)).toEqual({ body: text(7), state: 0 })
  })
})

describe('a comparison with a faulty peer', () => {
  const flipped = (bytes: Uint8Array, at: number): Uint8Array => bytes.with(at, (bytes.at(at) as number) ^ 1)
  const rootFault = 'snapshot cells do not match the announced Merkle root'

  test.each<[string, Frame['kind'], (frame: never) => object, string]>([
    [
      'a block is wrongly said to match or to differ',
      'snapshot-chunk',
      ({ omitted }: { omitted: Uint8Array }) => ({ omitted: flipped(omitted, 20) }),
      rootFault,
    ],
    [
      'the report of omitted blocks is missing',
      'snapshot-chunk',
      () => ({ omitted: undefined }),
      'snapshot does not say which blocks it omits',
    ],
    [
      'a value is omitted that the requester has not seen',
      'snapshot-request',
      ({ vector }: SnapshotRequest) => ({
        vector: vector.map((head) => (head.seq > 1 ? { ...head, seq: head.seq + 1 } : head)),
      }),
      'snapshot omits other values than those that were seen',
    ],
  ])('[AE12] changes nothing if %s, although the requester has writes of its own', (_, kind, change, fault) => {
    const [fleet, a, b] = parted(fillRecords)
    a.write('k7', record, 'set', { fields: { state: 1 } })
    for (const key of everyTwentieth) a.remove(key)
    b.write('k9', record, 'set', { fields: { state: 2 } })
    tamper(fleet, kind, change)
    meet(fleet, a, b)
    fleet.settle()
    expect([b.faults, b.space.entries.count]).toEqual([[fault], entries])
    b.faults.length = 0
    expectConverged(fleet)
  })

  test('[AE12] lists no more than a window ahead of the acknowledgements', () => {
    const [fleet, a, b] = parted(fillRecords, { cellBytes: 6, windowBytes: 60 })
    for (const key of everyTwentieth) a.remove(key)
    fleet.filter = ({ frame }) => frame.kind !== 'snapshot-ack'
    meet(fleet, a, b)
    fleet.settle()
    const parts = fleet.frames('snapshot-blocks') as SnapshotBlocks[]
    expect(parts.slice(0, -1).flatMap(({ fingerprints }) => [...fingerprints]).length).toBeLessThan(60)
    expect(parts.at(-1)?.last).toBe(false)
  })

  test('[AE12] outlasts a slow transfer of the sums, but not a requester that stays silent', () => {
    const [fleet, a, b] = parted(fillRecords)
    a.remove('k7')
    fleet.filter = ({ from }) => from === a.node || fleet.frames('snapshot-sums').length === 0
    meet(fleet, a, b)
    fleet.pass(30_000)
    expect(a.scans.size).toBe(1)
    fleet.pass(15_000)
    expect(a.scans.size).toBe(0)
  })

  test('[AE12] ends at a list that is too long', () => {
    const [fleet, a, b] = parted(fillRecords)
    a.remove('k7')
    tamper(fleet, 'snapshot-blocks', () => ({ fingerprints: new Uint8Array(6 * (wireLimits.snapshotBlocks + 1)) }))
    meet(fleet, a, b)
    fleet.settle()
    expect([a.faults, outcomes(b), a.scans.size, b.scans.size]).toEqual([
      ['list of blocks is too long'],
      ['stopped'],
      0,
      0,
    ])
  })
})
