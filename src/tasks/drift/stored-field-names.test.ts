/** Pins the stored form of drift records and repair tasks, which nodes and workers of version 0.3 read and write. */
import { expect, test } from 'vitest'
import type { Difference, RecordedState } from './drift-types.ts'
import {
  decodeDetected,
  decodeDifference,
  decodeObservationSummary,
  decodeRecordedState,
  decodeSweep,
  detectedCell,
  encodeObservationSummary,
  encodeRecordedState,
  encodeResource,
  encodeSweep,
} from './resource-state-codec.ts'
import { decodeRepair, encodeRepair } from './repair-policy.ts'

const unmapped = {
  class: 'different',
  triage: 'drift',
  confidence: 1,
  since: 5,
  to: { reason: 'team' },
  from: { why: 'free' },
  notBefore: 9,
} as const

const difference: Required<Difference> = {
  ...unmapped,
  adapter: 'shop',
  reason: 'it differs',
  plannedAction: 'update',
  externalId: 'a',
  isOutOfBand: true,
  skipReason: 'paused',
  options: ['follow-want'],
  escalation: 'access:choice/1',
  decision: 'leave',
}

const storedDifference = {
  ...unmapped,
  system: 'shop',
  why: 'it differs',
  would: 'update',
  thing: 'a',
  isOutside: true,
  leftAlone: 'paused',
  answers: ['follow-want'],
  question: 'access:choice/1',
  answer: 'leave',
}

test('recorded state keeps its stored names', () => {
  const resource = { id: 'a', fields: { of: 1, desiredId: 2 }, link: 'https://shop.example/a' }
  const recorded: RecordedState = {
    externalIds: { shop: 'a' },
    baseline: { plan: 'free' },
    drift: [difference],
    observed: { shop: [{ ...resource, desiredId: 't-12' }] },
  }
  const stored = {
    links: { shop: 'a' },
    agreed: [{ plan: 'free' }],
    drift: [[storedDifference]],
    looks: [{ shop: [{ ...resource, of: 't-12' }] }],
  }
  expect(encodeRecordedState(recorded)).toStrictEqual(stored)
  expect(decodeRecordedState(stored)).toStrictEqual(recorded)
  expect(encodeRecordedState({ externalIds: { shop: 'a' } })).toStrictEqual({ links: { shop: 'a' } })
})

test('sweeps and the results of observation tasks keep their stored names', () => {
  const summary = { resourceCount: 3, failed: { shop: 'down' }, drift: { missing: 1 }, oldest: 2 }
  const storedSummary = { looked: 3, failed: { shop: 'down' }, drift: { missing: 1 }, oldest: 2 }
  expect(encodeObservationSummary(summary)).toStrictEqual(storedSummary)
  expect(decodeObservationSummary(storedSummary)).toStrictEqual(summary)

  const sweep = { ...summary, at: 5, target: 0.9, isSystem: true }
  const stored = { sweep: [{ ...storedSummary, at: 5, target: 0.9, isOfSystem: true }] }
  expect(encodeSweep(sweep)).toStrictEqual(stored)
  expect(decodeSweep(stored)).toStrictEqual(sweep)
})

test('detected differences keep their stored names', () => {
  const differences = [{ id: 't-12', ...difference }]
  const stored = [{ at: 5, drift: { different: 1 }, outside: 1, things: [{ id: 't-12', ...storedDifference }] }]
  expect(detectedCell(5, differences)).toStrictEqual(stored)
  expect(decodeDetected({ detected: stored })).toStrictEqual({
    at: 5,
    drift: { different: 1 },
    outOfBand: 1,
    differences,
  })
})

test('a repair task, and the resource in its result, keep their stored names', () => {
  const repair = { id: 't-12', difference, number: 2, repeats: 1 }
  const stored = {
    input: { id: 't-12', class: difference.class, adapter: difference.adapter, number: 2 },
    context: { difference: storedDifference, repeats: 1 },
  }
  expect(encodeRepair(repair)).toStrictEqual(stored)
  expect(decodeRepair(stored)).toStrictEqual(repair)

  const activity = { lastHeartbeatMs: 2, lastProgressMs: 3, isBusy: false }
  expect(encodeResource({ id: 'a', desiredId: 't-12', fields: {}, createdMs: 1, activity })).toStrictEqual({
    id: 'a',
    of: 't-12',
    fields: {},
    bornMs: 1,
    activity: { seenMs: 2, movedMs: 3, isBusy: false },
  })
})

test('a stored field with a name from the code is ignored, as it is by version 0.3', () => {
  const { answer: _, ...undecided } = storedDifference
  expect(decodeDifference({ ...undecided, decision: 'repair' })).not.toHaveProperty('decision')
})
