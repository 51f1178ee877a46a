import { expect, test } from 'vitest'
import { prng } from '../../base/prng.ts'
import { compare } from '../../../packages/world/compare.ts'
import type { Difference, RecordedState } from './difference.ts'
import { parseDetected, encodeRecordedState, knownIn, summarizeDrift, sweepIn } from './known.ts'
import { earlierRepair, shouldEscalate, mayRepairAgain, repairSkipReason, countRepeatedRepairs } from './repair.ts'
import { resourceStatus } from '../../../packages/world/conditions.ts'

const difference: Difference = {
  class: 'different',
  system: 'shop',
  triage: 'drift',
  would: 'update',
  to: { plan: 'team' },
  from: { plan: 'free' },
  thing: 'a',
  confidence: 1,
  why: 'plan is free in shop, and team in the record',
  since: 5,
  leftAlone: 'repairs of the class different are not allowed',
}

test('the record of a thing is read back as it was written', () => {
  const known: RecordedState = {
    links: { shop: 'a' },
    agreed: { plan: 'free' },
    drift: [difference],
    looks: { shop: [{ id: 'a', of: 't-12', fields: { plan: 'free' } }] },
  }
  expect(knownIn(encodeRecordedState(known))).toEqual(known)
  const sweep = { at: 5, looked: 3, failed: { shop: 'down' }, ...summarizeDrift(known.drift) }
  expect([sweepIn({ sweep: [sweep] }), parseDetected({ detected: [sweep] })]).toEqual([
    sweep,
    { at: 5, drift: { different: 1 }, outside: 0 },
  ])
})

test('[DR11] records with any content are read, and only what makes sense is kept', () => {
  const random = prng(7)
  const values = [
    null,
    true,
    -1,
    0.5,
    NaN,
    '',
    '<b>',
    [],
    {},
    [[]],
    [null],
    [{}],
    new Uint8Array(2),
    { class: 'extra' },
  ]
  const any = (): unknown => random.pick(values)
  for (let run = 0; run < 1_000; run++) {
    const one = Object.fromEntries(
      Object.entries(difference).map(([name, value]) => [name, random.chance(0.2) ? any() : value]),
    )
    const looks = { shop: [{ id: any(), of: any(), fields: any() }], other: any() }
    const given = { links: { a: any() }, agreed: [any()], drift: [[one, any()]], looks: [looks], sweep: [any()] }
    const record = Object.fromEntries(
      Object.entries(given).map(([name, value]) => [name, random.chance(0.1) ? any() : value]),
    )
    const known = knownIn(record)
    // The result can be written and read again, so it has the right form.
    expect(knownIn(encodeRecordedState(known))).toEqual(known)
    for (const { why, system, since } of known.drift)
      expect([typeof why, typeof system, since]).toEqual(['string', 'string', 5])
    sweepIn(record)
    parseDetected(record)
  }
  for (const value of values) expect(knownIn(value)).toEqual({ links: {}, agreed: {}, drift: [], looks: {} })
})

test('[DR11] names that all objects have are names of fields and systems like any other', () => {
  const rules = { authority: () => 'want', graceMs: 0, showsAfterMs: () => 0, stuckMs: 0, leastAgeMs: 0 }
  const known = { links: { shop: 'a' }, agreed: {}, drift: [{ ...difference, system: 'toString' }], looks: {} }
  const found = [{ id: 'a', of: 't-12', fields: { constructor: 'Ferrari', valueOf: 1 } }]
  const { drift } = compare({ constructor: 'Lotus' }, { shop: { found, isComplete: true } }, known, rules, 9, 't-12')
  expect(drift).toMatchObject([{ system: 'shop', to: { constructor: 'Lotus' }, from: { constructor: 'Ferrari' } }])
})

