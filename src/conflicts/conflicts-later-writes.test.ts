/** A decision never hides a later write, and a pick changes only the cells in dispute. */
import { describe, expect, test } from 'vitest'
import { prng, type Prng } from '../base/prng.ts'
import { cellKey } from '../crdt/change-set.ts'
import type { Sibling, Siblings } from '../crdt/cell-model-and-merge.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { text } from '../crdt/types/text.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { PolicyDeclaration } from './resolve/escalation-policy.ts'
import type { Choice } from './record/choice.ts'
import { defaultRules, type RuleDeclaration } from './rule-set.ts'
import { History, begin, remove, set, type Site, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { describeHistory } from '../../test/support/conflicts/conflicts.test-model.ts'
import { hiddenWrites, undisputedChanges } from '../../test/support/conflicts/later-writes.test-model.ts'
import { isFullSize, seeds } from '../../test/support/random-runs.ts'

const field: RuleDeclaration = { rule: 'field' }

/** Two sites write concurrently, and the case replicates to all three. */
function conflictOf(rule: RuleDeclaration, first: Work, second: Work, before?: Work): ReturnType<typeof begin> {
  const [history, left, right, third] = begin({ rule, ...(before && { before }) })
  first(left)
  second(right)
  history.heal()
  return [history, left, right, third]
}

const ibans = (): ReturnType<typeof begin> =>
  conflictOf(field, set('k', { iban: 'old-1' }), set('k', { iban: 'old-2' }))

function pick(site: Site, side: number): void {
  const [{ id, branches }] = site.open() as [Conflict]
  site.resolve(id, { kind: 'pick', branch: (branches[side] as Conflict['branches'][number]).dot })
}

function decide(site: Site, choice: Choice): void {
  site.resolve((site.open()[0] as Conflict).id, choice)
}

function expectEverywhere(history: History, value: unknown): void {
  expect(history.sites.map((site) => site.read('k', record))).toEqual(history.sites.map(() => value))
}

const laterWrites: readonly (readonly [string, Work, object])[] = [
  ['correction', set('k', { iban: 'right' }), { iban: 'right' }],
  ['deletion', remove('k'), {}],
  ['removal of the field', (site) => void site.write('k', record, 'unset', { paths: ['iban'] }), {}],
]

describe.each(laterWrites)('a later %s', (_, write, expected) => {
  test('[M16] closes the case, and invalidates the earlier revision', () => {
    const [history, left, right] = ibans()
    const [{ id, revision, branches }] = right.open() as [Conflict]
    write(left)
    history.exchange()
    const stale = { choice: { kind: 'pick', branch: branches[0]?.dot }, revision, agent: 'pat', reason: '' } as const
    expect(() => right.conflicts.cases(right.space).resolve(id, stale as never, history.nowMs)).toThrow(
      /is now at revision/,
    )
    history.heal()
    expect(right.all()).toMatchObject([{ stage: 'dismissed', decisions: [{ agent: 'policy:evidence' }] }])
    expectEverywhere(history, expected)
  })

  test('[M16] is unaffected by a pick on the current revision', () => {
    const [history, left] = ibans()
    write(left)
    pick(left, 0)
    history.heal()
    expectEverywhere(history, expected)
  })

  test.each([
    ['a pick', (site: Site) => pick(site, 0)],
    ['a written value', (site: Site) => decide(site, { kind: 'write', value: 'decided' })],
  ])('[M16] wins over %s that is concurrent and newer, immediately on each site', (_, decision) => {
    const [history, left, right, third] = ibans()
    write(left)
    decision(right)
    third.pullAll(right)
    third.pullAll(left)
    left.pullAll(right)
    for (const site of [left, third]) expect(site.read('k', record)).toEqual(expected)
    history.heal()
    expectEverywhere(history, expected)
  })
})

test('[M16] a later write wins over a concurrent decision in a snapshot merge', () => {
  const [history, left, right] = ibans()
  set('k', { iban: 'right' })(left)
  decide(right, { kind: 'write', value: 'decided' })
  left.merge(right)
  expect(left.read('k', record)).toEqual({ iban: 'right' })
  history.heal()
  expectEverywhere(history, { iban: 'right' })
})

test('[M16] picking a live value removes the losers and writes nothing', () => {
  const [history, left] = ibans()
  pick(left, 0)
  const writes = history.written.at(-1)?.delta.writes.filter(({ key }) => key === 'k')
  expect(writes).toMatchObject([{ value: undefined }])
  history.heal()
  expectEverywhere(history, { iban: 'old-1' })
})

test('[M16] picking a value that has expired does not bring it back', () => {
  const expiring: Work = (site) =>
    void site.change('ada', (change) => {
      change.run(site.space.entry('k'), record, record.operations['set'] as never, { fields: { iban: 'brief' } }, 500)
    })
  const [history, left] = conflictOf(field, expiring, set('k', { iban: 'lasting' }))
  history.nowMs += 600
  const [[path, [sibling]]] = [...left.space.entry('k').cells(record.id).all()] as [[string, Siblings]]
  left.change('ada', (change) => change.expire(left.space.entry('k'), cellKey(record.id, path), sibling as Sibling))
  pick(left, 0)
  history.heal()
  expectEverywhere(history, {})
})

test('[M16] a policy does not pick a value that its own side has deleted', () => {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  left.declare([field], 1, { policies: [{ name: 'newest', resolution: 'keep-last' }] })
  history.heal()
  set('k', { iban: 'old-1' })(left)
  set('k', { iban: 'old-2' })(right)
  remove('k')(right)
  history.pass(10)
  expect(left.open()).toEqual([])
  expectEverywhere(history, { iban: 'old-1' })
})

test('[M16] a case about an effect stays open after its receipts were deleted, and a pick restores nothing', () => {
  const rule = { rule: 'effect', receipt: 'receipt', safe: 'keep-both' } as const
  const [history, left] = conflictOf(rule, set('k', { receipt: 're_1' }), set('k', { receipt: 're_2' }))
  remove('k')(left)
  history.pass(10)
  expect(left.open()).toHaveLength(1)
  pick(left, 0)
  history.heal()
  expectEverywhere(history, {})
})

test('[M16] an automatic closure yields to a concurrent decision', () => {
  const [history, left, right, third] = ibans()
  set('k', { iban: 'right' })(left)
  for (let seconds = 0; seconds < 10; seconds++, history.nowMs += 1_000) left.due()
  expect(left.open()).toEqual([])
  const [{ id }] = right.open() as [Conflict]
  right.resolve(id, { kind: 'keep-both' })
  history.heal()
  expect(third.all()).toMatchObject([{ stage: 'resolved', contradictory: false }])
})

test.each(['deltas', 'a snapshot'])('[M16] opposite picks merged through %s lose neither value', (way) => {
  const [first, second] = ['a'.repeat(9_000), 'b'.repeat(9_001)]
  const [history, left, right] = conflictOf(field, set('k', { text: first }), set('k', { text: second }))
  pick(left, 0)
  pick(right, 1)
  if (way === 'deltas') {
    const before = new Map(left.space.vector)
    left.pullAll(right)
    for (const [origin, seq] of before) right.pullFrom(left, origin, seq - (right.space.vector.get(origin) ?? 0))
    expect(right.read('k', record)).toEqual({ text: second })
  } else left.merge(right)
  expect(left.read('k', record)).toEqual({ text: first })
  history.heal()
  expect(left.open()).toMatchObject([{ contradictory: true }])
  pick(left, 0)
  history.heal()
  expect(left.open()).toEqual([])
  expectEverywhere(history, { text: first })
})

describe('[M17] a pick changes only the cells in dispute', () => {
  const rules: readonly RuleDeclaration[] = [
    field,
    { rule: 'field', fields: ['status'] },
    { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] },
    { rule: 'transition', field: 'status', steps: { open: ['done', 'cancelled'] } },
    { rule: 'effect', receipt: 'status' },
  ]
  const before = set('k', { owner: 'ada', tag: 'x' })
  const done = set('k', { status: 'done', amount: 10 })
  const cancelled: Work = (site) =>
    void site.transact('cyd', [
      ['k', record, 'set', { fields: { status: 'cancelled', amount: 99, cause: 'no stock', owner: 'cyd' } }],
      ['k', record, 'unset', { paths: ['tag'] }],
    ])

  test.each(rules)('under %j', (rule) => {
    const states = [
      { status: 'done', amount: 10, cause: 'no stock', owner: 'cyd' },
      { status: 'cancelled', amount: 99, cause: 'no stock', owner: 'cyd' },
    ]
    for (const [side, state] of states.entries()) {
      const [history, left] = conflictOf(rule, done, cancelled, before)
      expect(left.open()).toMatchObject([{ canPick: true, canWriteValue: false }])
      pick(left, side)
      history.heal()
      expectEverywhere(history, state)
      expect(left.open()).toEqual([])
    }
  })

  test('and keeps the earlier writes of its side, and unrelated changes', () => {
    const steps: Work = (site) => {
      set('k', { status: 'doing', owner: 'ada' })(site)
      set('k', { status: 'done' })(site)
    }
    const other: Work = (site) => {
      set('k', { note: 'unrelated' })(site)
      set('k', { status: 'cancelled' })(site)
    }
    const [history, left] = conflictOf(field, steps, other)
    pick(left, 1)
    history.heal()
    expectEverywhere(history, { status: 'done', owner: 'ada', note: 'unrelated' })
  })

  /** Takes a card, reports progress and finishes it. */
  const work =
    (name: string): Work =>
    (site) => {
      set('k', { owner: name, status: 'doing', [`${name} began`]: true, updatedAt: `${name} 1` })(site)
      set('k', { progress: 50, updatedAt: `${name} 2` })(site)
      set('k', { status: 'done', result: name, updatedAt: `${name} 3` })(site)
    }
  const finishedBy = (name: string): object => ({
    'ada began': true,
    'bob began': true,
    progress: 50,
    status: 'done',
    owner: name,
    result: name,
    updatedAt: `${name} 3`,
  })

  test.each([0, 1, 2, 3, 4, 5])('and keeps the latest values of the writer of branch %i', (branch) => {
    const [history, left] = conflictOf(field, work('ada'), work('bob'))
    pick(left, branch)
    history.heal()
    expectEverywhere(history, finishedBy(branch < 3 ? 'ada' : 'bob'))
  })

  test.each(['deltas', 'a snapshot'])('and opposite picks merged through %s empty no cell', (way) => {
    const [history, left, right] = conflictOf(field, work('ada'), work('bob'))
    pick(left, 1)
    pick(right, 4)
    if (way === 'deltas') left.pullAll(right)
    else left.merge(right)
    expect(left.read('k', record)).toEqual(finishedBy('ada'))
    history.heal()
    pick(right, 4)
    history.heal()
    expectEverywhere(history, finishedBy('bob'))
  })

  test('which include a value and the fields of an object in its place', () => {
    const states = [{ c: 5 }, { c: { d: 1, e: 2 } }]
    for (const [side, state] of states.entries()) {
      const [history, left] = conflictOf(field, set('k', { c: 5 }), set('k', { c: { d: 1, e: 2 } }))
      pick(left, side)
      history.heal()
      expectEverywhere(history, state)
    }
  })

  test('but not other fields of an object that replaced a value on both sides', () => {
    const [history, left] = conflictOf(
      field,
      set('k', { c: { d: 1 } }),
      set('k', { c: { d: 2, e: 2 } }),
      set('k', { c: 0 }),
    )
    pick(left, 0)
    history.heal()
    expectEverywhere(history, { c: { d: 1, e: 2 } })
  })

  test('and a result that violates an invariant becomes a conflict', () => {
    const [history, left, right, third] = begin({ rule: field })
    const schema = { not: { properties: { status: { enum: ['done'] } }, required: ['status', 'refund'] } }
    third.declare([field, { rule: 'schema', schema }], 2)
    history.heal()
    set('k', { status: 'done' })(left)
    set('k', { status: 'cancelled', refund: 99 })(right)
    history.pass(10)
    pick(left, 0)
    history.pass(10)
    expectEverywhere(history, { status: 'done', refund: 99 })
    expect(right.open()).toMatchObject([{ rule: 'schema' }])
  })

  test('even if the case is too full to record the live values', () => {
    const many =
      (name: string): Work =>
      (site) => {
        for (let at = 1; at <= 100; at++) set('k', { by: `${name} ${at}` })(site)
      }
    const [history, left] = conflictOf(field, many('left'), many('right'))
    const [{ id, isTruncated, branches }] = left.open() as [Conflict]
    const last = branches.find(({ changes }) => changes[0]?.value === 'left 100')
    expect(isTruncated).toBe(true)
    left.resolve(id, { kind: 'pick', branch: last?.dot as never })
    history.heal()
    expectEverywhere(history, { by: 'left 100' })
  })
})

