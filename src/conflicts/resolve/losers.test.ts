/** Picks between records: by a person, by a policy and in bulk. */
import { expect, test } from 'vitest'
import { begin, set, syncMethods, type History, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { prng } from '../../base/prng.ts'
import { record } from '../../crdt/types/record.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openNode } from '../../open/open.ts'
import { previewDecision } from '../operations/bulk-preview.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import type { RuleDeclaration, RuleSetOptions } from '../rule-set.ts'
import type { Resolution } from './decisions.ts'

const losing = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const overlap: RuleDeclaration = { rule: 'overlap', start: 'from', end: 'to', ...losing }
const unique: RuleDeclaration = { rule: 'unique', field: 'seat', ...losing }
const bound: RuleDeclaration = { rule: 'bound', by: ['site'], field: 'hours', max: 40, ...losing }

type Records = Readonly<Record<string, Fields>>

/** The records are written in this order, each by the agent of its name, and get the rule afterwards. */
function violating(rule: RuleDeclaration, records: Records, options?: RuleSetOptions): [History, Site, Site] {
  const [history, left, right] = begin()
  for (const [key, fields] of Object.entries(records)) left.write(key, record, 'set', { fields }, key)
  left.declare([rule], 1, options)
  history.heal()
  return [history, left, right]
}

function losersAt(site: Site): string[] {
  site.commit()
  return site.keys().filter((key) => (site.read(key, record) as Fields)['status'] === 'waitlisted')
}

const policy = (resolution: 'keep-first' | 'keep-last', { rule }: RuleDeclaration): RuleSetOptions => ({
  policies: [{ name: 'age', resolution, rules: [rule] }],
})
const ranges = (all: Readonly<Record<string, readonly [number, number]>>): Records =>
  Object.fromEntries(Object.entries(all).map(([key, [from, to]]) => [key, { from, to }]))
const hours = (all: Readonly<Record<string, number>>): Records =>
  Object.fromEntries(Object.entries(all).map(([key, amount]) => [key, { site: 'north', hours: amount }]))

test('[M127] each record is a side, and a pick gives its rivals the fields of a loser, as previewed', () => {
  const [history, site] = violating(unique, { ada: { seat: 1 }, bob: { seat: 1, name: 'Bob' }, cyd: { seat: 1 } })
  const { sides, loser } = site.only()
  expect(loser).toEqual(losing.loser)
  expect(sides.map(({ name, key }) => [name, key].join())).toEqual(['ada,ada', 'bob,bob', 'cyd,cyd'])
  expect(sides[2]?.losers).toEqual({ keys: ['ada', 'bob'], count: 2 })
  expect(site.pick('cyd')).toBe('closed')
  history.heal()
  expect(sides[2]?.result).toEqual(
    ['ada', 'bob', 'cyd'].map((key) => ({ key, exists: true, value: site.read(key, record) })),
  )
  expect(site.read('bob', record)).toEqual({ seat: 1, name: 'Bob', status: 'waitlisted' })
  expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: [{ choice: { kind: 'pick', side: 'cyd' } }] }])
})

test('[M127] two records of one agent are two sides', () => {
  const [history, left, right] = begin({ rule: overlap })
  for (const [at, site] of [left, right].entries())
    site.write(`stay/${at}`, record, 'set', { fields: { from: at } }, 'desk')
  history.heal()
  expect(left.only().sides).toMatchObject([
    { name: 'desk#1', key: 'stay/0', range: { start: 0 } },
    { name: 'desk#2', key: 'stay/1', range: { start: 1 } },
  ])
})

test('[M127] without loser no side can be picked, and the advice names the setting, which keeps the conflict', () => {
  const { loser: _loser, ...plain } = unique as typeof unique & typeof losing
  const [, site] = violating(plain, { ada: { seat: 1 }, bob: { seat: 1 } })
  const { id, advice } = site.only()
  expect(advice).toContain('the setting loser')
  expect(() => site.pick('ada')).toThrow('the setting loser')
  site.declare([unique], 2)
  expect(site.resolve(id, { kind: 'pick', side: 'ada' })).toBe('closed')
})

test('[M127] a pick is stale if the field that a loser gets has changed, but not if another has', () => {
  const [history, site] = violating(unique, { ada: { seat: 1 }, bob: { seat: 1, status: 'booked', seen: 0 } })
  const pick = ({ id, revision }: ReturnType<Site['only']>) =>
    site.layer.decisions.resolve(
      id,
      { choice: { kind: 'pick', side: 'ada' }, revision, agent: 'eve', reason: undefined },
      history.nowMs,
    )
  const before = site.only()
  set('bob', { status: 'paid' })(site)
  expect(() => pick(before)).toThrow(expect.objectContaining({ code: 'version_mismatch' }))
  const after = site.only()
  set('bob', { seen: 1 })(site)
  pick(after)
  expect(losersAt(site)).toEqual(['bob'])
})

