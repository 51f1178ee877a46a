/** A policy adds up only what is plainly an addition, and says why it leaves the rest. */
import { describe, expect, test } from 'vitest'
import { begin, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { addTo, combining, numberAt, update } from '../../../test/support/conflicts/numbers.test-kit.ts'
import { record } from '../../crdt/types/record.ts'
import { previewDecision } from '../operations/bulk-preview.ts'
import type { PolicyDeclaration } from '../policy-declarations.ts'
import { declareRules, type RuleSetOptions } from '../rule-set.ts'

const sums: PolicyDeclaration = { name: 'sums', resolution: 'combine', fields: ['n', 'stats.runs'] }
const opened = (settings: Partial<PolicyDeclaration>): RuleSetOptions => ({
  policies: [sums, { ...sums, name: 'opened', ...settings }],
})

/** Returns a site after an outage in which each side has made these updates. */
function outage(start: object | undefined, sides: readonly (readonly object[])[], options?: RuleSetOptions): Site {
  const [history, a] = begin({ options: options ?? { policies: [sums] }, ...(start && { before: set('k', start) }) })
  for (const [at, updates] of sides.entries()) for (const fields of updates) update(history.sites[at]!, fields)
  history.heal()
  return a
}

const numbers = (...values: readonly number[]): object[] => values.map((n) => ({ n }))

describe('[M95] a policy leaves to a person', () => {
  test.each<[string, object | undefined, object[], object[], RegExp]>([
    ['a daily reset', { n: 9, day: 1 }, [{ n: 5, day: 2 }], [{ n: 5, day: 2 }, { n: 6 }], /with day, .*\["day"\]/],
    ['a charge behind a flag', { n: 99 }, [{ n: 69, isPaid: true }], [{ n: 69, isPaid: true }], /with isPaid/],
    ['a flag on one side', { n: 99 }, [{ n: 69, isPaid: true }], numbers(98), /because agent-a changed it/],
    ['a map beside the number', { n: 1 }, [{ n: 2, seen: { a: 1 } }], numbers(3), /\["seen"\]/],
    ['a field beside a nested number', { n: 1 }, [{ n: 2, stats: { at: 1 } }], numbers(3), /\["stats\.at"\]/],
    ['two resets', { n: 9 }, numbers(0, 1), numbers(10, 0), /agent-a and agent-b each took it to 0/],
    ['two counts that restart at 1', { n: 9 }, numbers(1, 2), numbers(10, 1), /each took it to 0 or 1/],
    ['two resets from 1', { n: 1 }, numbers(0, 1), numbers(0), /each took it to 0/],
    ['an opening balance', undefined, numbers(95), numbers(95, 90), /created it, .* declare that as opening/],
  ])('%s', (_, start, ofA, ofB, reason) => {
    const { decisions, policy, policyRefusal = '', advice } = outage(start, [ofA, ofB]).only()
    expect([decisions, policy, policyRefusal]).toEqual([[], undefined, expect.stringMatching(reason)])
    expect(advice).toContain(policyRefusal)
  })

  test('a flag in an object that the policy names', () => {
    const charge = [{ wallet: { balance: 70, isPaid: true } }]
    const site = outage({ wallet: { balance: 100 } }, [charge, charge], combining('wallet'))
    expect(site.only().policyRefusal).toMatch(/\["wallet\.isPaid"\]/)
    const fields = ['wallet']
    expect(previewDecision(site.only(), { kind: 'combine', fields }).staysOpen).toMatch(/does not decide wallet/)
    expect(site.resolve(site.only().id, { kind: 'combine', fields })).toBe('open')
  })

  test('a receipt that both sides created, if `opening` has no prefix', () => {
    const receipt = [{ n: 5, to: 'bob' }]
    const site = outage(undefined, [receipt, receipt], opened({ opening: 0 }))
    expect(site.only().policyRefusal).toMatch(/created it together with other fields/)
  })

  test('a number that two charges created in an existing record, despite `opening`', () => {
    const charge = [{ n: 30, isPaid: true }]
    const site = outage({ name: 'x' }, [charge, charge], opened({ opening: 0, prefix: 'k' }))
    expect(site.only().policyRefusal).toMatch(/together with isPaid/)
  })

  test('what a person is handling, and says so', () => {
    const [history, a, b] = begin({ options: combining('n'), before: set('k', { n: 1 }) })
    for (const site of [a, b]) addTo(site, ['k', 'n', 1])
    history.exchange()
    expect(a.only().policyRefusal).toBeUndefined()
    a.triage({ kind: 'acknowledged' })
    expect(a.only().policyRefusal).toMatch(/^No policy combines n, because a person/)
  })
})

describe('[M95] a policy adds up', () => {
  const withTimestamp = { policies: [sums], lastWriteWins: ['at'] }
  const separately = { policies: [sums, { ...sums, name: 'more', fields: ['m'] }] }
  const account = (n: number): object => ({ name: 'x', n })
  test.each<[string, object | undefined, object[], object[], number, RuleSetOptions?]>([
    ['an account that one side has emptied', { n: 9 }, numbers(0), numbers(12), 3],
    ['a count that passes 0 by single steps', { n: 2 }, numbers(1, 0), numbers(1, 0, 1), -1],
    ['a balance that its usual debits use up', { n: 6 }, numbers(3, 0), numbers(3, 0), -6],
    ['writes with a declared timestamp', { n: 9 }, [{ n: 10, at: 1 }], [{ n: 11, at: 2 }], 12, withTimestamp],
    ['writes with the number of another policy', { n: 9, m: 1 }, [{ n: 10, m: 2 }], [{ n: 11, m: 2 }], 12, separately],
    ['counts from a declared 0', undefined, numbers(1), numbers(1, 2), 3, opened({ opening: 0 })],
    ['accounts', undefined, [account(95)], [account(90), { n: 80 }], 75, opened({ opening: 100, prefix: 'k' })],
  ])('%s', (_, start, ofA, ofB, sum, options) => {
    const site = outage(start, [ofA, ofB], options)
    expect([numberAt(site, 'k', 'n'), site.open()]).toEqual([sum, []])
  })

  test.each(['keep-both', 'dismiss'] as const)('before an earlier policy to %s closes the race', (resolution) => {
    const policies = [{ name: 'harmless', resolution, rules: ['race'] }, sums]
    const site = outage({ n: 10 }, [numbers(11), numbers(11)], { policies })
    expect([numberAt(site, 'k', 'n'), site.open()]).toEqual([12, []])
  })

  test('writes that renew the lifetime of their record', () => {
    const before = (site: Site): void => update(site, { n: 10, name: 'x' }, 3_600_000)
    const [history, a, b] = begin({ options: combining('n'), before })
    for (const site of [a, b]) update(site, { n: 11, name: 'x' }, 3_600_000)
    history.heal()
    expect([numberAt(a, 'k', 'n'), a.open()]).toEqual([12, []])
  })

  test('transfers whose transactions also write a receipt', () => {
    const [history, a, b] = begin({ options: combining('n'), before: set('k', { n: 100 }) })
    for (const site of [a, b]) {
      const transfer = (change: Parameters<Parameters<Site['change']>[1]>[0]): void => {
        change.run(site.space.entry('k'), record, record.operations['set']!, { fields: { n: 90 } })
        change.run(site.space.entry(site.node), record, record.operations['set']!, { fields: { paid: 10 } })
      }
      site.change('teller', transfer, ['k', site.node])
    }
    history.heal()
    expect([numberAt(a, 'k', 'n'), a.open()]).toEqual([80, []])
  })

  test('an open conflict as soon as its timestamp is declared, however often it was refused', () => {
    const [history, a, b] = begin({ options: combining('n'), before: set('k', { n: 0 }) })
    for (const site of [a, b]) update(site, { n: 1, at: site.number })
    for (let round = 0; round < 12; round++) {
      history.pass(60)
      set('k', { note: round })(a)
      set('k', { note: -round - 1 })(b)
    }
    history.pass(5)
    a.declare([], 2, { ...combining('n'), lastWriteWins: ['at', 'note'] })
    history.pass(10)
    expect([numberAt(a, 'k', 'n'), a.open()]).toEqual([2, []])
  })
})

test("a person's decision counts from the declared opening too", () => {
  const created = [{ n: 95 }, { n: 90, level: 'gold' }]
  const site = outage(undefined, [created, numbers(99)], opened({ opening: 100, prefix: 'k' }))
  const { id, numbers: shown } = site.only()
  expect(shown).toMatchObject([{ start: 100, changes: [{ by: -10 }, { by: -1 }], combined: 89 }])
  site.resolve(id, { kind: 'combine', fields: ['n'] })
  expect(numberAt(site, 'k', 'n')).toBe(89)
})

test('only a policy that combines takes `opening`', () => {
  const policies = [{ name: 'last', resolution: 'keep-last', opening: 0 } as const]
  expect(() => declareRules([], 1, { policies })).toThrow(/opening must be used only with combine/)
})