test('[DR10] a difference is never hidden: what users and operators are told', () => {
  const none = { repairs: 0, questions: 0, isUnseen: false }
  const lag = { ...difference, triage: 'lag' } as const
  expect(resourceStatus([], none)).toEqual({ conditions: ['Ready'], state: 'ready' })
  expect(resourceStatus([lag], none)).toEqual({ conditions: ['Progressing'], state: 'pending' })
  expect(resourceStatus([], { ...none, isUnseen: true })).toEqual({ conditions: ['Progressing'], state: 'pending' })
  expect(resourceStatus([difference], none)).toEqual({ conditions: ['Degraded'], state: 'repair_needed' })
  expect(resourceStatus([difference], { ...none, repairs: 1 })).toEqual({
    conditions: ['Progressing', 'Degraded', 'Reconciling'],
    state: 'verifying',
  })
  expect(resourceStatus([difference], { ...none, repairs: 1, questions: 1 }).state).toBe('blocked_on_manual_review')
  expect(resourceStatus([], { ...none, questions: 1 })).toEqual({ conditions: [], state: 'blocked_on_manual_review' })
})

test('[DR7] a repair follows another one when that has had time to show, and the third of a day asks', () => {
  const repair = (at: number, more: object = {}) =>
    ({ state: 'done', at, hasActed: true, difference, ...more }) as const
  expect(mayRepairAgain(difference, undefined, 0)).toBe(true)
  // A look that began in the same millisecond may have come before it.
  expect([99, 100, 101].map((shownMs) => mayRepairAgain(difference, repair(100), shownMs))).toEqual([
    false,
    false,
    true,
  ])
  expect(mayRepairAgain(difference, repair(1, { state: 'running' }), 100)).toBe(false)
  expect(
    [difference.since, 6].map((since) =>
      mayRepairAgain({ ...difference, since }, repair(1, { state: 'dropped' }), 100),
    ),
  ).toEqual([false, true])
  const done = (result: object): number =>
    earlierRepair({ state: 'done', attempts: [{ at: 7 }], input: null, result }).at
  expect([done({ did: 'create', at: 900 }), done({ did: 'nothing' })]).toEqual([900, 7]) // the provider may be slow
  const hour = 3_600_000
  const times = (...hours: readonly number[]): number =>
    countRepeatedRepairs(
      hours.map((at) => repair(at * hour)),
      100 * hour,
      difference.to,
    )
  expect([times(), times(99), times(99, 98), times(99, 98, 97), times(70), times(99, 70)]).toEqual([0, 1, 2, 2, 0, 1])
  expect(
    countRepeatedRepairs([repair(99 * hour, { hasActed: false }), repair(98 * hour)], 100 * hour, difference.to),
  ).toBe(1)
  // A new wish is no repetition.
  expect(countRepeatedRepairs([repair(99 * hour), repair(98 * hour)], 100 * hour, { size: 'another' })).toBe(0)
})

test.each([
  [[], [], 1, 'leave'],
  [['different'], [], 1, 'repair'],
  [['different'], [], 0.6, 'repair'],
  [['different'], [], 0.3, 'leave'],
  [[], ['different'], 1, 'ask'],
  [[], ['different'], 0.3, 'leave'],
  [['different'], ['different'], 1, 'repair'],
  [['different'], ['different'], 0.6, 'ask'],
] as const)(
  'T-05 to T-07, RP-30: with repair %j and ask %j, a difference with the confidence %d: %s',
  (repair, ask, confidence, way) => {
    const { leftAlone: _, ...one } = { ...difference, confidence }
    const policy = { repair, ask, can: () => true }
    const found = shouldEscalate(one, policy) ? 'ask' : repairSkipReason(one, policy) === undefined ? 'repair' : 'leave'
    expect(found).toBe(way)
    // Once it was answered, nobody is asked again.
    expect(shouldEscalate({ ...one, answer: 'leave' }, policy)).toBe(false)
    expect(repairSkipReason({ ...one, answer: 'leave' }, policy)).toBe('somebody has answered: leave')
    expect(repairSkipReason({ ...one, answer: 'repair' }, policy)).toBeUndefined()
  },
)