describe('under the default rules', () => {
  function fleet(before?: Work): readonly [History, Site, Site, Site] {
    const history = new History(3)
    const [left, right, third] = history.sites as [Site, Site, Site]
    third.declare(defaultRules, 1)
    before?.(third)
    history.heal()
    return [history, left, right, third]
  }

  function pickWhere(site: Site, rule: string, matches: (act: Conflict['branches'][0]['changes'][0]) => boolean): void {
    const { id, branches } = site.open().find((open) => open.rule === rule) as Conflict
    site.resolve(id, { kind: 'pick', branch: branches.find(({ changes }) => changes.some(matches))?.dot as never })
  }

  test('[M16] an old empty object that was pruned from the log does not count as a later write', () => {
    const [history, left, right, third] = fleet(set('k', { c: {} }))
    for (let count = 0; count < 600; count++) third.write('filler', counter, 'incr', { by: 1 })
    history.exchange()
    set('k', { c: { d: 1 } })(left)
    set('k', { c: { d: 2 } })(right)
    history.heal()
    decide(left, { kind: 'write', value: 'decided' })
    history.pass(5)
    do third.commit()
    while (third.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 }).more)
    third.commit()
    set('k', { x: 1 })(left)
    set('k', { y: 1 })(right)
    history.pass(10)
    expectEverywhere(history, { c: { d: 'decided' }, x: 1, y: 1 })
  })

  test('[M16] opposite picks in two cases of one entry do not empty it', () => {
    const [history, left, right, third] = fleet(set('k', { a: 0 }))
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    remove('k')(third)
    history.heal()
    pickWhere(left, 'field', ({ value }) => value === 1)
    pickWhere(right, 'delete', ({ value }) => value === 2)
    history.pass(10)
    expectEverywhere(history, { a: 2 })
    expect(left.open()).toMatchObject([{ rule: 'field' }])
  })

  test('[M16] picking the deletion of a text keeps a later edit', () => {
    const [history, left, right, third] = fleet()
    third.write('k', text, 'insert', { at: 0, text: 'b' })
    left.pullAll(third)
    remove('k')(left)
    right.write('k', text, 'insert', { at: 0, text: 'new ' })
    history.heal()
    third.write('k', text, 'insert', { at: 4, text: 'later' })
    history.heal()
    pickWhere(left, 'delete', ({ act }) => act === 'delete')
    history.pass(5)
    expect(right.read('k', text)).toContain('later')
  })

  test('[M17] a removal against an update is decided in its own conflict', () => {
    const [history, left, right] = fleet(set('k', { status: 'open', card: 'old' }))
    left.write('k', record, 'unset', { paths: ['card'] })
    set('k', { status: 'done' })(left)
    set('k', { status: 'held', card: 'new' })(right)
    history.heal()
    pickWhere(left, 'field', ({ value }) => value === 'done')
    history.pass(10)
    expectEverywhere(history, { status: 'done', card: 'new' })
    pickWhere(left, 'delete', ({ act }) => act === 'drop')
    history.pass(10)
    expectEverywhere(history, { status: 'done' })
  })

  test.each([
    ['delete', {}],
    ['put', { a: 1, b: 2, untouched: 0 }],
  ])('[M17] a deletion disputes the whole entry: picking the %s', (picked, expected) => {
    const [history, left, right] = fleet(set('k', { a: 0, untouched: 0 }))
    set('k', { a: 1 })(left)
    set('k', { b: 2 })(left)
    remove('k')(right)
    history.heal()
    pickWhere(left, 'delete', ({ act }) => act === picked)
    history.pass(10)
    expectEverywhere(history, expected)
  })

  test('[M17] a pick also chooses the earlier changes of its side', () => {
    const [history, left, right] = fleet()
    for (const [site, name] of [
      [left, 'left'],
      [right, 'right'],
    ] as const) {
      set('k', { a: `${name} a` })(site)
      set('k', { b: `${name} b` })(site)
    }
    history.heal()
    pickWhere(left, 'field', ({ value }) => value === 'left b')
    history.pass(10)
    expectEverywhere(history, { a: 'left a', b: 'left b' })
  })

  test('a case stays open while fields that it could not record are in conflict', () => {
    const fields = (value: number, count: number): Record<string, number> =>
      Object.fromEntries(Array.from({ length: count }, (_, at) => [`f${String(at).padStart(3, '0')}`, value]))
    const [history, left, right] = fleet()
    set('k', fields(1, 200))(left)
    set('k', fields(2, 200))(right)
    history.heal()
    set('k', fields(3, 150))(left)
    history.pass(10)
    expect(left.open()).toHaveLength(1)
  })
})