test.each([
  ['the youngest', { a: 20, b: 15, c: 10, d: 10 }, 'a', ['c', 'd']],
  ['the youngest but the one that is kept', { a: 20, b: 15, c: 10, d: 10 }, 'd', ['b']],
  ['no small record that fits after all', { a: 35, b: 10, c: 1 }, 'a', ['b']],
  ['no record that adds nothing', { a: 30, b: 30, c: -5, d: 0 }, 'a', ['b']],
])('[M127] under a bound, a pick takes %s', (_, amounts, kept, losers) => {
  const [, site] = violating(bound, hours(amounts))
  expect(site.pick(kept)).toBe('closed')
  expect(losersAt(site)).toEqual(losers)
})

test('[M127] a record with which the sum cannot fit cannot be kept, and loses to a younger one', () => {
  const records = hours({ huge: 50, small: 5 })
  const [, site] = violating(bound, records)
  expect(site.only()).toMatchObject({
    sides: [{ canPick: false }, { canPick: true }],
    advice: expect.stringContaining('with huge') as unknown,
  })
  expect(losersAt(violating(bound, records, policy('keep-first', bound))[1])).toEqual(['huge'])
})

test('[M128] a policy goes on until a group of more records than a conflict names fits, and keeps the oldest', () => {
  const keys = Array.from({ length: 80 }, (_, at) => `k${String(at).padStart(2, '0')}`)
  const [, site] = violating(
    bound,
    hours(Object.fromEntries(keys.map((key) => [key, 10]))),
    policy('keep-first', bound),
  )
  expect([site.open(), losersAt(site)]).toEqual([[], keys.slice(4)])
})

test(
  '[M128] nodes that got the records of a large group in different orders name the same, youngest ones',
  { tags: 'nightly' },
  () => {
    const [history, left, right] = begin()
    left.declare([{ rule: 'bound', by: ['event'], count: true, max: 290, ...losing }], 1)
    history.heal()
    const keys = Array.from({ length: 560 }, (_, at) => `ticket/${String(at).padStart(3, '0')}`)
    for (const [at, key] of keys.entries())
      (at % 2 === 0 ? left : right).write(key, record, 'set', { fields: { event: 'gala' } })
    history.heal()
    const named = [left, right].map((site) => site.open().map((conflict) => conflict.keys.toSorted()))
    expect(named).toEqual([[keys.slice(-16)], [keys.slice(-16)]])
  },
)

test('[M128] a policy makes no record lose by a step that `transition` forbids, but a person may', () => {
  const [, site] = begin()
  site.write('ada', record, 'set', { fields: { seat: 1, status: 'booked' } }, 'ada')
  site.write('bob', record, 'set', { fields: { seat: 1, status: 'seated' } }, 'bob')
  const steps = { booked: ['waitlisted', 'seated'], seated: ['left'] }
  site.declare([unique, { rule: 'transition', field: 'status', steps }], 1, policy('keep-first', unique))
  expect([site.open().length, losersAt(site)]).toEqual([1, []])
  site.pick('ada')
  expect([site.open(), losersAt(site)]).toEqual([[], ['bob']])
})

test('[M127] a pick says that the overlap with a further record stays open', () => {
  const [, site] = violating(overlap, ranges({ a: [0, 9], b: [1, 9], c: [2, 9] }))
  const { id = '', sides = [] } = site.open().find(({ keys }) => keys.includes('c')) ?? {}
  expect(sides.map(({ leavesOpen }) => leavesOpen?.length)).toEqual([undefined, 1])
  expect(site.resolve(id, { kind: 'pick', side: 'c' })).toBe('open')
})

test('[M128] age is that of the values in dispute, so neither a note nor a confirmation makes a record younger', () => {
  const [history, left, right] = begin({
    rule: overlap,
    options: policy('keep-first', overlap),
    before: set('moved', { from: 20, to: 21 }),
  })
  set('first', { from: 0, to: 5 })(left)
  set('moved', { from: 1 })(right)
  set('first', { note: 'late arrival', status: 'paid' })(left)
  history.heal()
  expect(losersAt(left)).toEqual(['moved'])
})

test('[M128] the same pick on both sides of a partition causes no further conflict', () => {
  const [history, left, right] = violating(overlap, ranges({ a: [0, 5], b: [3, 9] }))
  for (const site of [left, right]) site.pick('b')
  history.heal()
  expect([history.agreed().filter(({ state }) => state === 'open'), losersAt(left)]).toEqual([[], ['a']])
})

