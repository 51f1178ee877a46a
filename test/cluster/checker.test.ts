/**
 * Tests of the checker that verifies the cluster runs: a correct history has no finding, and each kind of error is found
 * under its name. `npm run test:suite -- cluster --inject …` does the same with real nodes.
 */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { alterations } from './alterations.ts'
import { check, type Verdict } from './checker.ts'
import type { Call } from './checks/entry-model.ts'
import { diskUsage, leaks, type Sample, type Usage } from './checks/resources.ts'
import { guarantees } from './guarantees.ts'
import type {
  CardChoice,
  Event,
  Fields,
  ListedConflict,
  ListedDecision,
  ListedEntry,
  ListedTask,
  Listing,
  Outcome,
  ReadBound,
  Result,
  Work,
} from './history.ts'

const propagationMs = 1_000

/** `[at, for, node, outcome, work, result]`; times in milliseconds. */
type Line = readonly [
  ms: number,
  forMs: number,
  node: number,
  outcome: Outcome,
  work: Work,
  result?: Result,
  more?: ReadBound & { readonly run?: number; readonly reason?: string },
]

function judged(lines: readonly Line[], faults: readonly Event[] = []): Verdict {
  const events: Event[] = [...faults]
  for (const [id, [ms, forMs, node, outcome, work, result, more]] of lines.entries()) {
    const { reason, ...invocation } = more ?? {}
    events.push({ type: 'invoke', id, ms, client: 'c0', node, run: 1, work, ...invocation })
    events.push({ type: outcome, id, ms: ms + forMs, ...(result && { result }), ...(reason && { reason }) })
  }
  const order = { invoke: 0, ok: 1, fail: 1, info: 1, fault: 2 }
  events.sort((a, b) => a.ms - b.ms || order[a.type] - order[b.type])
  return check(events, { nodes: 2, propagationMs, maxClockSkewMs: 0 })
}

const found = (lines: readonly Line[], faults: readonly Event[] = []): string[] => [
  ...new Set(judged(lines, faults).anomalies.map((op) => op.check)),
]

const calm: readonly Event[] = [{ type: 'fault', ms: 0, message: 'the run begins', calm: true }]
const connected: readonly Event[] = [{ type: 'fault', ms: 0, message: 'all nodes are linked', connected: true }]
const separated: readonly Event[] = [...connected, { type: 'fault', ms: 12, message: 'a partition', connected: false }]
const final = { final: true } as const
const add = (element: string): Work => ({ f: 'add', key: 's', element })
const readSet: Work = { f: 'read-set', key: 's' }
const incr = (by: number): Work => ({ f: 'incr', key: 'n', by })
const readCounter: Work = { f: 'read-counter', key: 'n' }
const write = (number: number): Work => ({ f: 'write', key: 'r', number, session: 'w' })
const read = (session = 'w'): Work => ({ f: 'read', key: 'r', session })
const acquire = (owner: string): Work => ({ f: 'acquire', key: 'l', owner })
const release = (owner: string, fence: number): Work => ({ f: 'release', key: 'l', owner, fence })
const readClaim: Work = { f: 'read-claim', key: 'l' }
const swap = (from: string | null, to: string): Work => ({
  f: 'swap',
  via: 'basedOn',
  key: 'r',
  from,
  to,
  version: from ?? '',
})
const grant = (amount: number): Work => ({ f: 'grant', key: 'b', amount })
const spend = (amount: number): Work => ({ f: 'spend', key: 'b', amount })
const readBudget: Work = { f: 'read-budget', key: 'b' }
const held = (fence: number): Result => ({ fence, ttlMs: 5_000 })
const entry = (type: string, value: unknown): ListedEntry => ({ type, value, concurrent: [], hasConflict: false })
const readAll = (node: number, listing: Partial<Listing>): Line => [
  900,
  5,
  node,
  'ok',
  { f: 'read-all', key: 'work' },
  { listing: { entries: {}, conflicts: {}, ...listing } },
  final,
]
/** The final listings of both nodes. */
const endsWith = (entries: Listing['entries'], conflicts: Listing['conflicts'] = {}): Line[] =>
  [0, 1].map((node) => readAll(node, { entries, conflicts }))

const update = (ms: number, before: Fields, fields: Fields, result?: Result): Line => [
  ms,
  5,
  0,
  'ok',
  { f: 'update', key: 'c', read: before, fields },
  result ?? {},
]
const set = (ms: number, fields: Fields): Line => [ms, 5, 0, 'ok', { f: 'set', key: 'c', fields }]
const removal = (ms: number): Line => [ms, 5, 0, 'ok', { f: 'remove', key: 'c' }]
const review = (ms: number, conflict: ListedConflict): Line => [ms, 5, 0, 'ok', { f: 'review', key: 'c' }, { conflict }]
const decide = (ms: number, shown: ListedConflict, choice: CardChoice): Line => [
  ms,
  5,
  0,
  'ok',
  { f: 'decide', key: 'c', shown, choice },
]
/** An open conflict about the field `owner`. Each value is a side, and the last one is visible. */
const disputed = (...owners: readonly string[]): ListedConflict => ({
  isOpen: true,
  kinds: ['field'],
  values: owners.map((value) => ({ field: 'owner', value, side: value, agent: value, dot: value })),
  winners: [],
  current: { owner: owners.at(-1) },
  discards: {},
  droppedValues: 0,
  decisions: [],
})
const closed = (conflict: ListedConflict, decision: Partial<ListedDecision>): ListedConflict => ({
  ...conflict,
  isOpen: false,
  decisions: [{ dot: 'd', agent: 'c0', kind: 'pick', ...decision }],
})
const cardEnds = (value: Fields, conflict?: ListedConflict): Line[] =>
  endsWith({ c: entry('record', value) }, conflict && { c: conflict })
