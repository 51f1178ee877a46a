/** `combine` counts each change exactly once, or is refused with a reason. `histories/combining.txt` has the basic cases. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  remove,
  set,
  startMs,
  unset,
  type InitialState,
  type Site,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { addTo, addUnlogged, combining, numberAt, update } from '../../../test/support/conflicts/numbers.test-kit.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { prng } from '../../base/prng.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { winsKey, winsType } from '../../crdt/wins.ts'
import { beginPurge, purgeLog } from '../../replica/erasure/purge.ts'
import { purgeKey, purgeType } from '../../replica/erasure/purge-record.ts'
import { previewDecision } from '../operations/bulk-preview.ts'

const add = (site: Site, amount: number): boolean => addTo(site, ['k', 'n', amount])
const valueAt = (site: Site): number => numberAt(site, 'k', 'n')
const combine = (site: Site, fields: readonly string[] = ['n']): string =>
  site.resolve(site.only().id, { kind: 'combine', fields })
const fromTen = (state: InitialState = {}): ReturnType<typeof begin> => begin({ before: set('k', { n: 10 }), ...state })

/** Returns sites that have merged +3 and +2. */
function raced(state: InitialState = {}): ReturnType<typeof begin> {
  const [history, a, b, c] = fromTen(state)
  add(a, 3)
  add(b, 2)
  history.exchange()
  return [history, a, b, c]
}

function updateRegister(site: Site, value: number): void {
  const setValue = requireOperation(register, 'set')
  site.change('ann', (change) => void change.run(site.space.entry('k'), register, setValue, { value }), ['k'])
}

