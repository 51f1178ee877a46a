import { expect, test } from 'vitest'
import {
  History,
  begin,
  clash,
  set,
  setExpiring,
  unset,
  type Site,
} from '../../test/support/conflicts/conflicts.test-kit.ts'
import { runHotelHistory } from '../../test/support/conflicts/changing-hotel.test-kit.ts'
import { firstConstraintVersion } from '../../test/support/conflicts/constraint-sets.test-kit.ts'
import { hotFieldEvents } from '../../test/support/conflicts/disputing-agents.test-kit.ts'
import { Draws, runHistory, runHotHistory } from '../../test/support/conflicts/random-history.test-kit.ts'
import { coversRareEvents, seeds, sized } from '../../test/support/random-runs.ts'
import { requireOperation } from '../crdt/types/all-types.ts'
import { claim } from '../crdt/types/claim.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'

const rareEvents = [
  'a policy to accept decides: pick',
  "a policy decides while a person's conflict is open",
  "a removal from a person's conflict is rejected",
  'a conflict outlasts its values, for a person',
  'the end of a conflict of kind unique is recorded',
  'an open conflict of kind claim',
  'an open conflict of kind exclusive',
]

const setA = { key: 'k', type: 'record', op: 'set', fields: { a: 3 } }

test('[M1] [M16] [M17] the properties of conflicts hold in random histories', () => {
  const counts = new Map<string, number>()
  for (const seed of seeds(9, 300)) runHistory(new Draws(seed), counts)
  if (!coversRareEvents) return
  // A property says nothing unless its premise occurs.
  expect([...counts.keys()]).toEqual(
    expect.arrayContaining([
      'sites meet by snapshot',
      'two replicas with equal roots list conflicts',
      'an agent decides: pick',
      'an agent decides: write',
      'a policy to keep-last decides: pick',
      'a conditional write, based on an old version',
      'a write to a held entry is rejected',
      'an ordinary write changes a disputed field',
      'an expiry ends a conflict',
      'a write removes a lasting value that no read showed',
      'a decision is accepted after a write to a disputed field',
      'a decision is accepted after a write to another field',
      'a decision is rejected as stale',
      'two concurrent decisions differ',
      'a policy picks after a later write',
      'an agent picks a side that discards a later write',
      ...['field', 'delete', 'stale'].map((kind) => `an ordinary write meets an open conflict of kind ${kind}`),
      ...['field', 'delete'].map((kind) => `the end of a conflict of kind ${kind} is recorded`),
      ...['field', 'delete', 'race', 'decisions', 'stale', 'unique'].map((kind) => `an open conflict of kind ${kind}`),
      ...sized([], rareEvents),
    ]),
  )
})

test('[M132] the properties hold under constraints, and every node lists exactly their violations', () => {
  const counts = new Map<string, number>()
  // Picks under `unique` and `bound` are rare, and so is the acceptance of a sum. These seeds have them.
  const withRareEvents = [10, 15, 710_184]
  for (const seed of [...seeds(6, 150), ...withRareEvents]) runHistory(new Draws(seed), counts, firstConstraintVersion)
  if (!coversRareEvents) return
  const expected = [
    ...['unique', 'overlap', 'bound', 'reference'].map((kind) => `a violation of ${kind} is listed`),
    ...['overlap', 'check'].map((kind) => `a flaw of ${kind} is listed`),
    ...['overlap', 'bound', 'check', 'reference'].map((kind) => `the end of a conflict of kind ${kind} is recorded`),
    ...['unique', 'overlap', 'bound'].map((kind) => `a pick decides between records under ${kind}`),
    'a violation of bound is accepted',
    'a violation outlasts its cause, for a person',
  ]
  expect(expected.filter((event) => !counts.has(event))).toEqual([])
})

test('[M140] [M142] [M144] the properties hold while users move, return, restore and change rules, over slow links', () => {
  const counts = new Map<string, number>()
  for (const seed of seeds(24, 300)) runHotelHistory(new Draws(seed), counts)
  if (!coversRareEvents) return
  const expected = [
    'a conflict appears on a site that lags',
    'a conflict appears on half an index',
    'a restored site has old conflicts',
    ...['one conflict', 'two conflicts'].map((place) => `two picks cross, in ${place}`),
    ...['unique', 'overlap', 'bound'].map((kind) => `a violation of ${kind} recurs after its acceptance`),
  ]
  expect(expected.filter((event) => !counts.has(event))).toEqual([])
})

