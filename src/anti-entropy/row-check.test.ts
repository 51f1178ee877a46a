import { expect, test } from 'vitest'
import { binaryString } from '../base/encoding/bytes.ts'
import { budget } from '../crdt/types/budget/budget.ts'
import { counter } from '../crdt/types/counter.ts'
import { log } from '../crdt/types/log.ts'
import { register } from '../crdt/types/register.ts'
import { leafOf, leafOfRow } from '../replica/merkle-tree.ts'
import { KeyWriter, spaceRange, table } from '../replica/rows/row-keys.ts'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { seeds } from '../../test/support/random-runs.ts'

function pair(seed: number = 1): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, seed, limits: { stepCells: 16 } })
  fleet.linkAll()
  const [a, b] = fleet.members as readonly [Member, Member]
  for (let i = 0; i < 40; i++) set(a, `k${i}`, 'first')
  fleet.pass(2000)
  return [fleet, a, b]
}

function set(member: Member, key: string, value: string): void {
  member.write(key, register, 'set', { value })
}

function entryRow({ space }: Member, key: string): string {
  return binaryString(new KeyWriter().start(table.entry).short(space.number).text(key).bytes)
}

function rowsOf({ rows, space }: Member, tableId: number): Uint8Array[] {
  return rows.list(spaceRange(tableId, space.number)).map(([key]) => key)
}

function leafRow(member: Member, key: string): string {
  return binaryString(rowsOf(member, table.leaf).find((row) => leafOfRow(row) === leafOf(key)) as Uint8Array)
}

function startCheck(fleet: Fleet, member: Member): void {
  member.sync.checkRows(member.space, { progressed: () => undefined, ended: () => undefined })
  fleet.collect(member)
}

/** Restarts a member without links, and has it check its rows. */
function checkAlone(fleet: Fleet, member: Member): void {
  member.restart()
  startCheck(fleet, member)
  fleet.settle()
}

function expectHealed(fleet: Fleet, healthy?: Member): void {
  fleet.pass(20_000)
  expect(differences(fleet)).toEqual([])
  expect(fleet.members.filter(({ space }) => space.damage.isPresent)).toEqual([])
  expect(healthy?.events ?? []).toEqual([])
  // Replicas that had to reconcile their cells were left different by the repair, and may have guessed.
  const events = fleet.members.flatMap((member) => member.events)
  expect(events.filter((event) => event.kind === 'integrity' && event.peer !== undefined)).toEqual([])
}

test.each(['gone back', 'vanished', 'reappeared', 'unreadable'])(
  '[AE40] an entry with a wrong row (%s) fails until a peer has replaced it, and the others do not',
  (how) => {
    const [fleet, a, b] = pair()
    const row = entryRow(b, 'k7')
    const old = b.rows.rows.get(row) as Uint8Array
    if (how === 'reappeared') a.remove('k7')
    else set(a, 'k7', 'second')
    fleet.pass(2000)
    if (how === 'vanished') b.rows.rows.delete(row)
    else b.rows.rows.set(row, how === 'unreadable' ? new Uint8Array(0) : old)
    checkAlone(fleet, b)
    expect(() => b.read('k7', register)).toThrow(/entry k7 of space s is damaged/)
    expect(() => set(b, 'k7', 'third')).toThrow(/damaged/)
    expect(() => b.space.damage.checkListable('k')).toThrow(/damaged/)
    set(b, 'k8', 'written meanwhile')
    fleet.link(a, b)
    expectHealed(fleet, a)
    expect(b.events.at(-1)?.kind).toBe('repaired')
  },
)