const race = [update(10, {}, { owner: 'a' }), update(10, {}, { owner: 'b' })]

test('a correct history has no findings', () => {
  const lines: readonly Line[] = [
    [10, 5, 0, 'ok', add('a')],
    [20, 5, 1, 'info', add('b')],
    [30, 5, 0, 'fail', add('c')],
    [40, 5, 0, 'ok', readSet, { elements: ['a'] }],
    [50, 5, 1, 'ok', readSet, { elements: [] }],
    [60, 5, 0, 'ok', incr(3)],
    [70, 5, 1, 'info', incr(2)],
    [80, 5, 1, 'ok', readCounter, { sum: 2 }],
    [90, 5, 0, 'ok', write(1)],
    [100, 5, 1, 'ok', read(), { number: 1 }],
    [110, 5, 0, 'ok', acquire('x'), held(1)],
    [120, 5, 0, 'ok', release('x', 1)],
    [2_000, 5, 1, 'ok', acquire('y'), held(2)],
    [2_010, 5, 0, 'ok', grant(10)],
    [2_020, 5, 1, 'ok', spend(4)],
    [2_030, 5, 1, 'info', spend(4)],
    ...[0, 1].flatMap((node): Line[] => [
      [9_000, 5, node, 'ok', readSet, { elements: ['a', 'b'] }, final],
      [9_010, 5, node, 'ok', readCounter, { sum: 5 }, final],
      [9_020, 5, node, 'ok', read(`end-${node}`), { number: 1 }, final],
      [9_030, 5, node, 'ok', readClaim, { fence: 2 }, final],
      [9_040, 5, node, 'ok', readBudget, { granted: 10, spent: 8, overspent: 0 }, final],
    ]),
  ]
  const { anomalies, stats } = judged(lines, calm)
  expect(anomalies).toEqual([])
  expect(stats).toMatchObject({ 'operations ok': 22, 'operations info': 3, 'operations fail': 1 })
})

test('finds an acknowledged element that is missing at the end, and elements that were never added or were rejected', () => {
  const end = (elements: readonly string[]): Line[] => [
    [900, 5, 0, 'ok', readSet, { elements }, final],
    [900, 5, 1, 'ok', readSet, { elements: ['a'] }, final],
  ]
  expect(found([[10, 5, 0, 'ok', add('a')], ...end(['a'])])).toEqual([])
  expect(found([[10, 5, 0, 'ok', add('a')], ...end([])])).toContain('set')
  expect(found([[10, 5, 0, 'ok', add('a')], ...end(['a', 'z'])])).toEqual(['set'])
  expect(found([[10, 5, 0, 'ok', add('a')], [20, 5, 0, 'fail', add('z')], ...end(['a', 'z'])])).toEqual(['set'])
})

test('an operation without a response may take effect at any time', () => {
  const events: Event[] = [
    { type: 'invoke', id: 0, ms: 1, client: 'c0', node: 0, run: 1, work: add('a') },
    ...[0, 1].flatMap((node): Event[] => [
      { type: 'invoke', id: 1 + node, ms: 5, client: 'c0', node, run: 1, final: true, work: readSet },
      { type: 'ok', id: 1 + node, ms: 6, result: { elements: ['a'] } },
    ]),
  ]
  expect(check(events, { nodes: 2, propagationMs, maxClockSkewMs: 0 }).anomalies).toEqual([])
})

test('finds an element that a running node no longer shows, and an acknowledged one that is gone after a restart', () => {
  const showed: Line = [10, 5, 0, 'ok', readSet, { elements: ['a'] }]
  const added: Line = [1, 3, 1, 'info', add('a')]
  expect(found([added, showed, [20, 5, 0, 'ok', readSet, { elements: [] }]])).toEqual(['set reads'])
  expect(found([added, showed, [20, 5, 0, 'ok', readSet, { elements: [] }, { run: 2 }]])).toEqual([])
  expect(found([added, showed, [12, 5, 0, 'ok', readSet, { elements: [] }]])).toEqual([])
  expect(
    found([
      [1, 3, 0, 'ok', add('a')],
      [20, 5, 0, 'ok', readSet, { elements: [] }, { run: 2 }],
    ]),
  ).toEqual(['set reads'])
})

test('finds a counter that lost an increment, counted one twice, or differs between nodes', () => {
  const ends = (a: number, b: number): Line[] => [
    [10, 5, 0, 'ok', incr(3)],
    [20, 5, 1, 'info', incr(-1)],
    [900, 5, 0, 'ok', readCounter, { sum: a }, final],
    [900, 5, 1, 'ok', readCounter, { sum: b }, final],
  ]
  expect(found(ends(3, 3))).toEqual([])
  expect(found(ends(2, 2))).toEqual([])
  expect(found(ends(1, 1))).toEqual(['counter'])
  expect(found(ends(6, 6))).toEqual(['counter'])
  expect(found(ends(2, 3))).toEqual(['counter'])
})

test('finds a read that is older than its token, and one that is older than the read before', () => {
  const wrote: Line[] = [
    [10, 5, 0, 'ok', write(1)],
    [20, 5, 0, 'ok', write(2)],
  ]
  expect(found([...wrote, [30, 5, 1, 'ok', read(), { number: 1 }]])).toEqual(['register'])
  expect(found([...wrote, [30, 5, 1, 'ok', read('other'), { number: 1 }]])).toEqual([])
  expect(
    found([...wrote, [30, 5, 1, 'ok', read('other'), { number: 2 }], [40, 5, 0, 'ok', read('other'), { number: 1 }]]),
  ).toEqual(['register'])
  expect(found([...wrote, [30, 5, 1, 'ok', read('other'), { number: 7 }]])).toEqual(['register'])
})

