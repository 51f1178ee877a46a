/** The goals of `npm run bench -- conflicts`, and its scoring. */
import { expect, test } from 'vitest'
import { conflictReport, measureConflicts, missedGoals } from './run.ts'
import { conflictScenarios } from './scenarios.ts'
import { judgeScenario, type Judgement, type Observation } from './scoring.ts'
import { ruleKinds } from '../../../src/conflicts/rules/all-rules.ts'

test('invariants have full recall, precision is 95 %, nothing is reported twice, and all heals find the same', async () => {
  const results = await measureConflicts()
  expect(results).toHaveLength(5)
  expect(missedGoals(results), conflictReport(results)).toEqual([])
}, 600_000)

test('every rule has contradictions and harmless pairs, with distinct names', () => {
  // A question is no contradiction, and contradictions in meaning need a model.
  const exempt = new Set(['question', 'meaning'])
  const expected = new Set(['default', ...ruleKinds.map(({ name }) => name).filter((name) => !exempt.has(name))])
  for (const isContradiction of [true, false]) {
    const seeded = conflictScenarios.filter((scenario) => scenario.isContradiction === isContradiction)
    expect(new Set(seeded.map(({ rule }) => rule))).toEqual(expected)
  }
  expect(new Set(conflictScenarios.map(({ name }) => name)).size).toBe(conflictScenarios.length)
})

const contradiction = 'unique: two new users with one address'
const harmless = 'unique: different addresses'
const repaired = 'unique: the later duplicate was changed'
const a = { id: 'a', finding: 'unique' }
const b = { id: 'b', finding: 'unique' }
const violation = [{ agent: 'second', code: 'constraint_violation' }] as const

function judge(name: string, observed: Partial<Observation>, isPartitioned = false): Judgement {
  const scenario = conflictScenarios.find((candidate) => candidate.name === name)!
  return judgeScenario(scenario, { errors: [], conflicts: [[], []], ...observed }, isPartitioned)
}

test.each<[title: string, scenario: string, observed: Partial<Observation>, outcome: Judgement['outcome']]>([
  ['one conflict on all nodes', contradiction, { conflicts: [[a], [a]] }, 'raised'],
  ['a conflict that is missing on one node', contradiction, { conflicts: [[a], []] }, 'missed'],
  ['different ids on two nodes', contradiction, { conflicts: [[a], [b]] }, 'duplicate'],
  ['a rejection', contradiction, { errors: violation }, 'rejected'],
  ['a rejection and a conflict', contradiction, { errors: violation, conflicts: [[a], [a]] }, 'duplicate'],
  ['an unrelated error', contradiction, { errors: [{ agent: 'second', code: 'invalid_argument' }] }, 'missed'],
  ['the first write rejected', contradiction, { errors: [{ ...violation[0], agent: 'first' }] }, 'missed'],
  ['a rejected receipt', 'effect: two receipts in two entries', { errors: violation }, 'missed'],
  ['a conflict about a harmless pair', harmless, { conflicts: [[a], []] }, 'false alarm'],
  [
    'a harmless write on an outdated version',
    'field: different fields',
    { errors: [{ agent: 'second', code: 'version_mismatch' }] },
    'retry',
  ],
  ['a valid write rejected', harmless, { errors: violation }, 'false alarm'],
  ['an invalid step of a harmless pair rejected', repaired, { errors: violation }, 'silent'],
])('the judge: %s', (_, scenario, observed, outcome) => {
  expect(judge(scenario, observed).outcome).toBe(outcome)
})

test('scoring: no write may be rejected during a partition', () => {
  expect(judge(repaired, { errors: violation }, true).outcome).toBe('false alarm')
})

test('each goal can be missed', () => {
  const found = judge(contradiction, { errors: violation })
  const goalsMissedBy = (...judgements: Judgement[]): readonly string[] =>
    missedGoals([{ mergePath: 'way', isPartitioned: false, judgements }])
  const falseAlarm = judge(harmless, { errors: violation })
  const foundTimes = (count: number): Judgement[] => Array.from({ length: count }, () => found)
  expect(goalsMissedBy(...foundTimes(19), falseAlarm)).toEqual([])
  expect(goalsMissedBy(...foundTimes(18), falseAlarm)).toEqual([expect.stringContaining('precision')])
  expect(goalsMissedBy(found, judge(contradiction, {}))).toEqual([expect.stringContaining('recall')])
  const duplicate = judge('field: two fields in one change', { conflicts: [[a, b]] })
  expect(goalsMissedBy(found, duplicate)).toEqual([expect.stringContaining('at most once')])
})

test('a finding that depends on how the partition healed misses the goal, unless it is about edits', () => {
  const goalsMissedBy = (name: string): readonly string[] =>
    missedGoals(
      [[a], []].map((open, at) => ({
        mergePath: `way ${at}`,
        isPartitioned: true,
        judgements: [judge(name, { conflicts: [open] }, true)],
      })),
    )
  expect(goalsMissedBy('field: two values for one field')).toEqual([expect.stringContaining('must be the same')])
  expect(goalsMissedBy('text: two rewrites of one word')).toEqual([])
})
