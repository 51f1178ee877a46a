/** Two agents that held one claim without knowing of each other. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  set,
  syncMethods,
  type History,
  type InitialState,
  type Site,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { claim, type ClaimState } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'

const ttlMs = 60_000
const run =
  (name: string, args: object = {}, key: string = 'job'): Work =>
  (site) =>
    expect(site.write(key, claim, name, args)).toBe(true)
const acquire = run('acquire', { ttlMs })
const renew = run('renew', { fence: 1, ttlMs })
const release = run('release', { fence: 1 })
const releaseCurrent: Work = (site) => run('release', { fence: (site.read('job', claim) as ClaimState).fence })(site)
const holdBriefly =
  (times: number): Work =>
  (site) => {
    for (let i = 0; i < times; i++) for (const work of [acquire, releaseCurrent]) work(site)
  }

/** Both sites acquire a claim. After the merge, `agent-b` is its holder. */
function heldTwice(key: string = 'job', initial?: InitialState): [History, Site, Site, Site] {
  const [history, left, right, third] = begin(initial)
  for (const site of [left, right]) run('acquire', { ttlMs }, key)(site)
  history.heal()
  return [history, left, right, third]
}

describe.each(syncMethods)('replicas that meet %s', (_, synchronize) => {
  test.each<[string, readonly Work[], number, readonly Work[]]>([
    ['expired before the other was acquired', [acquire], 2 * ttlMs, [acquire]],
    ['was released before the other was acquired', [acquire, release], 0, [acquire]],
    ['was renewed', [acquire, renew], 0, [acquire, renew]],
    ['was released after the other was acquired', [acquire], 0, [acquire, release]],
    ['has the same owner as the other', [acquire], 0, [run('acquire', { ttlMs, owner: 'agent-a' })]],
  ])('[M52] find a double claim if a lease %s', (__, first, pauseMs, second) => {
    const [history, left, right] = begin()
    for (const work of first) work(left)
    history.nowMs += pauseMs
    for (const work of second) work(right)
    synchronize(history)
    expect(history.agreed()).toMatchObject([{ state: 'open', kind: 'claim', sides: [{}, {}] }])
  })

  test.each([
    [1, 0],
    [0, 20],
    [8, 8],
  ])('[M52] find a double claim although the sides held the claim %i and %i more times', (onLeft, onRight) => {
    const [history, left, right] = begin({ before: holdBriefly(2) })
    for (const work of [acquire, releaseCurrent]) for (const site of [left, right]) work(site)
    holdBriefly(onLeft)(left)
    holdBriefly(onRight)(right)
    synchronize(history)
    expect(history.agreed()).toMatchObject([{ state: 'open' }])
    expect(Object.fromEntries(left.only().sides.map(({ name, values }) => [name, values]))).toMatchObject({
      'agent-a': [{ value: { holder: 'agent-a', fence: 3 + onLeft } }],
      'agent-b': [{ value: { holder: 'agent-b', fence: 3 + onRight } }],
    })
    expect(left.pick('agent-a')).toBe('closed')
    holdBriefly(2)(right)
    synchronize(history)
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  })
})

test.each<[string, readonly Work[]]>([
  ['renews', [renew, renew]],
  ['releases', [release]],
  ['releases and acquires', [release, acquire]],
  ['releases and forgets', [release, run('forget')]],
])('[M52] the conflict stays until it is decided, although the holder %s the claim', (_, works) => {
  const [history, left, right, third] = heldTwice()
  const { id } = left.only()
  for (const work of works) work(right)
  third.merge(right)
  history.heal()
  const sides = [{ name: 'agent-a' }, { name: 'agent-b' }]
  expect(history.agreed()).toMatchObject([{ id, state: 'open', duplicateRisk: 'high', sides }])
  const state = left.read('job', claim)
  expect([left.pick('agent-a'), left.read('job', claim)]).toEqual(['closed', state])
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
})

test('[M52] an open conflict outlasts the next holds at a node that has not seen it', () => {
  const [history, left, right, third] = begin()
  for (const work of [acquire, release]) for (const site of [left, right]) work(site)
  for (const site of [left, right]) third.merge(site)
  third.settle()
  const { id } = third.only()
  holdBriefly(2)(right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ id, state: 'open', decisions: [] }])
})