test('finds a fence that decreases, and one that a node gave to two owners', () => {
  const first: Line = [10, 5, 0, 'ok', acquire('x'), held(4)]
  expect(found([first, [6_000, 5, 0, 'ok', acquire('y'), held(5)]])).toEqual([])
  expect(found([first, [6_000, 5, 0, 'ok', acquire('y'), held(4)]])).toContain('fence')
  expect(found([first, [6_000, 5, 0, 'ok', acquire('x'), held(4)]])).toEqual(['fence'])
  expect(found([first, [6_000, 5, 0, 'ok', acquire('y'), held(3)]])).toEqual(['fence'])
  expect(found([first, [20, 5, 0, 'ok', readClaim, { fence: 3 }]])).toEqual(['fence'])
})

test('two holders at a time are accepted only during a fault', () => {
  const first: Line = [10, 5, 0, 'ok', acquire('x'), held(1)]
  const second: Line = [2_000, 5, 1, 'ok', acquire('y'), held(2)]
  expect(found([first, second], calm)).toEqual(['two holders'])
  expect(found([first, [500, 5, 1, 'ok', acquire('y'), held(1)]], calm)).toEqual([])
  const partition: Event = { type: 'fault', ms: 1_500, message: 'a partition', calm: false }
  expect(found([first, second], [...calm, partition])).toEqual([])
  expect(found([first, [1_000, 5, 0, 'ok', release('x', 1)], second], calm)).toEqual([])
  expect(found([first, [100, 5, 0, 'ok', acquire('y'), held(2)]])).toEqual(['two holders'])
  // Renewed on a node that had not heard yet of the release elsewhere.
  const renewed: Line = [300, 5, 1, 'ok', { f: 'renew', key: 'l', owner: 'x', fence: 1 }, held(1)]
  expect(found([first, [200, 5, 0, 'ok', release('x', 1)], renewed, [600, 5, 1, 'ok', acquire('y'), held(2)]])).toEqual(
    [],
  )
  // Both sides of a partition held the claim. The other holder won when they met, and released it.
  const concurrent: Line = [300, 5, 1, 'ok', acquire('z'), held(1)]
  expect(found([first, concurrent, [600, 5, 0, 'ok', acquire('y'), held(2)]])).toEqual([])
})

test('finds a fence that was used twice, and one that is missing at the end', () => {
  const first: Line = [10, 5, 0, 'ok', acquire('x'), held(1)]
  expect(found([first, [8_000, 5, 1, 'ok', acquire('y'), held(1)]], calm)).toEqual(['one fence'])
  expect(found([first, [8_000, 5, 1, 'ok', acquire('y'), held(1)]])).toEqual([])
  const ends = (fence: number): Line[] => [0, 1].map((node) => [9_000, 5, node, 'ok', readClaim, { fence }, final])
  expect(found([first, ...ends(1)])).toEqual([])
  expect(found([first, ...ends(0)])).toEqual(['fence'])
})

test('finds two holders in a partition that are no conflict', () => {
  const both = ['x', 'y'].map((owner, node): Line => [10 + node, 5, node, 'ok', acquire(owner), held(1)])
  expect(found([...both, ...endsWith({})])).toEqual(['two holders', 'one fence'])
  expect(found([...both, ...endsWith({}, { [readClaim.key]: { ...disputed(), kinds: ['claim'] } })])).toEqual([])
})

test('two holders that had their turns are accepted only across a partition or a crash, however close together', () => {
  const take = (node: number, owner: string, inTurn: boolean): Line => [
    10,
    5,
    node,
    'ok',
    acquire(owner),
    { ...held(1), withoutTurn: !inTurn },
  ]
  const both = [take(0, 'x', true), take(1, 'y', true)]
  expect(found(both, connected)).toEqual(['two holders', 'one fence'])
  expect(found(both, separated)).toEqual([])
  expect(found([take(0, 'x', true), take(1, 'y', false)], connected)).toEqual([])
  // A holder without a turn won over the first, and released the claim.
  const later: Line = [600, 5, 1, 'ok', acquire('z'), { ...held(2), withoutTurn: false }]
  expect(found([take(0, 'x', true), later], connected)).toEqual(['two holders'])
  expect(found([take(0, 'x', true), take(1, 'y', false), later], connected)).toEqual([])
})

test('a slow request may get a claim that a later request has got and released meanwhile', () => {
  const slow = (fence: number): Line => [10, 500, 0, 'ok', acquire('x'), { ...held(fence), withoutTurn: false }]
  const quick = (fence: number): Line => [100, 5, 1, 'ok', acquire('y'), { ...held(fence), withoutTurn: false }]
  const releasedAt = (ms: number, fence: number): Line => [ms, 5, 1, 'ok', release('y', fence)]
  expect(found([slow(2), quick(1), releasedAt(200, 1)], connected)).toEqual([])
  expect(found([slow(2), quick(1), releasedAt(600, 1)], connected)).toEqual(['two holders'])
  expect(found([slow(1), quick(2), releasedAt(200, 2)], connected)).toEqual(['two holders'])
})

test('finds two winners on one version that are on one node, both in turn, or no conflict', () => {
  const win = (node: number, to: string, inTurn: boolean): Line => [
    10,
    5,
    node,
    'ok',
    swap(null, to),
    { withoutTurn: !inTurn },
  ]
  const inConflict = endsWith({}, { r: disputed('a', 'b') })
  const inTurn = [win(0, 'a', true), win(1, 'b', true), ...inConflict]
  expect(found(inTurn, connected)).toEqual(['one winner'])
  expect(found(inTurn, separated)).toEqual([])
  const stalled: Line = [10, 9_000, 1, 'ok', swap(null, 'b'), { withoutTurn: false }]
  expect(found([win(0, 'a', true), stalled, ...inConflict], connected)).toEqual([])
  expect(found([win(0, 'a', true), win(1, 'b', false), ...inConflict], connected)).toEqual([])
  expect(found([win(0, 'a', true), win(0, 'b', false), ...inConflict], separated)).toEqual(['one winner'])
  expect(found([win(0, 'a', true), win(1, 'b', false), ...endsWith({})], separated)).toEqual(['one winner'])
})

