import { expect, test } from 'vitest'
import { compare } from '../../../packages/world/compare.ts'
import { emptyRecordedState, type Activity, type Difference } from './difference.ts'

const rules = { authority: () => 'want', graceMs: 60_000, showsAfterMs: () => 60_000, stuckMs: 600_000, leastAgeMs: 0 }
const nowMs = 10_000_000

function look(activity: Activity | undefined, atMs: number, drift: readonly Difference[] = []): readonly Difference[] {
  const found = [{ id: 'p', of: 't-12', fields: {}, ...(activity && { activity }) }]
  const known = { ...emptyRecordedState, links: { host: 'p' }, drift }
  return compare({}, { host: { found, isComplete: true } }, known, rules, atMs).drift
}

test.each([
  ['a thing of which nothing is expected', undefined],
  ['a sign of life', { seenMs: nowMs - 1_000, movedMs: 1 }],
  ['progress without a sign of life', { seenMs: 0, movedMs: nowMs - 1_000 }],
])('[DR9] %s is no reason to restart', (_name, activity) => {
  expect(look(activity, nowMs)).toEqual([])
})

test('[DR9] silence is counted from the first look that found it, if nobody knows since when it lasts', () => {
  const first = look({ seenMs: 0 }, nowMs)
  expect(first).toMatchObject([{ class: 'stuck', would: 'restart', triage: 'lag' }])
  expect(look({ seenMs: 0 }, nowMs + 599_000, first)).toMatchObject([{ triage: 'lag' }])
  expect(look({ seenMs: 0 }, nowMs + 600_000, first)).toMatchObject([{ triage: 'drift', since: nowMs }])
  for (const activity of [{ seenMs: 1 }, { movedMs: 1 }]) {
    expect(look(activity, nowMs + 60_000, first)).toMatchObject([{ triage: 'drift' }])
  }
})

test('[DR9] an agent in the middle of something is reported, and not restarted', () => {
  const [stuck] = look({ seenMs: 1, isBusy: true }, nowMs)
  expect(stuck).toMatchObject({ class: 'stuck', thing: 'p' })
  expect(stuck?.would).toBeUndefined()
})

test('[DR14] P-11: what a single look has found removes nothing, and a second one has to agree', () => {
  const gone = { found: [{ id: 'p', of: 't-12', fields: {}, bornMs: 1 }], isComplete: true }
  const at = (atMs: number, drift: readonly Difference[] = []): readonly Difference[] =>
    compare(undefined, { host: gone }, { ...emptyRecordedState, drift }, { ...rules, graceMs: 0 }, atMs).drift
  const first = at(nowMs)
  expect(first).toMatchObject([{ class: 'extra', would: 'remove', triage: 'lag' }])
  expect(at(nowMs + 1, first)).toMatchObject([{ class: 'extra', triage: 'drift' }])
})