test('[M1] the conflict of a hot field stays bounded, and reaches a target, a policy and a resolver in time', () => {
  const counts = new Map<string, number>()
  // The first seed goes on to the bound, which takes seconds. The simulator's test always runs it.
  for (const seed of seeds(4, 12).slice(sized(1, 0))) runHotHistory(seed, counts)
  if (!coversRareEvents) return
  expect([...counts.keys()]).toEqual(expect.arrayContaining(hotFieldEvents.slice(sized(1, 0))))
})

test.each([
  ['delete', (site: Site) => site.remove('k')],
  ['stale', (site: Site) => site.write('plan', record, 'set', { fields: { step: 2 } })],
] as const)("a policy's pick in a partition does not end a person's `%s` conflict on another node", (rule, change) => {
  const history = new History(3)
  const [first, second, third] = history.sites as [Site, Site, Site]
  first.declare([{ rule, name: 'reserved', needsPerson: true }], 1, {
    policies: [{ name: 'first', resolution: 'keep-first', rules: ['field'] }],
  })
  set('plan', { step: 1 })(first)
  set('k', { a: 0 })(first)
  history.heal()
  set('k', { a: 1 })(first)
  third.pullAll(first)
  change(third)
  second.writeBasedOn(['plan'], 'k', { a: 2 })
  third.pullAll(second)
  expect(third.only().rule).toBe('reserved')
  third.isDown = true
  history.pass(30)
  third.isDown = false
  history.heal()
  expect(third.only().rule).toBe('reserved')
})

test('a write of the value that a rival had repeated leaves their conflict open', () => {
  const [history, left, right] = begin({ before: set('k', { state: 'open' }) })
  left.writeWhole('k', { state: 'open' })
  set('k', { state: 'solved' })(right)
  history.heal()
  set('k', { state: 'open' })(right)
  right.writeWhole('k', { state: 'open' })
  history.heal()
  const sides = [{ values: [{ value: 'open' }] }, { values: [{ original: { value: 'solved' } }] }]
  expect(history.agreed()).toMatchObject([{ state: 'open', decisions: [], sides }])
})

test('a snapshot brings a conflict whose repeated value a later write has restored', () => {
  const [, left, right, third] = begin({ before: set('k', { state: 'open' }) })
  left.writeWhole('k', { state: 'open' })
  set('k', { state: 'solved' })(right)
  right.pullAll(left)
  set('k', { state: 'open' })(right)
  third.merge(right)
  expect(third.ids()).toEqual([right.only().id])
})

test('a stale premise offers no decision on a field in which its writes have also met', () => {
  const [history, left, right] = begin({ options: { lastWriteWins: ['seenAt'] } })
  left.transact('ann', [
    ['premise', record, 'set', { fields: { a: 1 } }],
    ['k', record, 'set', { fields: { seenAt: 1 } }],
  ])
  history.nowMs += 10
  right.writeBasedOn(['premise'], 'k', { b: 1, seenAt: 2 })
  history.heal()
  const sides = [{ canPick: false }, { canPick: false }]
  expect(history.agreed()).toMatchObject([{ kind: 'stale', canWriteValue: false, sides }])
})

test('a value for the one field of a conflict is stale, not invalid, once the conflict has several', () => {
  const [history, left, right] = begin({ before: set('k', { a: 1 }) })
  left.remove('k')
  set('k', { a: 2 })(right)
  history.heal()
  const { id, revision, canWriteValue } = left.only()
  expect(canWriteValue).toBe(true)
  set('k', { b: 1 })(left)
  const resolution = { choice: { kind: 'write', value: 3 }, revision, agent: 'pia', reason: undefined } as const
  const resolve = (): unknown => left.layer.decisions.resolve(id, resolution, history.nowMs)
  expect(resolve).toThrow(expect.objectContaining({ code: 'version_mismatch' }))
})