test.each([
  ['counter', 'gone back'],
  ['counter', 'vanished'],
  ['counter', 'gone back and been written by a peer'],
  ['budget', 'gone back'],
  ['budget', 'vanished'],
])('[AE42] a node does not add to a %s whose row has %s', (name, how) => {
  const [fleet, a, b] = pair()
  const add = (member: Member, amount: number): void =>
    name === 'counter'
      ? member.write('n', counter, 'incr', { by: amount })
      : member.write('n', budget, 'grant', { amount })
  add(b, 5)
  fleet.pass(2000)
  const old = b.rows.rows.get(entryRow(b, 'n')) as Uint8Array
  add(b, 7)
  fleet.pass(2000)
  if (how === 'vanished') b.rows.rows.delete(entryRow(b, 'n'))
  else b.rows.rows.set(entryRow(b, 'n'), old)
  b.restart()
  const byPeer = how.endsWith('peer') ? 100 : 0
  if (byPeer > 0) {
    add(a, byPeer)
    const dot = { origin: a.replica.origin, seq: a.space.vector.get(a.replica.origin) as number }
    expect(
      b.replica.receive(b.space, dot, a.space.logs.get(dot.origin)?.entry(dot.seq)?.body as Uint8Array, fleet.nowMs),
    ).toBe('applied')
    b.commit()
    b.restart()
  }
  expect(() => add(b, 1)).toThrow(/may be damaged/)
  set(b, 'k8', 'written meanwhile')
  fleet.link(a, b)
  expectHealed(fleet, a)
  b.restart()
  add(b, 1)
  fleet.link(a, b)
  expectHealed(fleet, a)
  if (name === 'counter') expect(a.read('n', counter)).toBe(13 + byPeer)
  else expect(a.read('n', budget)).toMatchObject({ granted: 13 })
})

test('[AE42] a node does not add to a large counter whose chunk has gone back', () => {
  const [, , b] = pair()
  const addAndRestart = (): void => {
    b.write('n', counter, 'incr', { by: 1 })
    b.commit()
    b.restart()
  }
  for (let i = 0; i < 1000 && !b.space.entry('n').isChunked; i++) addAndRestart()
  // The next addition of this origin leaves the size of its chunk as it is.
  b.write('n', counter, 'incr', { by: 1 })
  b.commit()
  const old = b.rows.list(spaceRange(table.chunk, b.space.number))
  addAndRestart()
  for (const [key, row] of old) b.rows.rows.set(binaryString(key), row)
  expect(addAndRestart).toThrow(/damaged/)
})

test('[AE42] a wrong seal costs one check without a peer, and a deletion removes the seal', () => {
  const [fleet, , b] = pair()
  b.write('n', counter, 'incr', { by: 5 })
  b.commit()
  b.rows.rows.set(binaryString(rowsOf(b, table.seal).at(-1) as Uint8Array), Uint8Array.of(1, 2, 3, 4))
  b.restart()
  expect(() => b.write('n', counter, 'incr', { by: 1 })).toThrow(/may be damaged/)
  fleet.pass(3000)
  b.restart()
  b.write('n', counter, 'incr', { by: 1 })
  b.commit()
  b.restart()
  b.remove('n')
  b.commit()
  b.restart()
  b.write('n', counter, 'incr', { by: 1 })
  expect(b.space.damage.isPresent).toBe(false)
})

test('[AE10] a repair ends although the node writes after each step, and restores nothing that was overwritten', () => {
  const [fleet, a, b] = pair()
  for (let i = 0; i < 40; i++) set(a, `k${i}`, 'second')
  fleet.pass(2000)
  b.rows.rows.delete(entryRow(b, 'k0'))
  checkAlone(fleet, b)
  fleet.link(a, b)
  for (let i = 30; i < 40; i++) set(a, `k${i}`, 'third')
  // The peer gets none of the following writes, so its snapshot has the values that they replace.
  fleet.filter = ({ frame }) => frame.kind !== 'deltas'
  for (let i = 1; i < 10; i++) set(b, `k${i}`, 'after the freeze')
  for (let step = 0; step < 2000 && b.space.damage.isPresent; step++) {
    if (step % 3 === 0) set(b, `k${1 + fleet.random.below(39)}`, `step ${step}`)
    if (step % 50 === 0) b.sync.timer((fleet.nowMs += 100))
    fleet.collect(b)
    fleet.step()
  }
  expect(b.space.damage.isPresent).toBe(false)
  fleet.filter = () => true
  expectHealed(fleet, a)
})

test('[AE10] a snapshot that lacks a write to the damaged entry does not replace it', () => {
  const [fleet, a, b] = pair()
  fleet.unlink(a, b)
  set(b, 'k7', 'only here')
  b.commit()
  b.rows.rows.delete(entryRow(b, 'k7'))
  checkAlone(fleet, b)
  fleet.filter = ({ frame }) => frame.kind !== 'deltas'
  fleet.link(a, b)
  fleet.pass(3000)
  expect(b.space.damage.isConfirmed).toBe(true)
  fleet.filter = () => true
  expectHealed(fleet, a)
})

