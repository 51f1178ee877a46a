/** A policy applies one correction for an incident. The resolver of these tests credits 10 each time that it is asked. */
import { expect, test } from 'vitest'
import { History, set, type Site, type Work } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { record } from '../../crdt/types/record.ts'
import { raiseReport } from '../meaning/raise-and-withdraw.ts'
import type { RuleDeclaration } from '../rule-set.ts'

const capacity: RuleDeclaration = {
  rule: 'bound',
  name: 'capacity',
  prefix: 'job/',
  field: 'hours',
  together: true,
  max: 10,
}

function desk(rules: readonly RuleDeclaration[] = [], scope: { rules?: string[] } = {}) {
  const history = new History(3, { targets: 1, resolvers: new Set(['model']), actions: new Set() })
  const [a, b, c] = history.sites as [Site, Site, Site]
  a.declare(rules, 1, { policies: [{ name: 'desk', resolution: 'accept', resolver: 'model', ...scope }] })
  set('job/1', { credit: 0 })(a)
  history.pass(1)
  const creditAt = (site: Site): number => (site.read('job/1', record) as { credit: number }).credit
  return {
    history,
    sites: [a, b, c] as const,
    credit: () => creditAt(b),
    /** Lets half a minute pass, and returns the kinds of the external calls. The correction also writes `fields`. */
    run: (fields: Fields = {}): string[] =>
      history
        .pass(30, ({ kind }, site) => {
          if (kind !== 'ask') return { kind: 'done' }
          const operations = [
            { key: 'job/1', type: 'record', op: 'set', fields: { ...fields, credit: creditAt(site) + 10 } },
          ]
          const proposal = { choice: { kind: 'write', operations } } as const
          return { kind: 'proposed', proposal, agent: 'resolver:model', reason: undefined }
        })
        .map(({ kind }) => kind),
  }
}

/** Returns a desk at which two sites have booked 14 of 10 hours. */
function overbooked(): ReturnType<typeof desk> {
  const booked = desk([capacity])
  const [a, b] = booked.sites
  set('job/1', { hours: 7 })(a)
  set('job/2', { hours: 7 })(b)
  return booked
}

test('[M137] a correction of another field ends the conflict, and a new collision is corrected again', () => {
  const { sites, run, credit } = desk()
  const [a, b] = sites
  for (const round of [1, 2]) {
    set('job/1', { tech: `ann ${round}` })(a)
    set('job/1', { tech: `bo ${round}` })(b)
    expect(run()).toEqual(['ask'])
    expect([a.read('job/1', record), a.open()]).toEqual([{ tech: `bo ${round}`, credit: 10 * round }, []])
  }
  expect(credit()).toBe(20)
})

test('[M137] a new race is corrected again', () => {
  const { sites, run, credit } = desk()
  const [a, b] = sites
  for (const round of [1, 2]) {
    for (const site of [a, b]) site.writeBasedOn(['job/1'], 'job/1', { tech: `${site.node} ${round}` })
    expect([run(), credit(), a.open()]).toEqual([['ask'], 10 * round, []])
  }
})

test.each<[string, Work]>([
  ['the corrected values', set('job/1', { tech: 'cy' })],
  ['the correction', set('job/1', { credit: 5 })],
])('[M137] a late write that collides with %s goes to a person', (_, late) => {
  const { sites, run, credit } = desk()
  const [a, b, c] = sites
  late(c)
  c.isDown = true
  set('job/1', { tech: 'ann' })(a)
  set('job/1', { tech: 'bo' })(b)
  expect(run()).toEqual(['ask'])
  c.isDown = false
  expect([run(), credit()]).toEqual([['notify'], 10])
  expect(a.only().advice).toContain('A correction by policy:desk has been applied already')
})