test.each([
  ['a register', register, 0],
  ['a record', record, 0],
  ['a record that expires altogether', record, 120_000],
])('opposite picks that empty %s, because one value expires first, reopen the conflict', (_name, type, olderTtlMs) => {
  const [history, left, right] = begin()
  const write = (site: Site, value: string, ttlMs: number): void => {
    const args = type === record ? { fields: { owner: value } } : { value }
    site.change(value, (change) => change.run(site.space.entry('k'), type, requireOperation(type, 'set'), args, ttlMs))
  }
  write(left, 'ann', olderTtlMs)
  history.nowMs += 10
  write(right, 'bob', 60_000)
  history.heal()
  left.pick('ann')
  right.pick('bob')
  history.heal()
  const decision = { values: [{ value: 'ann' }, { value: 'bob' }] }
  expect(history.agreed()).toMatchObject([{ state: 'open', kind: 'decisions', decisions: [decision, decision] }])
  const value = type === record ? { owner: 'ann' } : 'ann'
  expect(left.resolve(left.only().id, { kind: 'write', entries: { k: value } })).toBe('closed')
  history.heal()
  expect(right.read('k', type)).toEqual(value)
})

test.each([{}, { city: 'Oslo' }, { city: {} }])(
  'a write of %j over a value that hides fields is no decision',
  (place) => {
    const [history, left, right] = begin()
    set('k', { place: { city: place.city ?? 'Oslo' } })(left)
    set('k', { place: 'home' })(right)
    history.heal()
    set('k', { place })(right)
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'open', decisions: [] }])
    expect(left.read('k', record)).toMatchObject({ place })
  },
)

test('the end of a dispute is recorded after the end of another field', () => {
  const [history, left, right] = begin({ before: set('k', { name: 'x' }) })
  set('k', { a: 1, b: 1 })(left)
  set('k', { a: 2, b: 2 })(right)
  history.heal()
  unset('k', 'a')(left)
  unset('k', 'b')(left)
  expect(left.all()).toMatchObject([{ state: 'closed', decisions: [{}, { agent: 'agent-a' }] }])
})

test('the end of a dispute is recorded while an index is being built', () => {
  const [history, left, right] = begin()
  set('k', { a: 1 })(left)
  set('k', { a: 2 })(right)
  history.heal()
  left.writeBasedOn(['premise'], 'other', { a: 1 })
  expect(left.layer.index.isComplete).toBe(false)
  left.remove('k')
  expect(left.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'agent-a' }] }])
})

test.each([
  ['a decision that had not seen it', { kind: 'write', operations: [{ key: 'k', op: 'delete' }] }],
  ['a write that arrives with a decision', { kind: 'dismiss' }],
] as const)('the end of a dispute by %s is recorded', (_, choice) => {
  const [history, left, right, third] = begin()
  set('k', { a: 1 })(left)
  set('k', { a: 2, b: 2 })(right)
  left.pullAll(right)
  set('k', { b: 3 })(third)
  third.pullAll(left)
  left.resolve(left.only().id, choice)
  unset('k', 'b')(left)
  expect(third.open()).toHaveLength(1)
  third.merge(left)
  history.heal()
  expect(third.all()[0]?.decisions.map(({ reason }) => reason)).toContain('a write has changed k')
})

test("the end of a lenient dispute is recorded although a person's stays open", () => {
  const rule = { rule: 'field', name: 'status', fields: ['status'], needsPerson: true } as const
  const [history, left, right] = begin({ rule, before: set('k', { name: 'x' }) })
  set('k', { status: 1, amount: 1 })(left)
  set('k', { status: 2, amount: 2 })(right)
  right.pullAll(left)
  expect(right.open()).toHaveLength(1)
  unset('k', 'status', 'amount')(left)
  history.heal()
  expect(right.only()).toMatchObject({ rule: 'status', decisions: [{ agent: 'agent-a' }] })
})

test('a repeated value collides with a concurrent change after a pick', () => {
  const [history, left, right] = clash()
  left.pick('agent-b')
  history.heal()
  set('k', { a: 3 })(left)
  right.writeWhole('k', { a: 2 })
  history.heal()
  expect(left.only().sides.map(({ values }) => values)).toMatchObject([[{ value: 3 }], [{ value: 2 }]])
})

test('a repeated empty object collides with a concurrent value', () => {
  const [history, left, right] = begin({ before: set('k', { place: {} }) })
  left.writeWhole('k', { place: {} })
  set('k', { place: 'home' })(right)
  history.heal()
  expect(left.only().kind).toBe('field')
})

test('a write of a value that fields had hidden is no decision', () => {
  const [history, left, right] = begin()
  set('k', { place: 'home' })(left)
  set('k', { place: { city: 'Oslo' } })(right)
  history.heal()
  set('k', { place: 'home' })(right)
  expect(right.all()).toMatchObject([{ state: 'open', decisions: [] }])
})

