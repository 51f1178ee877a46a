/** For how long a decision accepts a violation. */
import { expect, test } from 'vitest'
import { begin, set, syncMethods, type History, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { counter } from '../../crdt/types/counter.ts'
import type { RuleDeclaration } from '../rule-set.ts'

const where = { status: { ne: 'waitlisted' } }
const rules: readonly RuleDeclaration[] = [
  { rule: 'bound', by: ['room'], count: true, max: 1, where },
  { rule: 'overlap', start: 'from', end: 'to', where },
  { rule: 'unique', field: 'room', where },
]

function doubleBooked(rule: RuleDeclaration): [History, Site, Site, Site] {
  const [history, left, right, third] = begin({ rule })
  for (const site of [left, right]) set(`k${site.number}`, { room: 1, from: 1, to: 5 })(site)
  history.heal()
  return [history, left, right, third]
}

const accept = (site: Site): unknown => site.resolve(site.only().id, { kind: 'keep-both' })
const leave = (site: Site): void => ['k0', 'k1'].forEach((key) => set(key, { status: 'waitlisted' })(site))
const comeBack = (site: Site): void => set(`k${site.number}`, { status: 'booked' })(site)

test.each(rules)(
  '[M144] the acceptance of a violation of $rule ends with it, although the next cites the same values',
  (rule) => {
    for (const [, synchronize] of syncMethods) {
      for (const hasHeard of [true, false]) {
        const [history, left, right] = doubleBooked(rule)
        accept(left)
        if (hasHeard) history.heal()
        leave(right)
        synchronize(history)
        expect(left.open()).toEqual([])
        comeBack(left)
        comeBack(right)
        synchronize(history)
        expect(history.agreed()).toMatchObject([{ state: 'open', rule: rule.rule }])
        expect(accept(right)).toBe('closed')
      }
    }
  },
)

test('[M144] an accepted overdraft may be paid off in parts, and the next one is a conflict however small it is', () => {
  const add = (site: Site, by: number): void => void site.write('account', counter, 'incr', { by })
  const [history, left, right] = begin({ rule: { rule: 'bound', min: 0 }, before: (site) => add(site, 100) })
  add(left, -80)
  add(right, -70)
  history.heal()
  accept(left)
  add(left, 20)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  add(left, 40)
  history.heal()
  // The end of an acceptance is no decision, so it counts as no repeat and closes nothing.
  expect(history.agreed()).toMatchObject([
    { state: 'closed', repeats: 0, decisions: [{ choice: { kind: 'keep-both' } }] },
  ])
  add(left, -6)
  add(right, -6)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', hold: true, repeats: 1 }])
})

test.each(rules)(
  '[M144] the acceptance of a violation of $rule outlasts restarts, snapshots and a new index',
  (rule) => {
    const [history, left, , third] = doubleBooked(rule)
    accept(left)
    third.merge(left)
    left.isBuilding = true
    left.declare([], 2)
    left.declare([rule], 3)
    left.restart()
    left.isBuilding = false
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  },
)

test('[M144] a violation that recurs requires a person again, even if a write ends it', () => {
  const [history, left, right] = doubleBooked({ ...(rules[1] as RuleDeclaration), needsPerson: true })
  accept(left)
  leave(left)
  history.heal()
  expect(left.open()).toEqual([])
  comeBack(left)
  comeBack(right)
  history.heal()
  left.only()
  leave(left)
  history.heal()
  expect(left.only().needsPerson).toBe(true)
  expect(accept(left)).toBe('closed')
  history.heal()
  expect(right.open()).toEqual([])
})