test('finds a rejection that names the value that was read, an older one, or one that was not written', () => {
  const written = [swap(null, 'a'), swap('a', 'b'), swap('b', 'c')].map((work, at): Line => [10 * at, 5, 0, 'ok', work])
  const judge = (named: string | null, ms = 30, ...more: readonly Line[]): string[] =>
    found([...written, ...more, [ms, 1, 1, 'fail', swap('b', 'x'), { found: named }, { reason: 'version_mismatch' }]])
  expect(judge('c')).toEqual([])
  for (const named of ['b', 'a', 'z', null]) expect(judge(named)).toEqual(['true rejection'])
  expect(judge('c', 16)).toEqual(['true rejection'])
  // The node may have merged a value that `b` hides.
  expect(judge('b', 30, [10, 5, 2, 'info', swap('a', 'd')])).toEqual([])
})

test('finds a conditional write that a working node fails, or keeps waiting', () => {
  const judge = (outcome: Outcome, result: Result, reason = ''): string[] =>
    found([[10, 9_000, 0, outcome, swap(null, 'a'), result, { reason }]])
  expect(judge('ok', { waitedMs: 2_000 })).toEqual([])
  expect(judge('ok', { waitedMs: 4_000 })).toEqual(['bounded wait'])
  expect(judge('info', { waitedMs: 4_000 })).toEqual(['bounded wait'])
  expect(judge('info', {})).toEqual([])
  expect(judge('fail', {}, 'closed')).toEqual([])
  expect(judge('fail', {}, 'peer_unreachable')).toEqual(['no failure'])
})

test('finds an overspent budget, and one that lost a grant or a spending', () => {
  expect(
    found([
      [10, 5, 0, 'ok', grant(5)],
      [20, 5, 1, 'ok', spend(5)],
    ]),
  ).toEqual([])
  expect(
    found([
      [10, 5, 0, 'ok', grant(5)],
      [20, 5, 1, 'ok', spend(6)],
    ]),
  ).toEqual(['budget'])
  expect(
    found([
      [10, 5, 0, 'info', grant(5)],
      [20, 5, 1, 'ok', spend(5)],
    ]),
  ).toEqual([])
  expect(
    found([
      [10, 5, 0, 'fail', grant(5)],
      [20, 5, 1, 'ok', spend(5)],
    ]),
  ).toEqual(['budget'])
  expect(
    found([
      [10, 5, 0, 'ok', spend(5)],
      [20, 5, 1, 'ok', grant(5)],
    ]),
  ).toEqual(['budget'])
  const ends = (spent: number): Line[] => [
    [10, 5, 0, 'ok', grant(5)],
    [20, 5, 1, 'ok', spend(3)],
    ...[0, 1].map((node): Line => [900, 5, node, 'ok', readBudget, { granted: 5, spent, overspent: 0 }, final]),
  ]
  expect(found(ends(3))).toEqual([])
  expect(found(ends(2))).toEqual(['final budget'])
  expect(found([[10, 5, 0, 'ok', readBudget, { granted: 5, spent: 5, overspent: 1 }]])).toEqual(['budget'])
})

test('finds a node that does not respond at the end', () => {
  expect(found([[900, 5, 0, 'ok', readSet, { elements: [] }, final]])).toEqual(['final reads'])
})

test('finds nodes whose entries or conflicts differ at the end', () => {
  const entries = { k: entry('register', 1) }
  expect(found(endsWith(entries))).toEqual([])
  expect(found([readAll(0, {}), readAll(1, { entries })])).toEqual(['equal entries'])
  expect(found([readAll(0, { conflicts: { k: disputed('a', 'b') } }), readAll(1, {})])).toEqual(['equal conflicts'])
})

test('a node that has synced must show what was acknowledged before, while writes go on', () => {
  const adds: Line[] = [
    [10, 5, 0, 'ok', add('a')],
    [30, 5, 0, 'ok', add('b')],
  ]
  expect(found([...adds, [50, 5, 1, 'ok', readSet, { elements: ['a'] }, { syncedMs: 20 }]])).toEqual([])
  expect(found([...adds, [50, 5, 1, 'ok', readSet, { elements: [] }, { syncedMs: 20 }]])).toEqual(['set'])
})

test('finds an element that is visible without one that its node had acknowledged or shown before', () => {
  const cause: Line = [10, 5, 0, 'ok', add('a')]
  const sawCause: Line = [20, 5, 1, 'ok', readSet, { elements: ['a'] }]
  const showsEffect: Line = [50, 5, 2, 'ok', readSet, { elements: ['b'] }]
  expect(found([cause, [30, 5, 0, 'ok', add('b')], showsEffect])).toEqual(['causal order'])
  expect(found([cause, sawCause, [30, 5, 1, 'ok', add('b')], showsEffect])).toEqual(['causal order'])
  expect(found([cause, [30, 5, 1, 'ok', add('b')], showsEffect])).toEqual([])
})

