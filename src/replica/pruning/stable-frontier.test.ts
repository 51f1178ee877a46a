import { expect, test } from 'vitest'
import { utf8 } from '../../base/encoding/bytes.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { originId, type Dot, type Vector } from '../../crdt/version-vector.ts'
import type { TypeOperation } from '../../crdt/crdt-type-interface.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import type { NodeId, SpaceId } from '../../wire/frame-types.ts'
import { StableFrontier } from './stable-frontier.ts'
import type { Replica } from '../replica.ts'
import { MapRows, bodyOf, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'

const a = 'a'.repeat(16) as NodeId
const b = 'b'.repeat(16) as NodeId
const origin = originId('c'.repeat(32))

function disk(id: string) {
  const vector: Vector = new Map()
  return {
    id: id as SpaceId,
    get history() {
      return this
    },
    durableVersion: 0,
    reads: 0,
    durableVector(): Vector {
      this.reads++
      return vector
    },
    has(seq: number): void {
      vector.set(origin, seq)
      this.durableVersion++
    },
  }
}

test('a check compares only spaces with new reports, and finds the same lagging members as a full comparison', () => {
  const frontier = new StableFrontier()
  frontier.roster = [a, b]
  const [busy, quiet] = [disk('busy'), disk('quiet')]
  const behind = (nowMs: number): string[] => {
    frontier.checkLag([busy, quiet], nowMs)
    return frontier.blockers(nowMs).map(({ node }) => node)
  }
  for (const space of [busy, quiet]) {
    space.has(1)
    for (const node of [a, b]) frontier.note(space.id, node, new Map([[origin, 1]]))
  }
  expect(behind(1)).toEqual([])
  busy.has(2)
  expect(behind(2)).toEqual([a, b])
  frontier.note(busy.id, a, new Map([[origin, 2]]))
  frontier.note(quiet.id, a, new Map([[origin, 1]]))
  expect(behind(3)).toEqual([b])
  expect([busy.reads, quiet.reads]).toEqual([3, 1])
  frontier.holds(b, new Set([quiet.id]))
  expect(behind(4)).toEqual([])
  frontier.forget(b)
  expect(behind(5)).toEqual([b])
  expect(frontier.vectorOf(quiet.id, b)).toBeUndefined()
  frontier.roster = [a]
  expect(behind(6)).toEqual([])
})

test('the reports about a space are dropped with the space', () => {
  const frontier = new StableFrontier()
  const [kept, deleted] = [disk('kept'), disk('deleted')]
  for (const space of [kept, deleted]) frontier.note(space.id, a, new Map([[origin, 1]]))
  frontier.checkLag([kept], 1)
  expect([kept, deleted].map(({ id }) => frontier.storedBy(id, a, origin))).toEqual([1, 0])
})

test('rights of an earlier epoch stay unused until all members have reported: one may know that they were spent', () => {
  const [giver, spender] = [b, a].map((node) => openReplica(new MapRows(), node)) as [Replica, Replica]
  const nowMs = 1_800_000_000_000
  const act = (replica: Replica, name: string, args: Readonly<Record<string, unknown>>): Dot => {
    const space = replica.open('s')
    const operation = budget.operations[name] as TypeOperation
    const work = (change: ChangeSet): unknown => change.run(space.entry('k'), budget, operation, args)
    return replica.transact(space, { nowMs, agent: 'a', reason: undefined }, work).dot as Dot
  }
  const deltas = [act(giver, 'grant', { amount: 9 }), act(giver, 'transfer', { to: spender.origin, amount: 5 })]
  const hear = (replica: Replica): void => {
    for (const dot of deltas)
      replica.receive(replica.open('s'), dot, bodyOf(giver.open('s'), dot.origin, dot.seq), nowMs)
  }
  hear(spender)
  act(spender, 'spend', { amount: 5 })
  // Its directory is restored to an earlier state.
  const restored = openReplica(new MapRows(), a)
  restored.frontier.roster = [b]
  hear(restored)
  expect(() => act(restored, 'spend', { amount: 5 })).toThrow('5 from before its restart become available')
  restored.frontier.note(restored.open('s').id, b, giver.open('s').vector)
  expect(act(restored, 'spend', { amount: 5 }).seq).toBe(1)
})

test('rights of earlier epochs are usable at once if the store has certainly not been restored since', () => {
  const rows = new MapRows()
  const spendAs = (continuity: string): unknown => {
    const replica = openReplica(rows, a, { continuity: utf8(continuity) })
    replica.frontier.roster = [b]
    const run = (name: string, amount: number): void => {
      const operation = budget.operations[name] as TypeOperation
      const work = (change: ChangeSet): unknown =>
        change.run(replica.open('s').entry('k'), budget, operation, { amount })
      replica.retirement.note()
      replica.transact(replica.open('s'), { nowMs: 1_800_000_000_000, agent: 'a', reason: undefined }, work)
      commit(replica, rows)
    }
    if (rows.rows.size === 0) run('grant', 9)
    return run('spend', 2)
  }
  for (let life = 0; life < 3; life++) spendAs('one')
  expect(() => spendAs('another')).toThrow('3 from before its restart become available')
})