describe('[M92] each change is counted once', () => {
  test('with a record that is older than the log', () => {
    const [history, a, b] = fromTen()
    for (const site of history.sites) site.prune()
    add(a, 3)
    add(b, 2)
    history.heal()
    const changes = [
      { side: 'agent-a', by: 3, writes: 1 },
      { side: 'agent-b', by: 2, writes: 1 },
    ]
    expect(a.only().numbers).toMatchObject([{ field: 'n', start: 10, value: 12, changes, combined: 15 }])
    for (const site of [a, b]) expect(site.only().started).toEqual([{ path: ['n'], value: 10 }])
    expect([combine(a), valueAt(a)]).toEqual(['closed', 15])
  })

  test.each(['before', 'after'])('with a second outage %s the decision', (when) => {
    const [history, a, b] = raced()
    if (when === 'after') combine(a)
    history.heal()
    add(a, 100)
    add(b, 1000)
    history.heal()
    expect([combine(b), valueAt(b)]).toEqual(['closed', 1115])
  })

  test('with three sides that heal in stages, and a decider in each pair', () => {
    const [history, a, b, c] = fromTen()
    for (const site of [a, b, c]) add(site, 1)
    for (const site of [a, c]) {
      site.pullAll(b)
      combine(site)
    }
    add(b, 1)
    history.heal()
    expect(b.only().contradictory).toBe(false)
    expect([combine(b), valueAt(b)]).toEqual(['closed', 14])
  })

  test('after a pick in another field has left the race open', () => {
    const [history, a, b, c] = fromTen()
    for (const site of [a, b]) add(site, 1)
    for (const site of [a, b, c]) set('k', { owner: site.node })(site)
    history.heal()
    expect([a.pick('agent-c'), combine(a), valueAt(a)]).toEqual(['open', 'closed', 12])
  })

  test('when a side has removed a number that only it had changed', () => {
    const [history, a, b] = begin({ before: set('k', { n: 10, own: 1 }) })
    addTo(a, ['k', 'own', 1])
    unset('k', 'own')(a)
    addTo(a, ['k', 'own', 5])
    for (const site of [a, b]) add(site, 1)
    history.heal()
    expect([combine(a, ['n', 'own']), a.read('k', record)]).toEqual(['closed', { n: 12, own: 5 }])
  })

  test('after a restart', () => {
    const [, a] = raced()
    a.restart()
    expect([combine(a), valueAt(a)]).toEqual(['closed', 15])
  })

  test('on a revision from before further updates, and when the request is repeated', () => {
    const [history, a] = raced()
    const { id, revision } = a.only()
    const request = { choice: { kind: 'combine', fields: ['n'] }, revision, agent: 'ann', reason: undefined } as const
    for (const amount of [100, 1000]) {
      add(a, amount)
      a.layer.decisions.resolve(id, request, history.nowMs)
    }
    expect([valueAt(a), a.open()]).toEqual([1115, []])
  })

  test('when updates during the heal leave more hidden values than a field keeps', { tags: 'nightly' }, () => {
    const [history, a, b] = fromTen()
    for (let round = 0; round < 70; round++) {
      add(a, 1)
      add(b, 2)
      history.exchange()
    }
    expect([combine(a), valueAt(a)]).toEqual(['closed', 220])
  })

  test.each([['stats.runs'], ['stats']])('in the nested field %s, while other fields stay in dispute', (name) => {
    const [history, a, b] = begin({ before: set('k', { stats: { runs: 1.5 }, at: 1 }) })
    update(a, { at: 7, stats: { runs: 2 } })
    update(b, { stats: { runs: -300 }, at: 8 })
    history.heal()
    expect([combine(a, [name]), a.read('k', record)]).toEqual(['open', { at: 8, stats: { runs: -299.5 } }])
    expect([a.pick('agent-a'), a.read('k', record)]).toEqual(['closed', { at: 7, stats: { runs: -299.5 } }])
  })

  test('in a register', () => {
    const [history, a, b] = begin({ before: (site) => updateRegister(site, 10) })
    updateRegister(a, 13)
    updateRegister(b, 12)
    history.heal()
    expect([combine(a, ['value']), a.read('k', register)]).toEqual(['closed', 15])
  })

  test('when both sides create the record', () => {
    const [history, a, b] = begin()
    for (const site of [a, b, b]) add(site, 1)
    history.heal()
    expect([combine(a), valueAt(a)]).toEqual(['closed', 3])
  })

  test.each([{ kind: 'pick', side: 'agent-b' }, { kind: 'keep-both' }] as const)(
    'but none that an earlier $kind gave up',
    (choice) => {
      const [history, a, b] = raced()
      a.resolve(a.only().id, choice)
      history.heal()
      for (const site of [a, b]) addTo(site, ['k', 'other', 1])
      history.heal()
      add(a, 100)
      expect([combine(a, ['n', 'other']), a.read('k', record)]).toEqual(['closed', { n: 112, other: 2 }])
    },
  )
})

