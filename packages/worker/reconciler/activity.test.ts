import { expect, test } from 'vitest'
import { compare } from './compare.ts'
import type { Difference } from '../../../src/tasks/drift/drift-types.ts'
import { emptyRecordedState, type Activity } from './resource-types.ts'

const rules = { authority: () => 'want', graceMs: 60_000, visibleAfterMs: () => 60_000, stuckMs: 600_000, minAgeMs: 0 }
const nowMs = 10_000_000

function observe(
  activity: Activity | undefined,
  atMs: number,
  drift: readonly Difference[] = [],
): readonly Difference[] {
  const resources = [{ id: 'p', desiredId: 't-12', fields: {}, ...(activity && { activity }) }]
  const recorded = { ...emptyRecordedState, externalIds: { host: 'p' }, drift }
  return compare({}, { host: { resources, isComplete: true } }, recorded, rules, atMs).drift
}

test.each([
  ['a resource without activity', undefined],
  ['a recent heartbeat', { lastHeartbeatMs: nowMs - 1_000, lastProgressMs: 1 }],
  ['progress without a heartbeat', { lastHeartbeatMs: 0, lastProgressMs: nowMs - 1_000 }],
])('[DR9] %s causes no restart', (_name, activity) => {
  expect(observe(activity, nowMs)).toEqual([])
})

test('[DR9] without a known last heartbeat, inactivity is counted from the first observation', () => {
  const first = observe({ lastHeartbeatMs: 0 }, nowMs)
  expect(first).toMatchObject([{ class: 'stuck', plannedAction: 'restart', triage: 'lag' }])
  expect(observe({ lastHeartbeatMs: 0 }, nowMs + 599_000, first)).toMatchObject([{ triage: 'lag' }])
  expect(observe({ lastHeartbeatMs: 0 }, nowMs + 600_000, first)).toMatchObject([{ triage: 'drift', since: nowMs }])
  for (const activity of [{ lastHeartbeatMs: 1 }, { lastProgressMs: 1 }]) {
    expect(observe(activity, nowMs + 60_000, first)).toMatchObject([{ triage: 'drift' }])
  }
})

test('[DR9] a busy agent is reported but not restarted', () => {
  const [stuck] = observe({ lastHeartbeatMs: 1, isBusy: true }, nowMs)
  expect(stuck).toMatchObject({ class: 'stuck', externalId: 'p' })
  expect(stuck?.plannedAction).toBeUndefined()
})

test('[DR14] a removal requires a second, confirming observation', () => {
  const gone = { resources: [{ id: 'p', desiredId: 't-12', fields: {}, createdMs: 1 }], isComplete: true }
  const at = (atMs: number, drift: readonly Difference[] = []): readonly Difference[] =>
    compare(undefined, { host: gone }, { ...emptyRecordedState, drift }, { ...rules, graceMs: 0 }, atMs).drift
  const first = at(nowMs)
  expect(first).toMatchObject([{ class: 'extra', plannedAction: 'remove', triage: 'lag' }])
  expect(at(nowMs + 1, first)).toMatchObject([{ class: 'extra', triage: 'drift' }])
})
