/** Entries held by an open conflict: local writes to them are rejected until it is closed. */
import { expect, test } from 'vitest'
import { record } from '../crdt/types/record.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { findingRows } from './replica-conflict-manager.ts'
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
  const [history, left, , third, id] = heldEntry()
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
  const [{ branches }] = left.all() as [Conflict]
  third.resolve(id, { kind: 'pick', branch: (branches[0] as Conflict['branches'][number]).dot })
  history.heal()
  for (const site of history.sites) expect(site.write('t', record, 'set', { fields: { owner: site.node } })).toBe(true)
})

test('[M12] writes from other nodes reach a held entry, and a later branch holds it again', () => {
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
  left.due()
  left.resolve(left.ids()[0] as string, { kind: 'keep-both' })
  expect(left.write('t', record, 'set', { fields: { owner: 'y' } })).toBe(true)
  history.heal()
  expect(third.open()).toHaveLength(0)
  done(third)
  cancelled(right)
  history.heal()
  expect(left.write('t', record, 'set', { fields: { owner: 'z' } })).toBe(false)
})

test('[M12] entries are held from the moment of the finding, after a restart, and after a snapshot', () => {
  const [history, left, right, third] = begin({ rule, before: set('t', { status: 'doing' }) })
  done(left)
  cancelled(right)
  left.pullAll(right)
  let at = 0
  const rejects = (site: Site): boolean => !site.write('t', record, 'set', { fields: { owner: at++ } })
  expect(rejects(left)).toBe(true)
  left.restart()
  expect(rejects(left)).toBe(true)
  left.due()
  history.nowMs += 60_000
  left.due()
  expect(left.conflicts.cases(left.space).pending).toEqual([])
  left.restart()
  expect(rejects(left)).toBe(true)
  expect(rejects(third)).toBe(false)
  third.merge(left)
  third.restart()
  third.due()
  expect(rejects(third)).toBe(true)
  left.resolve(left.ids()[0] as string, { kind: 'keep-both' })
  third.merge(left)
  // The case is reread before a write is rejected, so a stale index blocks nothing.
  expect(rejects(third)).toBe(false)
  left.restart()
  expect(rejects(left)).toBe(false)
  left.commit()
  expect(left.rows.list(findingRows)).toEqual([])
})

test('[M12] a case from a snapshot that holds nothing leaves no row', () => {
  const [history, left, right, third] = begin({ rule, before: set('t', { status: 'doing' }) })
  done(left)
  cancelled(right)
  left.pullAll(right)
  left.resolve(left.ids()[0] as string, { kind: 'keep-both' })
  third.merge(left)
  third.commit()
  expect(third.rows.list(findingRows)).toHaveLength(1)
  third.restart()
  history.nowMs += 1_000
  third.due()
  third.commit()
  expect(third.rows.list(findingRows)).toEqual([])
})

test('[M12] only the safe outcome hold blocks writes', () => {
  const [, left] = heldEntry({ ...rule, safe: 'keep-last' })
  expect(left.open()).toHaveLength(1)
  expect(left.write('t', record, 'set', { fields: { owner: 'x' } })).toBe(true)
})