describe('[M93] combine is refused', () => {
  test.each<[string, Work, RegExp]>([
    ['a plain write', set('k', { n: 0 }), /agent-b has set it without logging a change/],
    ['a write of Skein 0.7', (site) => void addUnlogged(site, ['k', 'n', 1]), /without logging a change/],
    ['a deletion', remove('k'), /removed or replaced/],
    ['a removal of the field', unset('k', 'n'), /removed or replaced/],
    ['an object', set('k', { n: { a: 1 } }), /removed or replaced/],
    ['an inexact result', (site) => void add(site, Number.MAX_SAFE_INTEGER - 12), /too large/],
  ])('with %s among the rivals', (_, work, reason) => {
    const [history, a, b] = fromTen()
    add(a, 3)
    add(b, 2)
    work(b)
    history.heal()
    expect(() => combine(a)).toThrow(reason)
    expect(a.only().numbers?.[0]?.refusal).toMatch(reason)
  })

  test.each(['n', 'other'])(
    'if one side has changed and removed the number and gone on, while a rival last wrote %s',
    (last) => {
      const [history, a, b, c] = fromTen()
      for (const site of [a, b]) add(site, 2)
      unset('k', 'n')(b)
      for (const site of [b, c]) addTo(site, ['k', 'other', 1])
      addTo(a, ['k', last, 1])
      history.heal()
      expect(() => combine(a, ['n', 'other'])).toThrow(/n of k .* removed or replaced/)
      expect(a.only().numbers?.find(({ field }) => field === 'n')?.refusal).toMatch(/removed or replaced/)
    },
  )

  test('if Skein 0.7 has overwritten equal results', () => {
    const [history, a, b] = fromTen()
    for (const site of [a, b]) add(site, 1)
    history.heal()
    addUnlogged(a, ['k', 'n', 1])
    add(a, 1)
    expect(() => combine(a)).toThrow(/without logging a change/)
  })

  test('if one side has deleted a register and begun again', () => {
    const [history, a, b] = begin({ before: (site) => updateRegister(site, 10) })
    a.remove('k')
    updateRegister(a, 1)
    updateRegister(b, 12)
    history.heal()
    expect(() => combine(a, ['value'])).toThrow(/removed or replaced/)
  })

  test('on a node that caught up by snapshot, but not on one that has the log', () => {
    const [history, a, b, c] = fromTen()
    add(a, 3)
    add(b, 2)
    a.pullAll(b)
    c.merge(a)
    expect(() => combine(c)).toThrow(/the log of this node lacks/)
    combine(a)
    history.heal()
    expect([valueAt(c), c.open()]).toEqual([15, []])
  })

  test('with a misspelt field, or one that the conflict is not about', () => {
    const [, a] = raced({ before: set('k', { n: 10, limit: 5 }) })
    expect(() => combine(a, ['n', 'm'])).toThrow('k has no number named m; the sides changed n')
    expect(() => combine(a, ['limit'])).toThrow(/not about that/)
  })

  test('if only one side changed the named number, and both changed another', () => {
    const [history, a, b] = fromTen()
    update(a, { n: 11, m: 1 })
    update(b, { m: 1 })
    history.heal()
    expect(() => combine(a)).toThrow(/nothing to combine/)
  })

  test('once a value has expired, of which no win tells anything', () => {
    const [history, a, b] = begin({ before: (site) => update(site, { n: 10 }, 60_000) })
    update(a, { n: 13 }, 600_000)
    update(b, { n: 12 }, 600_000)
    history.heal()
    const wins = a.space.entry(winsKey('k')).cells(winsType.id).get(rootPath)
    expect(wins.map(({ value }) => decodeValue(value))).toMatchObject([{ changes: [[0]] }, { changes: [[0]] }])
    combine(b)
    expect([valueAt(b), b.space.entry('k').cells(record.id).lastExpiry?.()]).toEqual([
      15,
      expect.closeTo(history.nowMs + 600_000, -4),
    ])
    history.nowMs += 60_000
    expect(a.only().numbers).toEqual([{ field: 'n', value: 12, changes: [], refusal: 'one of its values has expired' }])
    expect(a.only().started).toBeUndefined()
  })
})

