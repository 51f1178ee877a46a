/** Two conditional writes that both won, and two decisions that differ. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  clash,
  remove,
  set,
  syncMethods,
  type Site,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { requireOperation, requireType, typeOf } from '../../crdt/types/all-types.ts'
import { winsKey } from '../../crdt/wins.ts'
import { beginPurge } from '../../replica/erasure/purge.ts'
import { choiceFor } from '../resolve/bulk-choice.ts'

type Step = readonly [key: string, type: string, operation: string, args: Record<string, unknown>]

/** A transaction that is based on the version of its first entry. */
const win =
  (...steps: readonly [Step, ...Step[]]): Work =>
  (site) => {
    const isWritten = site.change(
      `agent-${site.node[0]}`,
      (change) => {
        for (const [key, name, operation, args] of steps) {
          const [entry, type] = [site.space.entry(key), requireType(name)]
          if (operation === 'delete') change.delete(entry, typeOf)
          else change.run(entry, type, requireOperation(type, operation), args)
        }
      },
      [steps[0][0]],
    )
    expect(isWritten).toBe(true)
  }
const update = (fields: object, key = 'k'): Work => win([key, 'record', 'set', { fields }])
const take = update({ status: 'doing' })
const dequeue = win(['k', 'record', 'delete', {}])
const pay = (payee: string, balance: number): Work =>
  win(['k', 'record', 'set', { fields: { balance } }], [payee, 'counter', 'incr', { by: 1 }])
const before = set('k', { status: 'todo' })
const accept = (site: Site): string => site.resolve(site.only().id, { kind: 'keep-both' })
const winsOf = ({ space }: Site): ReturnType<ReturnType<typeof space.entry>['siblings']> =>
  space.entry(winsKey('k')).siblings()

describe.each(syncMethods)('replicas that meet %s', (_how, synchronize) => {
  test.each<[string, Work[]]>([
    ['take a card and finish it', [take, set('k', { status: 'done' })]],
    ['take a card and delete it', [take, remove('k')]],
    ['dequeue a job', [dequeue]],
    ['delete an entry and create it again', [dequeue, take]],
    ['sell the last item', [win(['stock', 'counter', 'incr', { by: -1 }])]],
    ['create a budget', [(site) => void site.write('tokens', requireType('budget'), 'grantOnce', { amount: 5 })]],
    ['create an entry with the longest key', [update({ a: 1 }, 'x'.repeat(limits.keyBytes))]],
  ])('[M91] list one race if both %s', (_what, program) => {
    const [history, left, right, third] = begin({ before })
    for (const site of [left, right]) for (const work of program) work(site)
    synchronize(history)
    const side = { values: [], canPick: false, won: { keys: [] } }
    expect(history.agreed()).toMatchObject([{ reasons: [{ kind: 'race' }], sides: [side, side] }])
    expect(accept(third)).toBe('closed')
    history.heal()
    expect(left.open()).toEqual([])
  })
})

test('one winner is no race, whatever plain writes and deletions meet it', () => {
  const [history, left, right, third] = begin({ before })
  take(left)
  history.heal()
  dequeue(right)
  for (const site of [left, third]) remove('k')(site)
  history.heal()
  expect([history.agreed(), left.space.entries.reportedCount, winsOf(left).length]).toEqual([[], 0, 1])
  left.restart()
  expect(left.space.entries.reportedCount).toBe(0)
})

test('conditional writes after the merge neither end a race nor make a decision stale', () => {
  const [history, left, right, third] = begin({ before })
  for (const site of [left, right]) take(site)
  history.heal()
  const { id, revision, summary } = third.only()
  expect(summary).toBe('k had more than one winner: agent-a and agent-b each changed status.')
  for (let n = 0; n < 30; n++) update({ n })(left)
  history.heal()
  expect([third.only().summary, winsOf(third).length]).toEqual([summary, 3])
  third.layer.decisions.resolve(
    id,
    { revision, choice: { kind: 'keep-both' }, agent: 'pia', reason: undefined },
    history.nowMs,
  )
  dequeue(left)
  history.heal()
  expect(right.open()).toEqual([])
})