test('finds a part of a transaction, and a rejected one that was applied', () => {
  const transfer: Work = { f: 'transfer', key: 'a', to: 'b', amount: 5, isInvalid: false }
  const applied = endsWith({ a: entry('counter', -5), b: entry('counter', 5) })
  expect(found([[10, 5, 0, 'ok', transfer], ...applied])).toEqual([])
  expect(found([[10, 5, 0, 'info', transfer], ...applied])).toEqual([])
  expect(found([[10, 5, 0, 'fail', transfer], ...applied])).toEqual(['transaction'])
  expect(found([[10, 5, 0, 'ok', { f: 'read-accounts', key: '' }, { balances: { a: -5 } }]])).toEqual(['transaction'])
})

test('finds answers that no run of the calls on a private entry gives', () => {
  const call = (outcome: Outcome, made: Call, changed = true, reason = 'out_of_range'): Line => [
    10,
    5,
    0,
    outcome,
    { f: 'call', key: 'k', call: made },
    { changed },
    { reason },
  ]
  const remove: Call = { type: 'any', op: 'delete' }
  const insert: Call = { type: 'list', op: 'insert', at: 0, value: 'x' }
  const pop: Call = { type: 'list', op: 'remove', at: 0 }
  const [present, absent] = [endsWith({ k: entry('list', ['x']) }), endsWith({})]
  expect(found([call('ok', remove, false), call('ok', insert), ...present])).toEqual([])
  expect(found([call('ok', remove, false), call('ok', insert), ...absent])).toEqual(['private entry'])
  expect(found([call('ok', remove, true), call('ok', insert)])).toEqual(['private entry'])
  expect(found([call('ok', pop), call('ok', insert)])).toEqual(['private entry'])
  expect(found([call('fail', pop), call('ok', insert), ...present])).toEqual([])
  expect(found([call('ok', insert), call('fail', pop)])).toEqual(['private entry'])
  expect(found([call('ok', insert), call('fail', pop, false, 'busy'), ...present])).toEqual([])
  // An unknown call may have run, but not after a later one.
  for (const end of [present, absent]) expect(found([call('info', insert), ...end])).toEqual([])
  expect(found([call('info', remove), call('ok', insert), ...absent])).toEqual(['private entry'])
  const untrue = [call('ok', pop), call('ok', insert)]
  const replacement = (node: number, ms: number): Event[] => [{ type: 'fault', ms, message: '', replaced: node }]
  expect(found(untrue, replacement(0, 12))).toEqual([])
  for (const other of [replacement(1, 12), replacement(0, 5), replacement(0, 20)])
    expect(found(untrue, other)).toEqual(['private entry'])
})

test('finds a write that was given up and silently wins over a later one', () => {
  const steps: Line[] = [
    [10, 5, 0, 'info', { f: 'advance', key: 'j', step: 1 }],
    [20, 5, 1, 'ok', { f: 'advance', key: 'j', step: 2 }],
  ]
  const first = entry('record', { step: 1 })
  const second = endsWith({ j: entry('record', { step: 2 }) })
  expect(found([...steps, ...second])).toEqual([])
  expect(found([...steps, ...endsWith({ j: first })])).toEqual(['own writes'])
  const clockSet = (clockOf: number): Event[] => [{ type: 'fault', ms: 12, message: 'a clock is set', clockOf }]
  expect(found([...steps, ...endsWith({ j: first })], clockSet(0))).toEqual([])
  expect(found([...steps, ...endsWith({ j: first })], clockSet(1))).toEqual(['own writes'])
  expect(found([...steps, ...endsWith({ j: { ...first, concurrent: [2], hasConflict: true } })])).toEqual([])
  expect(found([...steps, [30, 5, 0, 'ok', { f: 'read-job', key: 'j' }, { job: first }]])).toEqual(['own writes'])
  expect(found([...steps, [30, 5, 1, 'ok', { f: 'delete-job', key: 'j' }], ...second])).toEqual(['own writes'])
})

test('finds an item that was appended twice, lost, or kept although it was rejected', () => {
  const judge = (outcome: Outcome, items: readonly string[]): string[] =>
    found([[10, 5, 0, outcome, { f: 'append', key: 'l', item: 'x' }], ...endsWith({ l: entry('log', items) })])
  expect([judge('ok', ['x']), judge('info', ['x']), judge('info', []), judge('fail', [])].flat()).toEqual([])
  expect([judge('ok', []), judge('info', ['x', 'x']), judge('fail', ['x'])].flat()).toEqual(['once', 'once', 'once'])
})

test('finds a new node that is ready, answers or creates without the data', () => {
  const ready: Work = { f: 'ready', key: 'archive', entries: 9 }
  expect(found([[10, 5, 2, 'ok', ready, { number: 9 }]])).toEqual([])
  expect(found([[10, 5, 2, 'ok', ready, { number: 0 }]])).toEqual(['new node'])
  expect(found([[10, 5, 2, 'ok', { f: 'read-archive', key: 'k' }, { exists: false }]])).toEqual(['new node'])
  expect(found([[10, 5, 2, 'ok', { f: 'create', key: 'k' }]])).toEqual(['new node'])
})

test('finds a value that is lost without a conflict, although no write or removal can have replaced it', () => {
  expect(found([...race, ...cardEnds({ owner: 'b' }, disputed('a', 'b'))])).toEqual([])
  expect(found([...race, ...cardEnds({ owner: 'b' })])).toEqual(['lost update'])
  expect(found([...race, removal(20), ...cardEnds({})])).toEqual([])
  expect(found([removal(1), ...race, ...cardEnds({ owner: 'b' })])).toEqual(['lost update'])
  // A `set` replaces one value, and none that came after it.
  expect(found([...race, set(20, { owner: 'c' }), ...cardEnds({ owner: 'c' }, disputed('a', 'c'))])).toEqual([])
  expect(found([...race, set(20, { owner: 'c' }), ...cardEnds({ owner: 'c' })])).toEqual(['lost update'])
  expect(found([set(1, { owner: 'c' }), set(10, { owner: 'd' }), ...cardEnds({ owner: 'c' })])).toEqual(['lost update'])
  const afterSet = (forMs: number): string[] => {
    const first: Line = [1, forMs, 1, 'ok', { f: 'set', key: 'c', fields: { owner: 'a' } }]
    return found([first, update(10, {}, { owner: 'b' }), set(20, { owner: 'c' }), ...cardEnds({ owner: 'c' })])
  }
  expect([afterSet(30), afterSet(5)]).toEqual([[], ['lost update']])
})