test('[M128] opposite picks are a conflict if persons made them, and none if one policy did on different knowledge', () => {
  const [byPersons, left, right] = violating(overlap, ranges({ a: [0, 5], b: [3, 9] }))
  left.pick('a')
  right.pick('b')
  byPersons.heal()
  expect(byPersons.agreed()).toMatchObject([{ state: 'open', kind: 'decisions' }])

  const [history, ...sites] = begin({ rule: overlap, options: policy('keep-first', overlap) })
  const [first, second, third] = sites
  for (const [at, site] of sites.entries()) set(`k${at}`, { from: 4 * at, to: 4 * at + 5 })(site)
  for (const site of sites) if (site !== second) site.pullAll(second)
  first.pullAll(third)
  for (const site of [first, third]) {
    const conflict = site.layer.index.open(site.open().find(({ keys }) => keys.includes('k2'))?.id ?? '')!
    site.layer.decisions.resolve(conflict.id, policyDecision(site, conflict), history.nowMs)
  }
  history.heal()
  expect([first.open(), losersAt(first)]).toEqual([[], ['k1', 'k2']])
})

function policyDecision({ layer: { decisions } }: Site, conflict: DerivedConflict): Resolution {
  const step = decisions.step(conflict, decisions.triage(conflict, 0))
  if (step.kind !== 'resolve') throw new Error('no policy decides the conflict')
  return {
    choice: step.choice,
    revision: decisions.revision(conflict),
    agent: 'policy:age',
    reason: '',
    automatic: true,
  }
}

test('[M128] a record does not lose to one whose overlap with it a person has accepted', () => {
  const [history, site] = violating(overlap, ranges({ a: [0, 5], b: [4, 9], c: [8, 12] }))
  site.resolve(site.open().find(({ keys }) => keys.includes('a'))?.id ?? '', { kind: 'keep-both' })
  site.declare([overlap], 2, policy('keep-first', overlap))
  history.heal()
  expect(losersAt(site)).toEqual(['c'])
})

/** Takes the ranges in the order of preference, and returns those that overlap one which was kept. */
function expectedLosers(preferred: readonly (readonly [string, readonly [number, number]])[]): string[] {
  const kept: (readonly [number, number])[] = []
  const losers = preferred.filter(
    ([, [from, to]]) => kept.some(([a, b]) => a < to && from < b) || !kept.push([from, to]),
  )
  return losers.map(([key]) => key).sort()
}

function randomRanges(seed: number): (readonly [string, readonly [number, number]])[] {
  const random = prng(seed)
  return Array.from({ length: 14 }, (_, at) => {
    const from = random.below(30)
    return [`k${at}`, [from, from + 1 + random.below(at % 5 === 0 ? 15 : 4)]]
  })
}

test.each(['keep-first', 'keep-last'] as const)(
  '[M128] %s as a policy spares every record whose rivals lose',
  (resolution) => {
    for (let seed = 1; seed <= 8; seed++) {
      const all = randomRanges(seed)
      const [, site] = violating(overlap, ranges(Object.fromEntries(all)), policy(resolution, overlap))
      const expected = expectedLosers(resolution === 'keep-first' ? all : all.toReversed())
      expect([site.open(), losersAt(site).sort()], `seed ${seed}`).toEqual([[], expected])
    }
  },
)

test.each(['keep-first', 'keep-last'] as const)(
  '[M128] %s in bulk does the same, and previews only its losers',
  async (kind) => {
    await using node = await openNode({ memory: true })
    for (let seed = 1; seed <= 8; seed++) {
      const [all, name] = [randomRanges(seed), `s${seed}`]
      for (const [key, [from, to]] of all) await node.space(name).record(key).set({ from, to })
      const space = node.space(name, defineSpace({ rules: [overlap] }))
      const expected = expectedLosers(kind === 'keep-first' ? all : all.toReversed())
      for await (const { id } of node.conflicts.list({ space: name })) {
        const { rows } = previewDecision(node.conflicts.get(id)!, { kind })
        expect(expected).toContain(rows.find(({ before, after }) => before !== after)?.key)
      }
      expect(await node.conflicts.resolveAll({ space: name, choice: { kind } })).toMatchObject({ remaining: 0 })
      const { rows } = await space.query({ where: losing.loser })
      expect(rows.map(({ key }) => key).sort(), `seed ${seed}`).toEqual(expected)
      expect(await Array.fromAsync(node.conflicts.list({ space: name }))).toEqual([])
    }
  },
)

/** The link fails again while the policy waits, and the first guest changes her stay on her side. */
function crossed(rule: RuleDeclaration, change: Fields): [History, Site, Site] {
  const policies = [{ name: 'age', resolution: 'keep-first', rules: [rule.rule], afterMs: 60_000 }] as const
  const [history, left, right] = begin({ rule, options: { policies } })
  set('a', { from: 1, to: 9, site: 'north', hours: 30 })(left)
  set('b', { from: 3, to: 9, site: 'north', hours: 30 })(right)
  history.exchange()
  set('a', change)(left)
  for (const site of [left, right]) {
    const conflict = site.layer.index.open(site.only().id)!
    site.layer.decisions.resolve(conflict.id, policyDecision(site, conflict), ++history.nowMs)
  }
  return [history, left, right]
}