function write(site: Site, random: Prng): void {
  const value = (): number => random.below(1_000)
  const works: readonly Work[] = [
    set('k', { a: value() }),
    set('k', { a: value(), b: value() }),
    set('k', { b: value(), c: { d: value() } }),
    set('k', { c: value() }),
    remove('k'),
    () => void site.write('k', record, 'unset', { paths: [random.pick(['a', 'b', 'c'])] }),
    () => void site.write('r', register, 'set', { value: value() }),
  ]
  random.pick(works)(site)
}

function decideAtRandom(site: Site, random: Prng): void {
  const open = site.open()
  if (open.length === 0) return
  const { id, branches, canPick, canWriteValue } = random.pick(open)
  try {
    if (canWriteValue && random.chance(0.4)) site.resolve(id, { kind: 'write', value: 'decided' })
    else if (canPick) site.resolve(id, { kind: 'pick', branch: random.pick(branches).dot })
  } catch (error) {
    expect(error).toMatchObject({ message: expect.stringMatching(/is closed|had seen all branches/) as string })
  }
}

test('[M16] in random histories, no site ever shows a decision in place of a later write', () => {
  const policies: readonly (readonly PolicyDeclaration[])[] = [
    [],
    [{ name: 'newest', resolution: 'keep-last' }],
    [{ name: 'oldest', resolution: 'keep-first', afterMs: 2_000 }],
  ]
  const repairs = new Set<string>()
  for (const seed of seeds(40, 300)) {
    const random = prng(seed)
    const history = new History(3)
    history.sites[0]?.declare(defaultRules, 1, { policies: random.pick(policies) })
    history.exchange()
    const check = (site: Site): void => {
      const hidden = hiddenWrites(site.space, history.written)
      if (hidden.length > 0)
        expect.fail(`seed ${seed}, site ${site.node[0]}: ${hidden.join('\n')}\n${describeHistory(history.written)}`)
    }
    for (let step = 0; step < 40; step++) {
      const site = random.pick(history.sites)
      const other = random.pick(history.sites)
      const action = random.pick(['write', 'write', 'write', 'decide', 'decide', 'take', 'take', 'exchange', 'wait'])
      if (action === 'write') write(site, random)
      else if (action === 'decide') decideAtRandom(site, random)
      else if (action === 'take') site.pullAll(other)
      else if (action === 'exchange') history.exchange()
      else {
        history.nowMs += random.pick([10, 3_000])
        site.due()
      }
      check(site)
    }
    history.pass(15)
    history.sites.forEach(check)
    expect(undisputedChanges(history.written), `seed ${seed}`).toEqual([])
    for (const { delta } of history.written) repairs.add(delta.reason ?? '')
  }
  if (!isFullSize) return
  // The histories reach both repairs.
  expect([...repairs]).toEqual(
    expect.arrayContaining(['a later write supersedes the decision', 'two decisions picked different sides']),
  )
})