test('finds a decision that discards more than it was shown as losing', () => {
  const shown = disputed('a', 'b')
  const lines = [...race, update(10, {}, { note: 'n' })]
  const judge = (choice: CardChoice, value: Fields): string[] =>
    found([...lines, decide(20, shown, choice), ...cardEnds(value, closed(shown, {}))])
  expect(judge({ kind: 'pick', side: 'a' }, { owner: 'a', note: 'n' })).toEqual([])
  expect(judge({ kind: 'pick', side: 'a' }, { owner: 'a' })).toEqual(['pick'])
  expect(judge({ kind: 'pick', side: 'a' }, { note: 'n' })).toEqual(['pick'])
  expect(judge({ kind: 'keep-both' }, { owner: 'b', note: 'n' })).toEqual([])
  expect(judge({ kind: 'keep-both' }, { owner: 'a', note: 'n' })).toEqual(['pick'])
  expect(judge({ kind: 'correct', fields: { owner: 'c' } }, { owner: 'c', note: 'n' })).toEqual([])
})

test('a decision may give up a hidden value in another field only if it was shown', () => {
  const lines = [...race, update(10, {}, { note: 'x' }), update(10, {}, { note: 'y' })]
  const owners = { ...disputed('a', 'b'), current: { owner: 'b', note: 'y' } }
  const notes = ['x', 'y'].map((value) => ({ field: 'note', value, side: value, agent: value, dot: value }))
  const both = { ...owners, values: [...owners.values, ...notes] }
  const judge = (shown: ListedConflict, note: string): string[] =>
    found([
      ...lines,
      decide(20, shown, { kind: 'pick', side: 'a' }),
      ...cardEnds({ owner: 'a', note }, closed(shown, {})),
    ])
  expect(judge(both, 'y')).toEqual([])
  expect(judge(both, 'x')).toEqual(['pick'])
  expect(judge(owners, 'y')).toEqual(['pick'])
})

test('a correction may replace an undisputed value only if it was shown', () => {
  const lines = [...race, update(10, {}, { note: 'n' })]
  const judge = (current: Fields): string[] => {
    const shown = { ...disputed('a', 'b'), current }
    const correction = decide(20, shown, { kind: 'correct', fields: { note: 'c' } })
    return found([...lines, correction, ...cardEnds({ owner: 'b', note: 'c' }, closed(shown, {}))])
  }
  expect(judge({ owner: 'b', note: 'n' })).toEqual([])
  expect(judge({ owner: 'b' })).toEqual(['pick'])
})

test('a picked side that has two values in a field must keep the later one', () => {
  const shown = disputed('a', 'c')
  const values = [...shown.values, { field: 'owner', value: 'b', side: 'a', agent: 'a', dot: 'b' }]
  const lines = [...race, update(10, {}, { owner: 'c' }), decide(20, { ...shown, values }, { kind: 'pick', side: 'a' })]
  expect(found([...lines, ...cardEnds({ owner: 'b' }, closed(shown, {}))])).toEqual([])
  expect(found([...lines, ...cardEnds({ owner: 'a' }, closed(shown, {}))])).toEqual(['pick'])
})

test('finds a listed conflict that ends without a decision, or without a record of the removal that ended it', () => {
  const shown = disputed('a', 'b')
  // By their times, each of these could have replaced the one before.
  const sets = [set(1, { owner: 'a' }), set(10, { owner: 'b' }), review(20, shown), set(30, { owner: 'c' })]
  const judge = (conflict?: ListedConflict, ...more: readonly Line[]): string[] =>
    found([...sets, ...more, ...cardEnds({ owner: 'c' }, conflict)])
  expect(judge(disputed('a', 'c'))).toEqual([])
  expect(judge(closed(shown, { kind: 'keep-both' }))).toEqual([])
  expect(judge()).toEqual(['ended conflict'])
  expect(judge(closed(shown, { kind: 'end' }))).toEqual(['ended conflict'])
  expect(judge(disputed('c'))).toEqual(['ended conflict'])
  expect(judge({ ...disputed('a', 'c'), kinds: ['stale'] })).toEqual(['ended conflict'])
  expect(judge(closed(shown, { kind: 'end' }), removal(25))).toEqual([])
  expect(judge(closed(disputed(), { kind: 'end' }), removal(25))).toEqual(['ended conflict'])
  expect(judge(undefined, removal(25))).toEqual(['ended conflict'])
  // The node may have lost `b` in a crash.
  expect(judge(undefined, [10, 5, 0, 'info', { f: 'set', key: 'c', fields: { owner: 'b' } }])).toEqual([])
})

test('finds a conflict that required a person, and that a removal has ended', () => {
  const [key, shown] = ['order/c', disputed('a', 'b')]
  const lines: Line[] = [
    [20, 5, 0, 'ok', { f: 'review', key }, { conflict: shown }],
    [30, 5, 1, 'ok', { f: 'remove', key }],
  ]
  expect(found([...lines, ...endsWith({}, { [key]: shown })])).toEqual([])
  expect(found([...lines, ...endsWith({}, { [key]: closed(shown, { kind: 'end' }) })])).toEqual(['person decides'])
})

