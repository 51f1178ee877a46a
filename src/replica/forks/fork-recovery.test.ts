/** What a replica keeps when a snapshot replaces its content. */
import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { hasExistenceNote } from '../../crdt/entry-notes.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import type { Space } from '../space.ts'
import { originId, type Dot } from '../../crdt/version-vector.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import { LeafRanges, SnapshotStaging } from '../snapshots/snapshot-merge.ts'
import { recoverFromFork } from './fork-recovery.ts'
import type { ReceiveOutcome, Replica } from '../replica.ts'
import { MapRows, commit, openReplica, unknownLocalKey } from '../../../test/support/replica/rows.test-kit.ts'

const nowMs = 1_800_000_000_000

function put(replica: Replica, value: unknown): Dot {
  const space = replica.open('s')
  const operation = register.operations['set'] as NonNullable<(typeof register.operations)['set']>
  const { dot } = replica.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
    change.run(space.entry('k'), register, operation, { value }),
  )
  return dot as Dot
}

function give(dot: Dot, from: Replica, ...others: readonly Replica[]): ReceiveOutcome[] {
  const body = from.open('s').logs.get(dot.origin)?.entry(dot.seq)?.body as Uint8Array
  return others.map((replica) => replica.receive(replica.open('s'), dot, body.slice(), nowMs))
}

test('[R18] nothing remains of a longer losing history: neither its context nor its durability', () => {
  const epoch = '5'.repeat(16)
  const open = (node: string, more = {}): Replica => openReplica(new MapRows(), node.repeat(16), more)
  const [other, here, there] = [open('b'), open('c'), open('d')]
  // Two copies of one memory. One of them has seen something that the other has not.
  const [lost, stays] = [open('a', { epoch }), open('a', { epoch })]
  const seen = put(other, 1)
  give(seen, other, lost, here, there)
  give(put(lost, 2), lost, here)
  for (const value of [3, 4]) give(put(stays, value), stays, there)
  const { positions } = there.open('s').state()
  const space = here.open('s')
  commit(here, new MapRows())
  expect(space.history.durableVector().get(stays.origin)).toBe(1)
  space.staging = new SnapshotStaging(space.number)
  recoverFromFork(
    here,
    space,
    { positions, ranges: new LeafRanges(new Uint8Array(0)), lastKeys: [], keys: new Set(['k']) },
    nowMs,
  )
  expect(space.logs.get(stays.origin)?.seq).toBe(2)
  expect(space.logs.get(stays.origin)?.context.get(other.origin)).toBe(undefined)
  expect(space.history.durableVector().get(stays.origin)).toBe(undefined)
  // Otherwise a later delta would seem to name something twice.
  give(seen, other, stays)
  expect(give(put(stays, 5), stays, here, there)).toEqual(['applied', 'applied'])
  const inside = (replica: Replica): unknown[] =>
    replica
      .open('s')
      .entry('k')
      .siblings()
      .map(({ origin, seq }) => [origin, seq])
  expect(inside(here)).toContainEqual([stays.origin, 3])
})

type Step = (change: ChangeSet, space: Space) => unknown

/** The space of a replica that received these steps from one of two clones, and then the snapshot of the other. */
function rescued(steps: readonly Step[], keys: readonly string[], waitingBytes = 0, origins = 0): Space {
  const epoch = '6'.repeat(16)
  const rows = new MapRows()
  const here = openReplica(rows, 'c'.repeat(16))
  const there = openReplica(new MapRows(), 'd'.repeat(16))
  const lostRows = new MapRows()
  const lost = openReplica(lostRows, 'a'.repeat(16), { epoch })
  const stays = openReplica(new MapRows(), 'a'.repeat(16), { epoch })
  for (const step of steps) {
    const from = lost.open('s')
    const { dot } = lost.transact(from, { nowMs, agent: 'a', reason: undefined }, (change) => step(change, from))
    give(dot as Dot, lost, here)
    commit(lost, lostRows)
    commit(here, rows)
  }
  give(put(stays, 1), stays, there)
  const link = there.open('s').history.log(stays.origin).chainHashAt(1) as Uint8Array
  there.close(there.open('s'), stays.origin, { seq: 1, at: 1, link }, nowMs)
  const { positions } = there.open('s').state()
  const space = here.open('s')
  space.staging = new SnapshotStaging(space.number)
  const snapshot = { positions, ranges: new LeafRanges(new Uint8Array(0)), lastKeys: [], keys: new Set(keys) }
  here.putLocal(unknownLocalKey('waits'), new Uint8Array(waitingBytes))
  for (let at = 0; at < origins; at++) space.vector.set(originId(at.toString(16).padStart(32, 'f')), 1)
  recoverFromFork(here, space, snapshot, nowMs)
  return space
}