describe('[M92] the policy', () => {
  const options = combining('n')

  test('combines however often the conflict recurs, also after a person has combined', () => {
    const [history, a, b] = raced({ options: { ...options, approvers: ['agent-a'] } })
    combine(a)
    for (let outage = 0; outage < 7; outage++) {
      for (const site of outage === 0 ? [b, b] : [a, b]) add(site, 1)
      history.heal()
    }
    expect([valueAt(a), a.open()]).toEqual([29, []])
  })

  test('adds nothing twice if it runs on both sides', () => {
    const [history, a, b] = raced({ options })
    a.isDown = b.isDown = true
    for (let round = 0; round < 4; round++) {
      history.nowMs += 30_000
      for (const site of [a, b]) site.due()
    }
    a.isDown = b.isDown = false
    expect([a, b].map(valueAt)).toEqual([15, 15])
    add(b, 1)
    history.heal()
    expect([valueAt(a), a.open()]).toEqual([16, []])
  })

  test('does not contradict the next policy, if both run on both sides', () => {
    const [history, a, b] = fromTen({
      options: { policies: [...options.policies, { name: 'rest', resolution: 'keep-last', rules: ['field', 'race'] }] },
    })
    add(a, 3)
    add(b, 2)
    for (const site of [a, b]) update(site, { by: site.node })
    history.exchange()
    for (let round = 0; round < 8; round++) {
      history.nowMs += 30_000
      for (const site of [a, b]) site.due()
    }
    for (const site of [a, b]) add(site, 1)
    history.heal()
    expect([valueAt(a), a.open()]).toEqual([17, []])
  })

  test('comes before keep-last, wherever it is listed', () => {
    const [history, a] = raced({
      options: { policies: [{ name: 'rest', resolution: 'keep-last', rules: ['field', 'race'] }, ...options.policies] },
    })
    history.heal()
    expect(valueAt(a)).toBe(15)
  })

  test.each([
    ['different results', [{ n: 13 }, { m: 1 }], [{ n: 12 }, { m: 2 }], { n: 15, m: 3 }],
    ['equal results', [{ n: 13 }, { m: 1 }], [{ n: 12 }, { m: 1 }], { n: 15, m: 2 }],
    ['no change of the named one', [{ m: 1 }], [{ m: 2 }], { n: 10, m: 3 }],
  ])('leaves another number to a person, and not to keep-last: %s', (_, ofA, ofB, result) => {
    const [history, a, b] = fromTen({
      options: { policies: [...options.policies, { name: 'rest', resolution: 'keep-last', rules: ['field', 'race'] }] },
    })
    for (const fields of ofA) update(a, fields)
    for (const fields of ofB) update(b, fields)
    history.heal()
    expect(a.only().policyRefusal).toMatch(/^No policy names m\./)
    expect([combine(a, ['m']), a.read('k', record)]).toMatchObject(['closed', result])
  })

  test('leaves a declared timestamp, and a number of plain writes, to keep-last', () => {
    const [history, a, b] = fromTen({
      options: {
        policies: [...options.policies, { name: 'rest', resolution: 'keep-last', rules: ['field', 'race'] }],
        lastWriteWins: ['at'],
      },
    })
    for (const [at, site] of [a, b].entries()) {
      update(site, { n: 11, at })
      set('k', { priority: at })(site)
    }
    history.heal()
    expect([a.read('k', record), a.open()]).toEqual([{ n: 12, at: 1, priority: 1 }, []])
  })

  test('writes a result beyond a bound, whose rule then reports it and holds the entry', () => {
    const [history, a] = raced({ rule: { rule: 'bound', field: 'n', max: 14 }, options })
    history.heal()
    expect([valueAt(a), a.only()]).toMatchObject([15, { reasons: [{ kind: 'bound' }], hold: true, isEscalated: true }])
  })

  test('leaves a result that breaks another invariant to a person, and not to the next policy', () => {
    const [history, a] = raced({
      rule: { rule: 'schema', schema: { properties: { n: { maximum: 14 } } } },
      options: { policies: [...options.policies, { name: 'rest', resolution: 'keep-last', rules: ['field', 'race'] }] },
    })
    history.heal()
    expect([valueAt(a), a.only().decisions]).toEqual([12, []])
    expect(a.only().policyRefusal).toMatch(/^Policy sums: the sum is rejected, because .*14/)
    expect(() => combine(a)).toThrow(expect.objectContaining({ code: 'schema_violation' }))
  })

  test.each([
    ['another disputed field', { by: 'a' }, { by: 'b' }, 'field'],
    ['equal results in another number', { m: 1 }, { m: 1 }, 'race'],
    ['a job that both sides took', { state: 'taken' }, { state: 'taken' }, 'race'],
    ['an order that was shipped and refunded', { shippedAt: 1 }, { refundedAt: 2 }, 'race'],
  ])('adds up later writes, but leaves open %s', (_, ofA, ofB, rule) => {
    const [history, a, b] = fromTen({ options })
    update(a, ofA)
    update(b, ofB)
    for (const site of [a, b]) add(site, 1)
    history.heal()
    const { reasons, decisions, policyRefusal } = a.only()
    expect([valueAt(a), reasons, decisions.length]).toMatchObject([12, [{ rule }], 1])
    expect(policyRefusal).toContain(Object.keys(ofA)[0])
  })

  test('leaves open a race over something else, about which it has nothing to say', () => {
    const [history, a, b] = fromTen({ options })
    for (const site of [a, b]) update(site, { state: 'taken' })
    history.heal()
    expect([a.only().decisions, a.only().policyRefusal]).toEqual([[], undefined])
    expect(a.only().advice).not.toContain('combine')
  })
})