test('finds a conflict that does not reach its recipient', () => {
  const escalate = (outcome: Outcome): Line => [20, 5, 0, outcome, { f: 'escalate', key: 'c', to: 'target' }]
  const end = cardEnds({ owner: 'b' }, disputed('a', 'b'))
  expect(found([escalate('ok'), ...end])).toEqual([])
  expect(found([escalate('fail'), ...end])).toEqual(['escalation'])
})

test('finds a decision that is stale although nothing that it rests on has changed', () => {
  const shown = disputed('a', 'b')
  const judge = (choice: CardChoice, after: ListedConflict): string[] => {
    const work: Work = { f: 'decide', key: 'c', shown, choice }
    const stale: Line = [30, 5, 0, 'fail', work, {}, { reason: 'version_mismatch' }]
    return found([review(20, shown), stale, review(40, after), ...cardEnds({}, after)])
  }
  const pick: CardChoice = { kind: 'pick', side: 'a' }
  expect(judge(pick, { ...shown, current: { owner: 'b', seenAt: 2 } })).toEqual(['stale decision'])
  expect(judge(pick, disputed('a', 'c'))).toEqual([])
  expect(judge({ kind: 'keep-both' }, disputed('a', 'c'))).toEqual(['stale decision'])
  expect(judge({ kind: 'keep-both' }, disputed('a', 'b', 'c'))).toEqual([])
  expect(judge({ kind: 'keep-both' }, closed(shown, {}))).toEqual([])
})

test('finds a field that keeps too many hidden values, or drops some without counting them', () => {
  const owners = Array.from({ length: 70 }, (_, at) => `v${at}`)
  const judge = (kept: number, droppedValues: number): string[] =>
    found([
      ...owners.map((owner) => update(10, {}, { owner })),
      ...cardEnds({ owner: 'v69' }, { ...disputed(...owners.slice(-kept)), droppedValues }),
    ])
  expect(judge(65, 5)).toEqual([])
  expect([judge(70, 0), judge(65, 0), judge(65, 50)].flat()).toEqual(Array(3).fill('hidden values'))
  expect(judge(30, 5)).toEqual(['lost update'])
})

test('finds a repeated value that does not race a change, hides it, or is in dispute', () => {
  const read = { owner: 'a' }
  const changed = [set(1, read), update(10, read, { owner: 'b' })]
  const raced = [...changed, update(20, read, read)]
  const onlyRace = { ...disputed(), kinds: ['race'], current: { owner: 'b' } }
  expect(found([...raced, ...cardEnds({ owner: 'b' }, onlyRace)])).toEqual([])
  const withValues = { ...disputed('a', 'b'), kinds: ['field', 'race'] }
  expect(found([...raced, ...cardEnds({ owner: 'b' }, withValues)])).toEqual(['repeated value'])
  expect(found([...raced, ...cardEnds({ owner: 'b' })])).toEqual(['repeated value'])
  expect(found([...raced, ...cardEnds(read, onlyRace)])).toContain('repeated value')
  // The change may have followed this repeat.
  expect(found([...changed, update(12, read, read), ...cardEnds({ owner: 'b' })])).toEqual([])
  const twice = disputed('a', 'a')
  const repeats = [set(1, read), update(10, read, read), update(10, read, read)]
  expect(found([...repeats, review(20, twice), ...cardEnds(read, twice)])).toEqual(['repeated value'])
})

test('tells a repeated value from the stale write that it came from', () => {
  const read = { owner: 'a' }
  const raced = [update(1, {}, read), update(10, read, { owner: 'b' }), update(20, read, read)]
  const judge = (agent: string, ...kinds: string[]): string[] => {
    const values = [{ field: 'owner', value: 'a', side: agent, agent, dot: 'a' }]
    return found([...raced, ...cardEnds({ owner: 'b' }, { ...disputed('b'), kinds, values })])
  }
  expect(judge('c0', 'stale', 'race')).toEqual([])
  expect(judge('c1', 'stale', 'race')).toEqual(['repeated value'])
  expect(judge('c0', 'field', 'race')).toEqual(['repeated value'])
})

test('finds a later write that a policy undoes, or a pick that was not shown that', () => {
  const later = update(20, { owner: 'b' }, { owner: 'c' }, { hidden: [{ field: 'owner', value: 'a' }] })
  const concurrent = update(20, { owner: 'b' }, { owner: 'c' })
  const shown = disputed('a', 'c')
  const picked = (written: Line, conflict: ListedConflict): string[] =>
    found([...race, written, decide(30, conflict, { kind: 'pick', side: 'a' }), ...cardEnds({ owner: 'a' })])
  expect(picked(concurrent, shown)).toEqual([])
  expect(picked(later, shown)).toEqual(['later write'])
  expect(picked(later, { ...shown, discards: { a: ['c'] } })).toEqual([])
  const unattended = (written: Line, agent: string, side: string): string[] =>
    found([...race, written, ...cardEnds({ owner: side }, closed(shown, { agent, side }))])
  expect([unattended(concurrent, 'policy:first', 'a'), unattended(later, 'policy:last', 'c')].flat()).toEqual([])
  const rival = update(20, { owner: 'b' }, { owner: 'd' })
  const keptLast = closed(disputed('a', 'c', 'd'), { agent: 'policy:last', side: 'd' })
  expect(found([...race, later, rival, ...cardEnds({ owner: 'd' }, keptLast)])).toEqual([])
  const values = keptLast.values.map((each) => (each.value === 'a' ? { ...each, side: 'd' } : each))
  expect(found([...race, later, rival, ...cardEnds({ owner: 'd' }, { ...keptLast, values })])).toEqual([])
  for (const agent of ['policy:first', 'bulk']) expect(unattended(later, agent, 'a')).toEqual(['later write'])
})