test('[AE40] wrong leaves are rewritten without a peer', () => {
  const [fleet, , b] = pair()
  b.rows.rows.delete(leafRow(b, 'k7'))
  checkAlone(fleet, b)
  expect(b.space.damage.isPresent).toBe(false)
  expect(differences(fleet)).toEqual([])
})

test('[AE40] an entry that has vanished together with its leaf is repaired, and nothing is written until then', () => {
  const [fleet, a, b] = pair()
  for (const row of [leafRow(b, 'k7'), entryRow(b, 'k7')]) b.rows.rows.delete(row)
  checkAlone(fleet, b)
  expect(() => set(b, 'k8', 'second')).toThrow(/space s is damaged/)
  fleet.link(a, b)
  expectHealed(fleet, a)
})

test.each(['chunk', 'directory'])(
  '[AE40] a large entry that has lost a %s is repaired, and leaves no rows behind',
  (lost) => {
    const [fleet, a, b] = pair()
    for (let i = 0; i < 40; i++) a.write('log', log, 'append', { values: [`${i}`.padEnd(500)] })
    fleet.pass(2000)
    b.rows.rows.delete(lost === 'chunk' ? binaryString(rowsOf(b, table.chunk)[1] as Uint8Array) : entryRow(b, 'log'))
    checkAlone(fleet, b)
    a.remove('log')
    fleet.link(a, b)
    expectHealed(fleet, a)
    expect(rowsOf(b, table.chunk)).toEqual([])
  },
)

test('[AE40] two replicas with different damage repair each other', () => {
  const [fleet, a, b] = pair()
  a.rows.rows.delete(entryRow(a, 'k7'))
  b.rows.rows.delete(entryRow(b, 'k8'))
  for (const member of [a, b]) checkAlone(fleet, member)
  fleet.link(a, b)
  expectHealed(fleet)
})

test('[AE40] replicas with the same damage stay damaged, also after a restart, and never compare as equal', () => {
  const [fleet, a, b] = pair()
  for (const member of [a, b]) {
    member.rows.rows.delete(entryRow(member, 'k7'))
    checkAlone(fleet, member)
    member.restart()
    member.equal = 0
  }
  fleet.link(a, b)
  fleet.pass(8000)
  expect([a, b].map(({ equal, space }) => [equal, space.damage.isConfirmed])).toEqual([
    [0, true],
    [0, true],
  ])
})

test('[AE40] a merge gives up an entry whose leaf is frozen, and the entry is then repaired', () => {
  const [fleet, a, b] = pair()
  fleet.unlink(a, b)
  for (let i = 0; i < 40; i++) set(a, `k${i}`, 'second')
  a.prune()
  fleet.link(a, b)
  fleet.sendDigest(a, b)
  while (b.space.snapshotMerge === undefined) expect(fleet.step()).toBe(true)
  // As if a check had found only the leaf wrong. The entry's own row stays readable, and matches the tree.
  b.space.damage.freeze({ leaves: [leafOf('k7')], unreadable: [], isUnlocated: false })
  fleet.settle()
  startCheck(fleet, b)
  fleet.settle()
  expect(b.space.damage.isConfirmed).toBe(true)
  expectHealed(fleet, a)
})

test('[AE40] a check of intact rows raises no alarm during writes, snapshot transfers and restarts', () => {
  for (const seed of seeds(2, 20)) {
    const [fleet, a, b] = pair(seed)
    const { random } = fleet
    for (let round = 0; round < 6; round++) {
      fleet.unlink(a, b)
      for (let i = 0; i < 20; i++) a.write('log', log, 'append', { values: [`${i}`.padEnd(500)], keep: 30 })
      a.prune()
      if (round % 2 === 0) b.commit()
      if (round % 2 === 0) b.restart()
      fleet.link(a, b)
      fleet.sendDigest(a, b)
      for (let step = 0; step < 150; step++) {
        const member = random.pick([a, b])
        if (step % 30 === 0) startCheck(fleet, member)
        if (step % 7 === 0) set(member, `k${random.below(40)}`, `${step}`)
        if (step % 23 === 0) member.remove(`k${random.below(40)}`)
        fleet.step()
      }
    }
    expectHealed(fleet)
    expect([...a.events, ...b.events], `seed ${seed}`).toEqual([])
  }
})
