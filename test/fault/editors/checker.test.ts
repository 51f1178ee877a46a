import { expect, test } from 'vitest'
import { explain, judge, type Event } from './checker.ts'

const history: Event[] = [
  ...[1, 2, 3, 4, 5, 10].map((n) => ({ actor: 'ada', action: 'types', saw: `w${n}`, inserted: `ada${n}` })),
  { actor: 'ada', action: 'has saved', acknowledged: ['ada1', 'ada2', 'ada3', 'ada4', 'ada10'] },
  { actor: 'bot', action: 'removes', saw: 'w1', deleted: ['w1'] },
  { actor: 'bot', action: 'removes', saw: 'w2 ada2', deleted: ['w2', 'ada2'] },
].map((event, atMs) => ({ ...event, atMs }))

test('a saved insertion is lost unless it is kept, knowingly deleted, or shown in a conflict', () => {
  expect(Object.fromEntries(judge(history, { text: 'ada10', passages: ['ada3 ada4', 'ada3'] }))).toEqual({
    LOST: ['ada1'],
    deleted: ['ada2'],
    'in conflict': ['ada3'],
    'at some nodes': ['ada4'],
    'never saved': ['ada5'],
    kept: ['ada10'],
  })
})

test('the history of a lost insertion includes the edit that removed its block', () => {
  expect(explain(history, 'ada1').map((line) => line.trim())).toEqual([
    '0 ms  ada types: "w1"',
    '6 ms  ada has saved',
    '7 ms  bot removes: "w1"',
  ])
})