test('[M137] a correction that leaves a violation is applied once, also after restarts and a takeover', () => {
  const { history, sites, run, credit } = overbooked()
  const [a, b, c] = sites
  expect([run({ hours: 6 }), credit()]).toEqual([['ask', 'notify'], 10])
  expect(a.only()).toMatchObject({ rule: 'capacity', decisions: [{ agent: 'policy:desk' }] })
  expect(a.only()).not.toHaveProperty('policy')
  for (const site of history.sites) site.restart()
  expect(run({ hours: 5 })).toEqual([])
  // Every value that the resolver was shown is replaced, and the violation goes on.
  expect([b, c].map((site) => site.write(`job/${site.number}`, record, 'set', { fields: { hours: 5.5 } }))).toEqual([
    true,
    true,
  ])
  a.isDown = true
  expect([run({ hours: 5 }), credit(), b.only().rule]).toEqual([[], 10, 'capacity'])
})

test.each<[string, Fields, Work]>([
  ['the correction', { hours: 3 }, () => {}],
  ['a later write', { hours: 6 }, set('job/1', { hours: 3 })],
])('[M137] once %s has ended a violation, the next is corrected again', (_, fields, repair) => {
  const { history, sites, run, credit } = overbooked()
  const [a, b] = sites
  run(fields)
  repair(a)
  set('job/2', { hours: 2 })(a)
  history.pass(5)
  expect(a.open()).toEqual([])
  set('job/3', { hours: 4 })(a)
  set('job/4', { hours: 4 })(b)
  expect([run({ hours: 0 }), credit(), a.open()]).toEqual([['ask'], 20, []])
})

test('[M137] an overlap that the correction hands to the other record is not corrected again, but the next one is', () => {
  const { sites, run, credit } = desk([{ rule: 'overlap', start: 'from', end: 'to' }])
  const [a, b] = sites
  set('job/1', { from: 1, to: 10 })(a)
  set('job/2', { from: 2, to: 10 })(b)
  expect([run({ from: 3 }), credit()]).toEqual([['ask', 'notify'], 10])
  set('job/1', { from: 20, to: 30 })(a)
  expect([run(), a.open()]).toEqual([[], []])
  set('job/1', { from: 40, to: 50 })(a)
  set('job/2', { from: 41, to: 50 })(b)
  expect([run({ to: 41 }), credit(), a.open()]).toEqual([['ask'], 20, []])
})

test('[M137] the repair of one violation does not have another corrected again', () => {
  const { sites, run, credit } = desk([
    { rule: 'check', name: 'order', require: { to: { gt: { field: 'from' } } } },
    { rule: 'check', name: 'payment', require: { paid: { lte: { field: 'price' } } } },
  ])
  const [a, b] = sites
  set('job/1', { from: 8, paid: 8 })(a)
  set('job/1', { to: 5, price: 5 })(b)
  expect([run(), credit()]).toEqual([['ask', 'notify'], 10])
  set('job/1', { to: 20 })(a)
  run()
  expect([credit(), a.only().rule]).toEqual([10, 'payment'])
})

test('[M137] a report is corrected once, and again only after a later write to one of its entries', () => {
  const { history, sites, run, credit } = desk([], { rules: ['raised'] })
  const [a] = sites
  const raise = (): void => {
    const report = { keys: ['job/1', 'job/2'], agent: 'checker', reason: 'a gap', dots: undefined, severity: undefined }
    raiseReport(a.replica, a.space, report, history.nowMs)
    a.step()
  }
  // A report cites the newest 8 writes of an entry, so a correction that replaces two of them reveals an older one.
  for (const field of ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'to', 'via']) set('job/1', { [field]: 1 })(a)
  set('job/2', { from: 'Oslo' })(a)
  raise()
  expect([run({ to: 2, via: 2 }), credit()]).toEqual([['ask'], 10])
  raise()
  expect([run(), credit()]).toEqual([['notify'], 10])
  set('job/2', { from: 'Paris' })(a)
  raise()
  expect([run(), credit(), a.open()]).toEqual([['ask'], 20, []])
  raise()
  expect([run(), credit()]).toEqual([['notify'], 20])
})
