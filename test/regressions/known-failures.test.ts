/** Replays the known failures as expected ones. The run fails if one of them passes, or fails in another way. */
import { describe, expect, test } from 'vitest'
import { pathOf } from '../../src/crdt/cell-model-and-merge.ts'
import { cellKey } from '../../src/crdt/change-set.ts'
import { claim } from '../../src/crdt/types/claim.ts'
import { record } from '../../src/crdt/types/record.ts'
import { begin, set, setExpiring } from '../support/conflicts/conflicts.test-kit.ts'
import { Draws, runHistory } from '../support/conflicts/random-history.test-kit.ts'
import { failingHistories } from './known-failures.ts'

test.fails.for(failingHistories)('history $seed satisfies $violates', ({ seed, violates }) => {
  expect(() => runHistory(new Draws(seed), new Map())).not.toThrow(`\n[${violates}] `)
})

/** Each expects what happens today. A change that fixes one inverts its test, and updates docs/reference/guarantees.md. */
describe('known bugs', () => {
  const author = { agent: 'ann', reason: 'a test' }
  const staleness: unknown = expect.objectContaining({ code: 'version_mismatch' })

  test('a pick is stale once a later write has expired', () => {
    const [history, left, right] = begin()
    left.writeBasedOn(['k'], 'k', { a: 1 })
    right.writeBasedOn(['k'], 'k', { a: 2 })
    history.heal()
    setExpiring('k', { a: 3 })(right)
    const { id, revision } = right.only()
    const name = cellKey(record.id, pathOf(['a']))
    const due = right.space
      .entry('k')
      .at(name)
      .filter(({ expires }) => expires > 0)
    right.replica.expire(
      right.space,
      due.map((dot) => ({ key: 'k', name, dot })),
      (history.nowMs += 61_000),
    )
    right.step()
    expect(right.only().sides.map((side) => side.name)).toEqual(['agent-a', 'agent-b'])
    const request = { ...author, revision, choice: { kind: 'pick', side: 'agent-b' } } as const
    expect(() => right.layer.decisions.resolve(id, request, history.nowMs)).toThrow(staleness)
  })

  test('a dismissal of rival decisions is stale once their claim is acquired again', () => {
    const [history, left, right] = begin({ rule: { rule: 'claim' } })
    for (const site of [left, right]) site.write('k', claim, 'acquire', { ttlMs: 60_000 })
    history.heal()
    left.pick('agent-a')
    right.pick('agent-b')
    history.heal()
    const { id, revision } = left.only()
    history.nowMs += 600_000
    left.write('k', claim, 'acquire', { ttlMs: 60_000 }, 'cyd')
    const request = { ...author, revision, choice: { kind: 'dismiss' } } as const
    expect(() => left.layer.decisions.resolve(id, request, history.nowMs)).toThrow(staleness)
  })

  test('a write on a node with older rules ends a conflict that requires a person', () => {
    const rule = { rule: 'unique', field: 'seat' } as const
    const [history, left, right] = begin({ rule })
    set('a', { seat: 3 })(left)
    set('b', { seat: 3 })(right)
    history.heal()
    set('b', { seat: 1 })(right)
    right.settle()
    left.declare([{ ...rule, needsPerson: true }], 2, { approvers: ['pia'] })
    expect(left.only().needsPerson).toBe(true)
    left.merge(right)
    expect(left.open()).toEqual([])
  })
})

test.for([
  ['a write to a disputed register whose value has expired is a later write', 52000074],
  ['a pick of a side that has lost its rival is stale', 52001403],
  ['a conflict that was decided more than once does not end without a record', 52001056],
] as const)('%s (history %i)', ([, seed]) => {
  expect(() => runHistory(new Draws(seed), new Map())).not.toThrow()
})