describe('[M92] a decision settles only what it names', () => {
  test.each([
    ['a disputed field', { stage: 'demo' }, { stage: 'won' }, ['field']],
    ['a race that left equal values', { stage: 'taken' }, { stage: 'taken' }, ['race']],
  ])('and its preview names %s', (_, ofA, ofB, kinds) => {
    const [history, a, b] = fromTen()
    update(a, { n: 13, ...ofA })
    update(b, { n: 12, ...ofB })
    history.heal()
    const { staysOpen, isPartial, rows } = previewDecision(a.only(), { kind: 'combine', fields: ['n'] })
    expect([staysOpen, isPartial]).toEqual(['combining n does not decide stage', true])
    expect(rows.filter(({ loss }) => loss !== undefined)).toEqual([])
    expect([combine(a), valueAt(a), a.only().reasons.map(({ kind }) => kind)]).toEqual(['open', 15, kinds])
    expect(() => combine(a)).toThrow(/nothing to combine|not about that/)
    expect([a.resolve(a.only().id, { kind: 'keep-both' }), valueAt(a)]).toEqual(['closed', 15])
  })

  test.each([
    ['different results', 2],
    ['equal results', 1],
  ])('so a second number with %s can be combined afterwards', (_, ofB) => {
    const [history, a, b] = fromTen()
    update(a, { n: 13, m: 1 })
    update(b, { n: 12, m: ofB })
    history.heal()
    expect([combine(a), add(a, 100), combine(a, ['m'])]).toEqual(['open', true, 'closed'])
    expect(a.read('k', record)).toEqual({ n: 115, m: 1 + ofB })
  })
})

describe('[M93] the log', () => {
  const dayMs = 86_400_000
  /** That of the test kit. */
  const retentionMs = 1e12
  /** Prunes as the periodic check does some days after the retention, and returns whether the writer's first delta is left. */
  const survives = (site: Site, writer: Site, days: number): boolean => {
    site.commit()
    while (site.replica.prune(startMs + retentionMs + days * dayMs).more) site.commit()
    return site.space.logs.get(writer.replica.origin)?.entry(1) !== undefined
  }

  test('is kept beyond its retention until the numbers are combined, also after a restart', () => {
    const [, a, b] = raced()
    a.isPaused = true
    a.restart()
    expect(survives(a, b, 2)).toBe(true)
    a.isPaused = false
    a.settle()
    expect([survives(a, b, 2), combine(a), valueAt(a)]).toEqual([true, 'closed', 15])
    expect(survives(a, b, 2)).toBe(false)
  })

  test('is kept while a race stays open whose numbers are combined', () => {
    const [history, a, b] = fromTen()
    for (const site of [a, b]) update(site, { n: 11, state: 'taken' })
    history.heal()
    expect([combine(a), survives(a, b, 2)]).toEqual(['open', true])
  })

  test('is kept for at most a week longer', () => {
    const [, a, b] = raced()
    expect(survives(a, b, 8)).toBe(false)
  })

  test.each<[string, Work]>([
    ['a race without numbers', (site) => update(site, { owner: site.node })],
    ['a race with a declared timestamp', (site) => update(site, { at: site.number })],
    ['numbers of plain writes', (site) => set('k', { n: site.number })(site)],
  ])('is not kept for %s', (_, work) => {
    const [history, a, b] = fromTen({ options: { lastWriteWins: ['at'] } })
    for (const site of [a, b]) work(site)
    history.heal()
    expect([a.open().length, survives(a, b, 2)]).toEqual([1, false])
  })

  test('that lacks a change leads to advice that does not say to combine', () => {
    const [, a] = raced()
    expect(a.only().advice).toContain('combine it')
    a.prune()
    expect(a.only().advice).toMatch(/^This node cannot add up the changes of n\./)
    expect(a.only().advice).not.toContain('combine')
  })
})