test('a race names what the transactions of each side wrote since the sides parted', () => {
  const [history, left, right] = begin({ before: pay('earlier', 100) })
  for (const work of [pay('ann', 30), pay('bob', 20), update({ checked: true })]) work(left)
  pay('cyd', 10)(right)
  history.heal()
  const conflict = left.only()
  expect(conflict).toMatchObject({
    keys: ['ann', 'bob', 'cyd', 'k'],
    sides: [{ won: { keys: ['ann', 'bob'] } }, { won: { keys: ['cyd'] } }],
  })
  expect(() => choiceFor(conflict, { kind: 'keep-last' })).toThrow('cannot repair this race')
})

test.each([
  ['keep-last', undefined, 'a field differs', 'closed', update({ a: 1 }), update({ a: 2 })],
  ['keep-last', ['field'], 'a field differs', 'closed', update({ a: 1 }), update({ a: 2 })],
  ['keep-last', ['field', 'race'], 'it spans entries', 'open', pay('ann', 1), pay('bob', 2)],
  ['keep-first', undefined, 'nothing differs', 'open', take, take],
  ['keep-both', undefined, 'nothing differs', 'open', take, take],
  ['keep-both', ['race'], 'nothing differs', 'closed', take, take],
] as const)(
  'the policy %s for the rules %j leaves a race in which %s %s',
  (resolution, rules, _how, state, first, second) => {
    const [history, left, right] = begin({
      before,
      stored: { policies: [{ name: 'p', resolution, ...(rules && { rules }) }] },
    })
    first(left)
    second(right)
    history.heal()
    history.pass(30)
    expect(history.agreed()).toMatchObject([{ state }])
  },
)

test('lastWriteWins switches races off for a prefix', () => {
  const [history, left, right] = begin({ options: { lastWriteWins: [{ prefix: 'seen/' }] } })
  for (const site of [left, right]) for (const key of ['seen/1', 'k']) update({ a: 1 }, key)(site)
  history.heal()
  expect(left.only().keys).toEqual(['k'])
})

test('wins expire, and their race stays open until it is decided', () => {
  const [history, left, right] = begin({ before })
  for (const site of [left, right]) dequeue(site)
  history.heal()
  const { summary } = left.only()
  history.nowMs += limits.conflictRetentionMs
  const due = winsOf(left).filter(({ expires }) => expires > 0 && expires <= history.nowMs)
  left.replica.expire(
    left.space,
    due.map((dot) => ({ key: winsKey('k'), name: dot.name, dot })),
    history.nowMs,
  )
  history.heal()
  expect([winsOf(right), right.only().summary, accept(right)]).toEqual([[], summary, 'closed'])
})

test('a purge erases the wins and their race', () => {
  const [history, left, right] = begin({ before })
  for (const site of [left, right]) dequeue(site)
  history.heal()
  beginPurge(left.replica, left.space, 'k', [], { nowMs: history.nowMs, agent: 'pia', reason: undefined })
  history.heal()
  expect([winsOf(right), history.agreed()]).toEqual([[], []])
})

test('two decisions that differ stay a conflict, whatever is written, until one has seen both', () => {
  const [history, left, right, third] = clash()
  left.pick('agent-a', 'pia')
  right.pick('agent-b', 'joe')
  remove('k')(right)
  history.heal()
  expect(third.only().summary).toMatch(/^k was decided more than once: pia chose to keep the side of agent-a, and joe /)
  expect(accept(third)).toBe('closed')
})

test('equal corrections are a conflict if they add up', () => {
  const [history, left, right] = begin()
  for (const site of [left, right]) win(['stock', 'counter', 'incr', { by: -1 }])(site)
  history.heal()
  for (const site of [left, right]) site.resolve(site.only().id, { kind: 'write', entries: { stock: -1 } })
  history.heal()
  expect(left.only().contradictory).toBe(true)
})

test.each([
  [{ kind: 'dismiss' }, []],
  [{ kind: 'pick', side: 'agent-a' }, [{ kind: 'decisions', hold: true }]],
] as const)('keep-both and a concurrent %j leave the conflicts %j', (choice, open) => {
  const [history, left, right] = begin({ rule: { rule: 'field', hold: true } })
  for (const site of [left, right]) set('k', { a: site.node })(site)
  history.heal()
  accept(left)
  right.resolve(right.only().id, choice, 'checked')
  history.heal()
  expect(left.open()).toMatchObject(open)
})