test.each([
  ['an overlap', overlap, { from: 2 }],
  ['an overlap whose first stay now starts last', overlap, { from: 4 }],
  ['a sum', bound, { hours: 20 }],
] as const)(
  '[M142] picks that make both records of %s lose are one conflict, until it is decided',
  (_, rule, change) => {
    for (const [, synchronize] of syncMethods) {
      const [history, left, right] = crossed(rule, change)
      synchronize(history)
      expect(losersAt(left)).toEqual(['a', 'b'])
      const open = history.agreed().filter(({ state }) => state === 'open')
      expect(open).toMatchObject([{ kind: 'decisions', keys: ['a', 'b'], contradictory: true }])
      expect(right.resolve(right.only().id, { kind: 'write', entries: { b: { status: 'booked' } } })).toBe('closed')
      history.heal()
      expect([left.open(), losersAt(left)]).toEqual([[], ['a']])
    }
  },
)

test.each([
  ['an overlap', overlap, { from: 4 }],
  ['a sum', bound, { hours: 20 }],
] as const)(
  '[M142] crossed picks of %s end when a loser is back, and keep no policy from the next violation',
  (_, rule, change) => {
    for (const isBack of [true, false]) {
      const [history, left, right] = crossed(rule, change)
      history.exchange()
      const stay = { from: 5, to: 9, site: 'north', hours: 30, status: 'booked' }
      expect(left.write(isBack ? 'b' : 'c', record, 'set', { fields: stay })).toBe(true)
      expect(left.open()).toHaveLength(isBack ? 0 : 1)
      set('d', stay)(right)
      history.pass(70)
      expect(losersAt(left)).toEqual(isBack ? ['a', 'd'] : ['a', 'b', 'd'])
    }
  },
)

test('[M142] crossed picks that a person has accepted stay closed', () => {
  const [history, left] = crossed(overlap, { from: 4 })
  history.heal()
  expect(left.resolve(left.only().id, { kind: 'keep-both' })).toBe('closed')
  history.heal()
  expect(history.agreed().filter(({ state }) => state === 'open')).toEqual([])
})

test('[M142] crossed picks stay listed beyond the retention of closed conflicts', () => {
  const [history] = crossed(overlap, { from: 4 })
  history.heal()
  history.nowMs += 2 * limits.conflictRetentionMs
  history.pass(2)
  for (const site of history.sites) site.restart()
  history.heal()
  expect(history.agreed().filter(({ state }) => state === 'open')).toHaveLength(1)
})

test('[M142] picks do not cross if they make the same record lose, or one follows the other', () => {
  const [same, site] = crossed({ ...overlap }, { note: 'late arrival' })
  same.heal()
  expect([site.open(), losersAt(site)]).toEqual([[], ['b']])

  const [history, left, right] = violating(overlap, ranges({ a: [1, 9], b: [3, 9] }))
  left.pick('a')
  set('a', { status: 'waitlisted' })(left)
  history.heal()
  left.write('a', record, 'set', { fields: { from: 4, status: 'booked' } }, 'a')
  right.write('b', record, 'set', { fields: { status: 'booked' } }, 'b')
  history.heal()
  right.pick('b')
  history.heal()
  expect([left.open(), losersAt(left)]).toEqual([[], ['a']])
})

test('[M143] a policy that discards values must name its rules, and is told which there are', () => {
  for (const resolution of ['keep-first', 'keep-last'] as const)
    expect(() => defineSpace({ rules: [overlap], policies: [{ name: 'age', resolution }] })).toThrow(
      /policy age discards values, so it must list in "rules" which of these it decides: overlap, field, /,
    )
})

test('[M143] one that an earlier release has stored without them stays in force', () => {
  const [history, left, right] = begin({
    rule: overlap,
    stored: { policies: [{ name: 'age', resolution: 'keep-first' }] },
  })
  for (const site of [left, right]) set(`k${site.number}`, { from: 1, to: 5 })(site)
  history.heal()
  expect(losersAt(right)).toEqual(['k1'])
})

test('[M143] a policy for overlaps does not pick between the dates of a range that a merge has reversed', () => {
  const options = policy('keep-first', overlap)
  const [history, left, right] = begin({ rule: overlap, options, before: set('a', { from: 1, to: 9 }) })
  set('a', { from: 2, to: 3 })(left)
  set('a', { from: 5 })(right)
  history.pass(30)
  expect(left.only()).toMatchObject({ rule: 'overlap', decisions: [] })
})