test.each([
  [3, 20_000],
  [3, 90_000_000_000_000],
  [2_000, 20_000],
])('[M92] %i changes on each side leave an amount of about %i cents exact', { tags: 'nightly' }, (count, cents) => {
  const random = prng(count)
  for (let run = 0; run < 60 / count; run++) {
    const [history, a, b] = begin({ before: set('k', { n: cents / 100 }) })
    let sum = cents
    for (const site of [a, b]) {
      for (let done = 0; done < count; done++) {
        const by = random.below(4_000) - 2_000
        update(site, { n: Math.round(valueAt(site) * 100 + by) / 100 })
        sum += by
      }
    }
    history.exchange()
    expect([combine(a), valueAt(a)]).toEqual(['closed', sum / 100])
  }
})

test('the advice on a disputed array says how to store its items', () => {
  const [history, a, b] = begin()
  for (const site of [a, b]) set('k', { tags: [site.node], owner: site.node })(site)
  history.heal()
  expect(a.only().advice).toMatch(/added to tags\. .* in an object, each under its id\.$/)
})

test('[M94] a conflict shows where the sides started, and which key is in dispute', () => {
  const [history, a, b] = begin({ before: set('k', { state: 'open', n: 10 }) })
  set('k', { state: 'doing' })(a)
  set('k', { state: 'done', owner: 'ann' })(a)
  set('k', { state: 'dropped', owner: 'bob' })(b)
  addTo(a, ['k', 'n', -1], ['a', 'n', 1])
  addTo(b, ['k', 'n', -2], ['z', 'n', 2])
  history.heal()
  set('k', { state: 'archived' })(a)
  expect(a.only()).toMatchObject({ keys: ['a', 'k', 'z'], disputedKey: 'k' })
  expect(a.only().started).toEqual([
    { path: ['n'], value: 10 },
    { path: ['owner'] },
    { path: ['state'], value: 'open' },
  ])
})

test.each(['logged', 'pruned'])(
  '[M93] writes that survive a purge do not tell the %s value from which they started',
  (start) => {
    const [history, a, b, c] = begin({ before: (site) => updateRegister(site, 10) })
    if (start === 'pruned') c.prune()
    updateRegister(a, 13)
    updateRegister(b, 12)
    beginPurge(c.replica, c.space, 'k', [], { nowMs: history.nowMs, agent: 'cyd', reason: undefined })
    history.heal()
    const { purges } = purgeType.read(c.space.entry(purgeKey('k')).cells(purgeType.id)).value
    for (const purge of purges) Array.from(purgeLog(c.space, purge))
    expect(c.only().numbers).toEqual([
      { field: 'value', value: 12, changes: [], refusal: 'one side has removed or replaced it' },
    ])
    expect(c.only().started).toBeUndefined()
  },
)

test('a read gives up on a long history, which the decision still adds up', () => {
  const [history, a, b] = fromTen()
  for (let round = 1; round <= 50; round++) update(a, { n: 10 + round, text: `${round}`.padEnd(60_000) })
  add(b, 2)
  history.exchange()
  expect(a.only().numbers).toEqual([{ field: 'n', value: 12, changes: [] }])
  expect([combine(a), valueAt(a)]).toEqual(['open', 62])
})

test.each([
  [-4, 'from 10: agent-a -4, agent-b -4', 2],
  [-10, 'from 10: agent-a -10, agent-b -10 (2 agents each took it to 0; do not combine resets)', -10],
])('[M92] two changes by %i both count, and the preview says if they may be resets', (amount, sides, result) => {
  const [history, a, b] = fromTen()
  for (const site of [a, b]) add(site, amount)
  history.heal()
  expect(previewDecision(a.only(), { kind: 'combine', fields: ['n'] }).rows).toMatchObject([
    { sides, after: `${result}` },
  ])
  expect([combine(a), valueAt(a)]).toEqual(['closed', result])
})