test('a further value does not end a dispute in which a later write equals the hidden value', () => {
  const [history, left, right, third] = begin()
  set('k', { a: 1 })(left)
  set('k', { a: 1 })(third)
  set('k', { a: 2 })(right)
  right.pullAll(left)
  set('k', { a: 1 })(right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', decisions: [] }])
})

test('the end of a dispute is recorded if only accepted values are left', () => {
  const [history, left, right, third] = begin({ before: set('k', { name: 'x' }) })
  for (const site of history.sites) set('k', { a: site.number })(site)
  left.pullAll(right)
  left.resolve(left.only().id, { kind: 'keep-both' })
  left.pullAll(third)
  expect(left.open()).toHaveLength(1)
  unset('k', 'a')(third)
  left.pullAll(third)
  expect(left.all()).toMatchObject([{ state: 'closed', decisions: [{}, { agent: 'agent-c' }] }])
})

test("a correction that leaves a person's violation does not let an agent end it", () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'a', needsPerson: true } })
  set('k', { a: 3 })(left)
  set('other', { a: 3 })(right)
  history.heal()
  left.resolve(left.only().id, { kind: 'write', operations: [{ ...setA, fields: { b: 1 } }] })
  left.remove('other')
  expect(left.only().kind).toBe('unique')
})

test('the record of an ending does not stand for a dispute that has arrived together with it', () => {
  const [, left, right] = begin({ before: set('k', { name: 'x' }) })
  set('k', { a: 1 })(left)
  set('k', { a: 2 })(right)
  left.pullAll(right)
  expect(left.open()).toHaveLength(1)
  unset('k', 'a')(right)
  set('k', { a: 3 })(right)
  left.isPaused = true
  left.pullAll(right)
  left.isPaused = false
  expect(left.open()).toHaveLength(1)
  unset('k', 'a')(right)
  left.pullAll(right)
  expect(left.all()[0]?.sides.flatMap(({ values }) => values)).toMatchObject([{ value: 1 }, { value: 3 }])
})

test('accepting one dispute does not accept another that the decider saw as settled', () => {
  const [history, left, right] = clash()
  left.pick('agent-a')
  set('k', { b: 1 })(left)
  set('k', { b: 2 })(right)
  left.pullAll(right)
  left.resolve(left.only().id, { kind: 'dismiss' })
  set('k', { a: 3 })(right)
  history.heal()
  expect(left.only().sides.map(({ values }) => values)).toMatchObject([[{ value: 1 }], [{ value: 3 }]])
})

test('a later write leaves a conflict open that an opposite pick has opened again', () => {
  const [history, left, right, third] = clash()
  set('k', { a: 3 })(third)
  left.pick('agent-a')
  right.pick('agent-b')
  left.pullAll(third)
  right.pullAll(left)
  expect(right.open()).toHaveLength(1)
  set('k', { a: 4 })(left)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', sides: [{ name: 'agent-a' }, { name: 'agent-b' }] }])
})

test('the end of a violation is recorded while another index is being built', () => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'a' } })
  set('k', { a: 3 })(left)
  set('twin', { a: 3 })(right)
  history.heal()
  left.only()
  left.writeBasedOn(['premise'], 'other', { b: 1 })
  expect(left.layer.index.isComplete).toBe(false)
  left.remove('k')
  expect(left.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'agent-a' }] }])
})

test('a double claim stays listed with the entry that it guards after a holder has forgotten it', () => {
  const [, left, right, third] = begin()
  for (const site of [left, right]) {
    set('k', { a: site.number })(site)
    site.write('lock/k', claim, 'acquire', { ttlMs: 60_000 })
  }
  for (const site of [left, right]) third.pullAll(site)
  expect(third.only().reasons.map(({ rule }) => rule)).toEqual(['claim', 'field'])
  left.write('lock/k', claim, 'release', { fence: 1 })
  left.write('lock/k', claim, 'forget', {})
  third.pullAll(left)
  expect(third.only().reasons.map(({ rule }) => rule)).toEqual(['claim', 'field'])
})

test('the end of a dispute is recorded although a decision arrives while a snapshot is merged', () => {
  const [history, left, right, third] = begin({ before: set('k', { name: 'x' }) })
  set('k', { a: 1 })(left)
  set('k', { a: 2, b: 2 })(right)
  set('k', { b: 3 })(third)
  left.pullAll(right)
  third.pullAll(left)
  left.only()
  third.only()
  unset('k', 'a', 'b')(left)
  third.merge(right, () => third.pullAll(left))
  history.heal()
  expect(third.all()[0]?.decisions).toHaveLength(2)
})