test.each([
  ['with long names', 0, 0],
  ['while more bytes wait for the disk than programs may write', limits.uncommittedBytes - 100_000, 0],
  ['in a space with very many origins', 0, limits.spaceOrigins],
])('data that would be lost is rewritten, %s', (_, waitingBytes, origins) => {
  const steps = [1, 2].map((step): Step => {
    const values = Array.from({ length: 600 }, (__, i) => `${step}-${i}${'x'.repeat(900)}`)
    return (change, space) => change.run(space.entry('names'), set, requireOperation(set, 'add'), { values })
  })
  const names = rescued(steps, ['names'], waitingBytes, origins).entry('names')
  expect(set.read(names.cells(set.id)).value).toHaveLength(1200)
})

test('cells of an unknown type are not rewritten, because they may count by origin', () => {
  const steps = [register, { ...register, id: 199 }].map(
    (type): Step =>
      (change, space) =>
        change.run(space.entry(`type ${type.id}`), type, requireOperation(type, 'set'), { value: 1 }),
  )
  const keys = ['type 1', 'type 199']
  const space = rescued(steps, keys)
  expect(keys.filter((key) => space.entry(key).exists)).toEqual(['type 1'])
})

test('rewritten records fit into deltas together with the notes of their existence', () => {
  const keys = Array.from({ length: 6_000 }, (_, at) => `${at}`)
  const steps = [keys.slice(0, 3_000), keys.slice(3_000)].map((some): Step => (change, space) => {
    for (const key of some) change.run(space.entry(key), record, requireOperation(record, 'set'), { fields: { x: 1 } })
  })
  const space = rescued(steps, keys)
  expect(keys.filter((key) => space.entry(key).exists && hasExistenceNote(space.entry(key)))).toHaveLength(6_000)
})

test('a delta that depends on the abandoned part of a closed origin is applied without waiting for it', () => {
  const epoch = '7'.repeat(16)
  const open = (node: string, more = {}): Replica => openReplica(new MapRows(), node.repeat(16), more)
  const [loser, winner, writer, there] = [open('a', { epoch }), open('a', { epoch }), open('b'), open('d')]
  for (const value of [1, 2]) give(put(loser, value), loser, writer)
  const dependent = put(writer, 3)
  give(put(winner, 4), winner, there)
  const link = there.open('s').history.log(winner.origin).chainHashAt(1) as Uint8Array
  there.close(there.open('s'), winner.origin, { seq: 1, at: 1, link }, nowMs)
  expect(give(dependent, writer, there)).toEqual(['applied'])
})

test('a logged delta that the snapshot lacks is applied again under its own dot, and not rewritten', () => {
  const epoch = '8'.repeat(16)
  const open = (node: string, more = {}): Replica => openReplica(new MapRows(), node.repeat(16), more)
  const [loser, winner, bystander, there] = [open('a', { epoch }), open('a', { epoch }), open('b'), open('d')]
  const rows = new MapRows()
  const here = openReplica(rows, 'c'.repeat(16))
  const unrelated = put(bystander, 1)
  give(unrelated, bystander, here)
  give(put(loser, 2), loser, here)
  commit(here, rows)
  give(put(winner, 3), winner, there)
  const { positions } = there.open('s').state()
  const space = here.open('s')
  space.staging = new SnapshotStaging(space.number)
  const snapshot = { positions, ranges: new LeafRanges(new Uint8Array(0)), lastKeys: [], keys: new Set(['k']) }
  recoverFromFork(here, space, snapshot, nowMs)
  expect(space.vector.get(bystander.origin)).toBe(1)
  expect(space.entry('k').siblings()).toContainEqual(expect.objectContaining(unrelated))
})

test('a record whose creation is rewritten does not look deleted, although another node has updated it', () => {
  const epoch = '9'.repeat(16)
  const open = (node: string, more = {}): Replica => openReplica(new MapRows(), node.repeat(16), more)
  const [loser, winner, writer, there] = [open('a', { epoch }), open('a', { epoch }), open('b'), open('d')]
  const rows = new MapRows()
  const here = openReplica(rows, 'c'.repeat(16))
  const write = (replica: Replica, fields: object): Dot => {
    const from = replica.open('s')
    const { dot } = replica.transact(from, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(from.entry('card'), record, requireOperation(record, 'set'), { fields }),
    )
    return dot as Dot
  }
  give(put(loser, 0), loser, here, writer)
  give(write(loser, { title: 'x' }), loser, here, writer)
  give(write(writer, { owner: 'y' }), writer, here)
  commit(here, rows)
  give(put(winner, 1), winner, there)
  const link = there.open('s').history.log(winner.origin).chainHashAt(1) as Uint8Array
  there.close(there.open('s'), winner.origin, { seq: 1, at: 1, link }, nowMs)
  const { positions } = there.open('s').state()
  const space = here.open('s')
  space.staging = new SnapshotStaging(space.number)
  const snapshot = { positions, ranges: new LeafRanges(new Uint8Array(0)), lastKeys: [], keys: new Set(['card']) }
  recoverFromFork(here, space, snapshot, nowMs)
  expect(record.read(space.entry('card').cells(record.id)).value).toEqual({ title: 'x', owner: 'y' })
  expect(hasExistenceNote(space.entry('card'))).toBe(true)
})