test('finds an item of a document or a log that is lost, repeated, invented or back from its deletion', () => {
  const edit = (ms: number, outcome: Outcome, change: { inserts?: string; deletes?: string }): Line => [
    ms,
    1,
    0,
    outcome,
    { f: 'edit', key: 'd', ...change },
  ]
  const writes: Line[] = [
    [1, 1, 0, 'ok', { f: 'append', key: 'd', item: 'kept' }],
    edit(3, 'ok', { inserts: 'old' }),
    edit(5, 'ok', { inserts: 'new', deletes: 'old' }),
    edit(7, 'info', { inserts: 'unknown', deletes: 'new' }),
    edit(9, 'fail', { inserts: 'rejected', deletes: 'kept' }),
  ]
  const shows = (elements: string[], syncedMs = 20): string[] =>
    found([...writes, [30, 1, 1, 'ok', { f: 'read-items', key: 'd' }, { elements }, { syncedMs }]])
  expect([shows(['kept', 'new']), shows(['kept', 'unknown']), shows(['kept', 'old'], 5), shows([], 1)].flat()).toEqual(
    [],
  )
  for (const elements of [['new'], ['kept', 'kept'], ['kept', 'old'], ['kept', 'rejected'], ['kept', 'invented']])
    expect(shows(elements), elements.join()).toEqual(['items'])
})

test('finds a task that is lost, unfinished, rejected, or done with a result that no worker reported', () => {
  const ends = (outcome: Outcome, task?: ListedTask): string[] =>
    found([
      [1, 1, 0, outcome, { f: 'add-task', key: 't' }],
      ...['a', 'b'].map((result): Line => [5, 0, 0, 'ok', { f: 'run-task', key: 't', result }]),
      ...[0, 1].map((node): Line => [
        9,
        1,
        node,
        'ok',
        { f: 'read-tasks', key: 'work' },
        { tasks: task ? { t: task } : {} },
        final,
      ]),
    ])
  const done = { state: 'done', result: 'a' }
  expect([ends('ok', done), ends('ok', { state: 'escalated' }), ends('info'), ends('fail')].flat()).toEqual([])
  const wrong = [
    ends('ok'),
    ends('info', { state: 'running' }),
    ends('fail', done),
    ends('ok', { ...done, result: 'c' }),
  ]
  expect(wrong.flat()).toEqual(Array(4).fill('task'))
})

test('finds memory and disk that do not follow the data', () => {
  const megabyte = 1e6
  const limits = { cacheBytes: 8 * megabyte, retentionBytes: megabyte }
  const atRest = 6
  const idle: Usage = { node: 0, run: 1, retainedBytes: 0, peakBytes: 0, documentBytes: 0, diskBytes: 0 }
  const over = (usage: (round: number) => Partial<Usage>, data?: (round: number) => Partial<Sample>): string[] => {
    const after = (round: number): Sample => ({
      spaces: 1,
      records: 0,
      liveBytes: 0,
      ...data?.(round),
      nodes: [{ ...idle, ...usage(round) }],
    })
    const rounds = [0, 1, 2, 3, 4, 5].map(after)
    const found = [...diskUsage(rounds, limits), ...leaks(rounds, after(atRest), limits)]
    return [...new Set(found.map((anomaly) => anomaly.check))]
  }
  const growing = (round: number): Partial<Usage> => ({ retainedBytes: round * 3 * megabyte })
  expect(over(growing)).toEqual(['memory'])
  expect(over(growing, (round) => ({ records: round * 15_000 }))).toEqual([])
  expect(over((round) => (round === atRest ? {} : growing(round)))).toEqual([])
  expect(over((round) => ({ retainedBytes: (round < 2 ? 60 : 80) * megabyte }))).toEqual([])
  expect(over((round) => ({ run: round < 4 ? 1 : 2, ...growing(round) }))).toEqual([])
  const disk = (): Partial<Usage> => ({ diskBytes: 70 * megabyte })
  expect([over(disk), over(disk, () => ({ liveBytes: 20 * megabyte }))]).toEqual([['disk'], []])
})

test('every documented guarantee names its checks, and has an injected bug for one of them', () => {
  const page = readFileSync(new URL('../../docs/reference/guarantees.md', import.meta.url), 'utf8')
  const starts = Object.keys(guarantees)
  // The section of a guarantee opens with it, in bold.
  const sections = page.split(/^## .*\n\n/m).filter((section) => section.startsWith('**'))
  expect(sections.map((text) => starts.find((start) => text.startsWith(`**${start}`)) ?? text)).toEqual(starts)
  for (const [at, checks] of Object.values(guarantees).entries()) {
    const [, mentions = 'no line of checks'] = /^Checks: (.*)\.$/m.exec(sections[at] ?? '') ?? []
    for (const mention of mentions.split(', ')) {
      const [, name = mention, file = ''] = /^`(.*)` in `(.*)`$/.exec(mention) ?? []
      expect(Object.keys(checks)).toContain(name)
      expect(readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8'), file).toContain(`'${name}'`)
    }
  }
  const injected = Object.values(alterations).map((alteration) => alteration.check)
  for (const [row, checks] of Object.entries(guarantees))
    expect(
      injected.some((name) => name !== undefined && name in checks),
      row,
    ).toBe(true)
})

test('every injected bug still matches one place in the source', () => {
  for (const [name, { edits }] of Object.entries(alterations)) {
    for (const { file, from } of edits) {
      const text = readFileSync(new URL(`../../${file}`, import.meta.url), 'utf8')
      expect(text.split(from), `${name}: ${file}`).toHaveLength(2)
    }
  }
})
