/** Entries held by an open conflict: local writes to them are rejected until it is closed. */
import { expect, test } from 'vitest'
import { record } from '../crdt/types/record.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { begin, set, type History, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'

const rule: RuleDeclaration = { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }
const done = set('t', { status: 'done' })
const cancelled = set('t', { status: 'cancelled' })

function heldEntry(declared: RuleDeclaration = rule): [History, Site, Site, Site, string] {
  const [history, left, right, third] = begin({ rule: declared, before: set('t', { status: 'doing' }) })
  done(left)
  cancelled(right)
  history.heal()
  return [history, left, right, third, left.ids()[0] as string]
}

test('[M12] every replica rejects writes to a held entry, naming the conflict, until it is closed', () => {
  const [history, , , third, id] = heldEntry()
  for (const site of history.sites) {
    expect(site.write('t', record, 'set', { fields: { owner: 'x' } })).toBe(false)
    expect(site.rejection).toMatchObject({ code: 'entry_held', details: { key: 't', conflict: id } })
    expect(site.remove('t')).toBe(false)
    // The whole transaction is rejected.
    const other = `other-${site.number}`
    expect(
      site.transact('agent', [
        [other, record, 'set', { fields: { a: 1 } }],
        ['t', record, 'set', { fields: { a: 1 } }],
      ]),
    ).toBe(false)
    expect(site.read(other, record)).toEqual({})
    expect(site.write('free', record, 'set', { fields: { a: site.number } })).toBe(true)
  }
  third.pick('agent-a')
  history.heal()
  for (const site of history.sites) expect(site.write('t', record, 'set', { fields: { owner: site.node } })).toBe(true)
})

test('[M12] writes from other nodes reach a held entry, and a later incident holds it again', () => {
  const [history, left, right, third] = begin({ rule, before: set('t', { status: 'doing' }) })
  done(left)
  cancelled(right)
  left.pullAll(right)
  right.pullAll(left)
  expect(left.write('t', record, 'set', { fields: { status: 'doing' } })).toBe(false)
  // The third site has not received the conflict.
  expect(third.write('t', record, 'set', { fields: { owner: 'x' } })).toBe(true)
  expect(third.write('t', record, 'set', { fields: { status: 'done' } })).toBe(true)
  left.pullAll(third)
  expect(left.read('t', record)).toMatchObject({ owner: 'x' })
  left.resolve(left.ids()[0] as string, { kind: 'keep-both' })
  expect(left.write('t', record, 'set', { fields: { owner: 'y' } })).toBe(true)
  history.heal()
  expect(third.open()).toHaveLength(0)
  set('t', { status: 'doing' })(left)
  history.heal()
  done(third)
  cancelled(right)
  history.heal()
  expect(left.write('t', record, 'set', { fields: { owner: 'z' } })).toBe(false)
})

test('[M12] holds follow the state even before it is evaluated: after a delta, a restart and a snapshot', () => {
  const [, left, right, third] = begin({ rule, before: set('t', { status: 'doing' }) })
  done(left)
  cancelled(right)
  left.isPaused = third.isPaused = true
  let at = 0
  const rejects = (site: Site): boolean => !site.write('t', record, 'set', { fields: { [site.node]: at++ } })
  left.pullAll(right)
  expect(rejects(left)).toBe(true)
  left.restart()
  expect([rejects(left), rejects(third)]).toEqual([true, false])
  third.merge(left)
  expect(rejects(third)).toBe(true)
  left.resolve(left.only().id, { kind: 'keep-both' })
  third.merge(left)
  expect([rejects(left), rejects(third)]).toEqual([false, false])
})

test('[M12] only a rule with hold blocks writes', () => {
  const [, left] = heldEntry({ ...rule, hold: false })
  expect(left.open()).toHaveLength(1)
  expect(left.write('t', record, 'set', { fields: { owner: 'x' } })).toBe(true)
})
