/** Writes that were based on versions which another node had already changed. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  remove,
  set,
  syncMethods,
  type History,
  type InitialState,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { record } from '../../crdt/types/record.ts'

const before = set('plan', { state: 'go' })

/** One site stops the plan. The other, which has not received that, then acts on it. */
function actedOnStoppedPlan(initial?: InitialState): [History, Site, Site, Site] {
  const [history, left, right, third] = begin({ before, ...initial })
  set('plan', { state: 'stop' })(left)
  right.writeBasedOn(['plan'], 'mail', { sent: true })
  return [history, left, right, third]
}

const staleKeys = (site: Site): (readonly string[])[] => site.open().map(({ keys }) => keys)

describe.each(['pullAll', 'merge'] as const)('with %s', (receive) => {
  test.each([
    ['the change', [0, 1]],
    ['the write', [1, 0]],
  ])('[M53] a stale premise is found if %s arrives first, also across a restart', (_, order) => {
    for (const restarts of [false, true]) {
      const [history, , , third] = actedOnStoppedPlan()
      for (const at of order) {
        expect(third.open()).toEqual([])
        if (restarts) third.restart()
        third[receive](history.sites[at] as Site)
      }
      expect(third.only()).toMatchObject({ rule: 'stale', keys: ['mail', 'plan'] })
    }
  })

  test(
    '[M53] every dependent of a premise is found, even if the node crashes while it visits them',
    { tags: 'nightly' },
    () => {
      const [, left, right] = actedOnStoppedPlan()
      for (let at = 1; at < 600; at++) right.writeBasedOn(['plan'], `mail-${at}`, { sent: true })
      right.settle()
      right[receive](left)
      expect(right.layer.index.isComplete).toBe(false)
      right.restart()
      expect(right.ids()).toHaveLength(600)
    },
  )
})

test('[M53] the conflict shows what was read and what was true', () => {
  const [history, left] = actedOnStoppedPlan()
  history.heal()
  const premises = [{ key: 'plan', path: ['state'], read: 'go', actual: 'stop', agent: 'agent-a' }]
  expect(history.agreed()).toMatchObject([{ premises, sides: [{ canPick: false }, { canPick: false }] }])
  left.prune()
  expect(left.only().premises).toMatchObject([{ actual: 'stop' }])
})

test('[M53] an entry that was read as absent is a premise too', () => {
  const [history, left, right] = begin()
  set('ban', { user: 'eve' })(left)
  right.writeBasedOn(['ban'], 'login', { user: 'eve' })
  history.heal()
  expect(staleKeys(left)).toEqual([['ban', 'login']])
})

test('[M53] a change after the write makes no premise stale, but an earlier one that arrives after it does', () => {
  const [history, left, right, third] = begin({ before })
  set('plan', { budget: 0 })(third)
  right.writeBasedOn(['plan'], 'mail', { sent: true })
  set('plan', { state: 'stop' })(left)
  right.settle()
  right.pullAll(left)
  expect(right.open()).toEqual([])
  history.heal()
  expect(history.agreed()).toMatchObject([{ premises: [{ path: ['budget'] }] }])
})

test.each(syncMethods)(
  '[M53] of two writes that each read the entry of the other and meet %s, the later is flagged',
  (_, synchronize) => {
    const [history, left, right] = begin({
      before: (site) => ['ada', 'bob'].forEach((key) => set(key, { onCall: true })(site)),
    })
    left.writeBasedOn(['ada', 'bob'], 'ada', { onCall: false })
    right.writeBasedOn(['ada', 'bob'], 'bob', { onCall: false })
    synchronize(history)
    for (const site of history.sites)
      expect(site.only().summary).toBe('agent-b wrote bob based on a version of ada that agent-a had already changed.')
  },
)

test.each([
  ['the write is overwritten', set('mail', { sent: false })],
  ['the write is deleted', remove('mail')],
  ['the missed value is overwritten', set('plan', { state: 'go again' })],
  ['other fields change', (site: Site) => ['mail', 'plan'].forEach((key) => set(key, { note: 1 })(site))],
])('[M53] the conflict lasts until it is decided: %s', (_, work) => {
  const [history, , , third] = actedOnStoppedPlan()
  history.heal()
  const { id, revision } = third.only()
  work(third)
  history.heal()
  const sides = [{ values: [{ value: 'stop' }] }, { values: [{ value: true }] }]
  expect(history.agreed()).toMatchObject([{ state: 'open', sides }])
  third.layer.decisions.resolve(
    id,
    { choice: { kind: 'keep-both' }, revision, agent: 'pat', reason: undefined },
    history.nowMs,
  )
  history.heal()
  expect(third.open()).toEqual([])
})

test('[M53] a write that was overwritten before the merge still has its premises', () => {
  const [history, left, right] = actedOnStoppedPlan()
  right.writeBasedOn(['mail'], 'mail', { sent: 'and read' })
  history.heal()
  expect(left.only()).toMatchObject({ kind: 'stale', sides: [{}, { values: [{ value: true }] }] })
})

test('[M12] a rule that holds stale writes does not hold their premises', () => {
  const [history, left] = actedOnStoppedPlan({ rule: { rule: 'stale', hold: true } })
  history.heal()
  expect(['mail', 'plan'].map((key) => left.write(key, record, 'set', { fields: { note: 1 } }))).toEqual([false, true])
})

describe.each(syncMethods)('equal values that meet %s', (_, synchronize) => {
  test.each([
    ['both conditional, by two agents', ['n'], 'bob', 1],
    ['both conditional, by one agent name on two nodes', ['n'], 'ada', 1],
    ['one unconditional', [], 'bob', 0],
  ])('[M53] are a race only if both built on one read: %s', (__, read, agent, count) => {
    const [history, left, right] = begin({ before: set('n', { count: 1 }) })
    left.writeBasedOn(['n'], 'n', { count: 2 }, 'ada')
    right.writeBasedOn(read, 'n', { count: 2 }, agent)
    synchronize(history)
    expect(history.agreed().map(({ rule }) => rule)).toEqual(count === 0 ? [] : ['race'])
    if (count > 0) expect(left.only().sides).toMatchObject([{ canPick: false }, { canPick: false }])
  })
})