test("what a node with older rules has recorded does not close a person's conflict", () => {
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
  expect(left.only().needsPerson).toBe(true)
})

test("a policy's concurrent keep-both never hides what awaits a person", () => {
  const rule = { rule: 'exclusive', field: 'a', values: [['done', 'cancelled']], needsPerson: true } as const
  const [history, left, right] = begin({ rule, options: { policies: [{ name: 'both', resolution: 'keep-both' }] } })
  set('k', { a: 'done' })(left)
  set('k', { a: 'open' })(right)
  history.exchange()
  set('k', { a: 'cancelled' })(left)
  setExpiring('k', { a: 'new' })(right)
  left.pullAll(right)
  expect(left.only().needsPerson).toBe(true)
  left.isDown = true
  history.pass(30)
  left.isPaused = true
  left.pullAll(right)
  expect(left.only().needsPerson).toBe(true)
})

test("the end of a person's conflict is recorded again after a late pick has reopened it", () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'exclusive', field: 'a', values: [['done', 'cancelled']], needsPerson: true },
    before: set('k', { name: 'x' }),
  })
  set('k', { a: 'done' })(third)
  set('k', { a: 'open' })(left)
  history.heal()
  left.pick('agent-c')
  set('k', { a: 'cancelled' })(third)
  right.pick('agent-a')
  third.pullAll(right)
  third.resolve(third.only().id, { kind: 'write', entries: { k: { name: 'y' } } })
  third.pullAll(left)
  expect(third.only().reasons.map(({ kind }) => kind)).toContain('exclusive')
  unset('k', 'a')(right)
  third.pullAll(right)
  const { id } = third.only()
  const ended = third.layer.index.asDecided(id, ({ isEnding, agent }) => isEnding && agent === 'agent-b')
  expect(ended?.reasons.map(({ rule }) => rule.name)).toContain('exclusive')
})

test('a pick shows a hidden later write that it gives up', () => {
  const [history, left, right, third] = begin()
  for (const site of [right, third]) set('k', { a: site.number })(site)
  right.pullAll(third)
  set('k', { a: 'later' })(right)
  setExpiring('k', { a: 'expires' })(left)
  set('k', { a: 'newest' })(third)
  history.heal()
  expect(left.only().sides.find(({ name }) => name === 'agent-a')?.discards).toMatchObject([{ value: 'later' }])
})

test('a write is not taken for the repeat of a value that a pick has rejected', () => {
  const [history, left, right, third] = begin()
  set('k', { to: 'work' })(right)
  set('k', { to: { city: 'Oslo' } })(third)
  set('k', { to: 'home' })(left)
  history.heal()
  third.pick('agent-a')
  set('k', { to: { city: 'Rome' } })(left)
  history.heal()
  set('k', { to: 'work' })(right)
  expect(right.read('k', record)).toEqual({ to: 'work' })
})

test('a pick also decides the report about the earlier values of its field, and does not announce otherwise', () => {
  const [history, left, right, third] = begin({
    rule: { rule: 'field', needsPerson: true },
    before: set('k', { b: 0 }),
  })
  for (const site of [left, right]) set('k', { a: site.number })(site)
  right.pullAll(left)
  right.only()
  unset('k', 'a')(left)
  set('k', { a: 2 })(third)
  right.pullAll(left)
  history.heal()
  expect(right.only().sides.find(({ name }) => name === 'agent-c')).not.toHaveProperty('leavesOpen')
  expect(right.pick('agent-c')).toBe('closed')
})

test.for([
  ['a write to a disputed register whose value has expired is a later write', 52000074],
  ['a pick of a side that has lost its rival is stale', 52001403],
  ['a conflict that was decided more than once does not end without a record', 52001056],
] as const)('%s (history %i)', ([, seed]) => {
  expect(() => runHistory(new Draws(seed), new Map())).not.toThrow()
})

test('the record of an ending need not repeat a value that lost to a pick, although a stale write showed it', () => {
  const steps = [12, 41, 69, 95, 146, 180, 376, 382, 511, 517, 862, 909]
  expect(() => runHistory(new Draws(102000040, steps), new Map())).not.toThrow()
})