test.each([
  ['agent-a', 2],
  ['agent-b', 1],
])('[M52] picking %s makes it the holder under fence %i, as previewed', (holder, fence) => {
  const [history, left, right, third] = heldTwice()
  const { result } = third.only().sides.find(({ name }) => name === holder) ?? {}
  third.pick(holder)
  history.heal()
  expect(left.read('job', claim)).toMatchObject({ holder, fence })
  expect(result?.[0]?.value).toEqual(left.read('job', claim))
  const renewed = [left, right].map((site) => site.write('job', claim, 'renew', { fence, ttlMs }))
  expect(renewed).toEqual([holder === 'agent-a', holder === 'agent-b'])
  history.heal()
  expect(third.open()).toEqual([])
})

test.each([
  ['crawler#1', 2, false],
  ['crawler#2', 1, false],
  ['crawler#1', 2, true],
  ['crawler#2', 2, true],
])(
  '[M52] of two holders with one name, only the picked %s has fence %i (third holder: %s)',
  (side, fence, hasThird) => {
    const [history, left, right, third] = begin()
    const args = { ttlMs, owner: 'crawler' }
    for (const site of [left, right]) run('acquire', args)(site)
    if (hasThird) acquire(third)
    history.heal()
    expect(third.pick(side)).toBe('closed')
    history.heal()
    const renewed = [left, right].map((site) => site.write('job', claim, 'renew', { ...args, fence }))
    expect(renewed).toEqual([side === 'crawler#1', side === 'crawler#2'])
    history.heal()
    expect(third.open()).toEqual([])
  },
)

test('[M52] a renewal does not change the revision, and does not reopen a conflict that was decided meanwhile', () => {
  const [history, left, right] = heldTwice()
  const { revision } = right.only()
  renew(right)
  expect(right.only().revision).toBe(revision)
  left.pick('agent-b')
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
})

test('[M52] opposite picks leave one holder, and never lower the fence', () => {
  const [history, left, right] = heldTwice()
  left.pick('agent-a')
  right.pick('agent-b')
  history.heal()
  for (const site of history.sites) expect(site.read('job', claim)).toMatchObject({ holder: 'agent-a', fence: 2 })
})

describe.each(['lock/card/1', 'card/1/lock'])('the claim %s', (key) => {
  function withDisputedCard(): [History, Site, Site] {
    const [history, left, right] = heldTwice(key)
    for (const site of [left, right]) set('card/1', { owner: site.number })(site)
    history.heal()
    return [history, left, right]
  }

  test('[M52] is part of the conflict of the entry that it guards, and one pick settles both', () => {
    const [history, left, right] = withDisputedCard()
    right.restart()
    expect(history.agreed()).toMatchObject([
      { keys: ['card/1', key].sort(), reasons: [{ rule: 'claim' }, { rule: 'field' }], sides: { length: 2 } },
    ])
    expect(left.pick('agent-a')).toBe('closed')
    history.heal()
    expect([right.read('card/1', record), right.read(key, claim), right.open()]).toMatchObject([
      { owner: 0 },
      { holder: 'agent-a' },
      [],
    ])
  })

  test('[M52] is a conflict of its own again if the entry is deleted', () => {
    const [history, left, right] = withDisputedCard()
    left.remove('card/1')
    history.heal()
    expect(right.only()).toMatchObject({ rule: 'claim', keys: [key] })
    expect(right.events.map(({ change, keys }) => `${change} ${keys.length}`).sort()).toEqual([
      'closed 1',
      'closed 1',
      'opened 1',
      'opened 1',
      'opened 2',
    ])
  })
})

test.each<[string, InitialState, Work, string]>([
  ['ends a day after the leases', {}, () => undefined, 'closed'],
  ['stays if it requires a person', { rule: { rule: 'claim', needsPerson: true } }, () => undefined, 'open'],
  ['stays if it is assigned', {}, (site) => void site.triage({ kind: 'assigned', to: 'ada' }), 'open'],
])('[M55] a conflict over a claim %s', (_, initial, work, state) => {
  const [history, left] = heldTwice('job', initial)
  work(left)
  history.pass(1)
  history.nowMs += limits.claimConflictMs
  history.pass(2)
  expect(history.agreed()).toMatchObject([{ state: 'open' }])
  history.nowMs += 3_600_000
  history.pass(2)
  expect(history.agreed()).toMatchObject([{ state, decisions: state === 'open' ? [] : [{ agent: 'policy:expiry' }] }])
})

test('the advice tells an agent to stop only while two hold the claim', () => {
  const [history, left] = heldTwice()
  expect(left.only().advice).toContain('The other agent stops')
  history.nowMs += 2 * ttlMs
  expect(left.only().advice).toContain('no agent needs to stop')
  acquire(left)
  expect(left.only().advice).toContain('one holder again')
  releaseCurrent(left)
  expect(left.only().advice).toContain('no agent needs to stop')
})
