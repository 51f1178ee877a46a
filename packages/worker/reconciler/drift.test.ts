import { expect, test } from 'vitest'
import { prng } from '../../../src/base/prng.ts'
import { compare } from './compare.ts'
import type { Difference } from '../../../src/tasks/drift/drift-types.ts'
import { decodeDetected, decodeSweep } from '../../../src/tasks/drift/resource-state-codec.ts'
import {
  earlierRepair,
  shouldEscalate,
  mayRepairAgain,
  repairSkipReason,
  countRepeatedRepairs,
} from './repair-policy.ts'
import { resourceStatus } from './conditions.ts'
import type { RecordedState } from './resource-types.ts'
import { encodeRecordedState, encodeSweep, decodeRecordedState, summarizeDrift } from './resource-records.ts'

const difference: Difference = {
  class: 'different',
  adapter: 'shop',
  triage: 'drift',
  plannedAction: 'update',
  to: { plan: 'team' },
  from: { plan: 'free' },
  externalId: 'a',
  confidence: 1,
  reason: 'plan is free in shop, and team in the record',
  since: 5,
  skipReason: 'the policy does not repair the class different',
}

test('recorded state survives encoding and decoding', () => {
  const recorded: RecordedState = {
    externalIds: { shop: 'a' },
    baseline: { plan: 'free' },
    drift: [difference],
    observed: { shop: [{ id: 'a', desiredId: 't-12', fields: { plan: 'free' } }] },
  }
  expect(decodeRecordedState(encodeRecordedState(recorded))).toEqual(recorded)
  const sweep = { at: 5, resourceCount: 3, failed: { shop: 'down' }, ...summarizeDrift(recorded.drift) }
  expect([decodeSweep(encodeSweep(sweep)), decodeDetected({ detected: [sweep] })]).toEqual([
    sweep,
    { at: 5, drift: { different: 1 }, outOfBand: 0 },
  ])
})

test('[DR11] decoding accepts arbitrary records and keeps only their valid parts', () => {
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
    const corrupt = Object.fromEntries(
      Object.entries(difference).map(([name, value]) => [name, random.chance(0.2) ? any() : value]),
    )
    const byAdapter = { shop: [{ id: any(), desiredId: any(), fields: any() }], other: any() }
    const given = {
      externalIds: { a: any() },
      baseline: [any()],
      drift: [[corrupt, any()]],
      observed: [byAdapter],
      sweep: [any()],
    }
    const record = Object.fromEntries(
      Object.entries(given).map(([name, value]) => [name, random.chance(0.1) ? any() : value]),
    )
    const recorded = decodeRecordedState(record)
    // The result survives another round trip, so it is well-formed.
    expect(decodeRecordedState(encodeRecordedState(recorded))).toEqual(recorded)
    for (const { reason, adapter, since } of recorded.drift)
      expect([typeof reason, typeof adapter, since]).toEqual(['string', 'string', 5])
    decodeSweep(record)
    decodeDetected(record)
  }
  for (const value of values)
    expect(decodeRecordedState(value)).toEqual({ externalIds: {}, baseline: {}, drift: [], observed: {} })
})

test('[DR11] properties of Object.prototype are ordinary field and adapter names', () => {
  const rules = { authority: () => 'want', graceMs: 0, visibleAfterMs: () => 0, stuckMs: 0, minAgeMs: 0 }
  const recorded = {
    externalIds: { shop: 'a' },
    baseline: {},
    drift: [{ ...difference, adapter: 'toString' }],
    observed: {},
  }
  const found = [{ id: 'a', desiredId: 't-12', fields: { constructor: 'Ferrari', valueOf: 1 } }]
  const { drift } = compare(
    { constructor: 'Lotus' },
    { shop: { resources: found, isComplete: true } },
    recorded,
    rules,
    9,
    't-12',
  )
  expect(drift).toMatchObject([{ adapter: 'shop', to: { constructor: 'Lotus' }, from: { constructor: 'Ferrari' } }])
})

test('[DR10] the conditions and the user state never hide a difference', () => {
  const none = { repairs: 0, escalations: 0, isUnobserved: false }
  const lag = { ...difference, triage: 'lag' } as const
  expect(resourceStatus([], none)).toEqual({ conditions: ['Ready'], state: 'ready' })
  expect(resourceStatus([lag], none)).toEqual({ conditions: ['Progressing'], state: 'pending' })
  expect(resourceStatus([], { ...none, isUnobserved: true })).toEqual({ conditions: ['Progressing'], state: 'pending' })
  expect(resourceStatus([difference], none)).toEqual({ conditions: ['Degraded'], state: 'repair_needed' })
  expect(resourceStatus([difference], { ...none, repairs: 1 })).toEqual({
    conditions: ['Progressing', 'Degraded', 'Reconciling'],
    state: 'verifying',
  })
  expect(resourceStatus([difference], { ...none, repairs: 1, escalations: 1 }).state).toBe('blocked_on_manual_review')
  expect(resourceStatus([], { ...none, escalations: 1 })).toEqual({ conditions: [], state: 'blocked_on_manual_review' })
})

test('[DR7] a repair is repeated only after the previous one is visible, and repeats within a day are counted', () => {
  const repair = (at: number, more: object = {}) =>
    ({ state: 'done', at, hasActed: true, difference, ...more }) as const
  expect(mayRepairAgain(difference, undefined, 0)).toBe(true)
  // An observation that began in the same millisecond may have preceded the repair.
  expect([99, 100, 101].map((shownMs) => mayRepairAgain(difference, repair(100), shownMs))).toEqual([
    false,
    false,
    true,
  ])
  expect(mayRepairAgain(difference, repair(1, { state: 'running' }), 100)).toBe(false)
  expect(
    [difference.since, 6].map((since) =>
      mayRepairAgain({ ...difference, since }, repair(1, { state: 'cancelled' }), 100),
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
      difference,
    )
  expect([times(), times(99), times(99, 98), times(99, 98, 97), times(70), times(99, 70)]).toEqual([0, 1, 2, 2, 0, 1])
  expect(
    countRepeatedRepairs([repair(99 * hour, { hasActed: false }), repair(98 * hour)], 100 * hour, difference),
  ).toBe(1)
  // A repair toward a new desired state is not a repeat.
  expect(
    countRepeatedRepairs([repair(99 * hour), repair(98 * hour)], 100 * hour, {
      ...difference,
      to: { size: 'another' },
    }),
  ).toBe(0)
})

test.each([
  [[], [], 1, 'leave'],
  [['different'], [], 1, 'repair'],
  [['different'], [], 0.3, 'leave'],
  [[], ['different'], 1, 'escalate'],
  [[], ['different'], 0.3, 'leave'],
  [['different'], ['different'], 1, 'repair'],
] as const)(
  'with repair %j and escalate %j, a difference with confidence %d: %s',
  (repair, escalate, confidence, way) => {
    const { skipReason: _, ...candidate } = { ...difference, confidence }
    const policy = { repair, escalate, can: () => true }
    const found = shouldEscalate(candidate, policy)
      ? 'escalate'
      : repairSkipReason(candidate, policy) === undefined
        ? 'repair'
        : 'leave'
    expect(found).toBe(way)
    // A decided difference is not escalated again.
    expect(shouldEscalate({ ...candidate, decision: 'leave' }, policy)).toBe(false)
    expect(repairSkipReason({ ...candidate, decision: 'leave' }, policy)).toBe('an operator decided: leave')
    expect(repairSkipReason({ ...candidate, decision: 'repair' }, policy)).toBeUndefined()
  },
)
