/** What a rule reserves for a person stays with that person, for as long as the rule is in force. */
import { describe, expect, test } from 'vitest'
import { record } from '../crdt/types/record.ts'
import type { PolicyDeclaration } from './resolve/escalation-policy.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { History, set, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'

const field: RuleDeclaration = { rule: 'field' }
const exclusive: RuleDeclaration = {
  rule: 'exclusive',
  field: 'status',
  values: [['shipped', 'cancelled']],
  decides: 'person',
}
const effect: RuleDeclaration = { rule: 'effect', receipt: 'status' }
const newest: PolicyDeclaration = { name: 'newest', resolution: 'keep-last', rules: ['field'] }

function fleet(rule: RuleDeclaration, policy: PolicyDeclaration = newest): readonly [History, Site, Site, Site] {
  const history = new History(3, { targets: 0, resolvers: new Set(['model']), actions: new Set() })
  const [left, right, third] = history.sites as [Site, Site, Site]
  left.declare([field, rule], 1, { approvers: ['ops'], policies: [policy] })
  history.pass(1)
  return [history, left, right, third]
}

/** One agent ships an order while another cancels it. Each also leaves a note. */
function disputedOrder(rule: RuleDeclaration, policy?: PolicyDeclaration): ReturnType<typeof fleet> {
  const [history, left, right, third] = fleet(rule, policy)
  set('k', { status: 'shipped' })(left)
  set('k', { note: 'left' })(left)
  set('k', { status: 'cancelled', note: 'right' })(right)
  return [history, left, right, third]
}

const openRules = (site: Site): string[] =>
  site
    .open()
    .map(({ rule }) => rule)
    .sort()

function decide(site: Site, rule: string, kind: 'pick' | 'keep-both', agent: string): void {
  const { id, branches } = site.open().find((conflict) => conflict.rule === rule) as Conflict
  const choice: Choice = kind === 'pick' ? { kind, branch: (branches[0] as Conflict['branches'][0]).dot } : { kind }
  site.resolve(id, choice, 'a test', agent)
}

describe.each([exclusive, effect])('while a conflict of $rule awaits a person', (rule) => {
  test('[M22] a policy for another rule waits, also after a restart, and then respects the decision', () => {
    const [history, left] = disputedOrder(rule)
    history.pass(20)
    for (const site of history.sites) site.restart()
    history.pass(90)
    expect(openRules(left)).toEqual([rule.rule, 'field'])
    decide(left, rule.rule, 'pick', 'ops')
    history.pass(90)
    expect(openRules(left)).toEqual([])
    expect(left.read('k', record)).toEqual({ status: 'shipped', note: 'right' })
  })

  test('[M22] no resolver is called for another rule', () => {
    const [history] = disputedOrder(rule, { name: 'ask', resolution: 'accept', resolver: 'model' })
    expect(history.pass(20)).toEqual([])
  })

  test('[M22] only an approver may pick a side of another conflict on the entry', () => {
    const [history, left] = disputedOrder(rule)
    history.pass(20)
    expect(() => decide(left, 'field', 'pick', 'bot')).toThrow(`by a person because of rule ${rule.rule}`)
    decide(left, 'field', 'pick', 'ops')
    expect(left.read('k', record)).toEqual({ status: 'shipped', note: 'left' })
  })

  test('[M12] withdrawing the rule releases the entry at once, and a restarted node closes the conflict', () => {
    const [history, left, right, third] = disputedOrder(rule)
    history.pass(20)
    expect(left.write('k', record, 'set', { fields: { price: 1 } })).toBe(false)
    right.isDown = third.isDown = true
    left.declare([field], 2)
    expect(left.write('k', record, 'set', { fields: { price: 1 } })).toBe(true)
    left.restart()
    expect(left.write('k', record, 'set', { fields: { price: 2 } })).toBe(true)
    history.pass(10)
    expect(openRules(left)).toEqual(['field'])
  })
})

test('[M22] a policy removes neither of two values that a person has kept', () => {
  const [history, left] = disputedOrder(exclusive)
  history.pass(20)
  decide(left, 'exclusive', 'keep-both', 'ops')
  history.pass(20)
  expect(left.all().find(({ rule }) => rule === 'field')?.decisions).toEqual([])
})

test('[M22] a policy resumes when the conflict that it waited for closes without a write', () => {
  const [history, left] = disputedOrder({
    rule: 'schema',
    schema: { not: { required: ['a', 'b'] } },
    decides: 'person',
  })
  set('k', { a: 1 })(left)
  set('k', { b: 1 })(history.sites[1] as Site)
  history.pass(20)
  expect(openRules(left)).toEqual(['field', 'schema'])
  decide(left, 'schema', 'keep-both', 'ops')
  history.pass(20)
  expect(openRules(left)).not.toContain('field')
})

test('[M22] a conflict stays open for a person if a policy removed one of its sides during a partition', () => {
  const [history, left, right, third] = fleet(exclusive)
  third.isDown = true
  set('k', { status: 'shipped' })(left)
  set('k', { status: 'packed' })(right)
  set('k', { status: 'cancelled' })(third)
  history.pass(20)
  expect(left.read('k', record)).toEqual({ status: 'packed' })
  third.isDown = false
  history.pass(20)
  expect(openRules(left)).toContain('exclusive')
})

test('[M12] an invariant that is withdrawn and declared again reports its violations again', () => {
  const [history, left] = disputedOrder(effect)
  history.pass(20)
  left.declare([], 2)
  history.pass(20)
  expect(openRules(left)).toEqual([])
  left.declare([effect], 3)
  history.pass(20)
  expect(openRules(left)).toEqual(['effect'])
})
