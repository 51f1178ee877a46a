/** The record of a closed conflict is deleted after a week, unless something still depends on it. */
import { expect, test } from 'vitest'
import {
  begin,
  clash,
  remove,
  set,
  type History,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { listNotes } from '../../crdt/entry-notes.ts'
import { record } from '../../crdt/types/record.ts'
import { text } from '../../crdt/types/text/text.ts'
import { rulesKey } from '../system-keys.ts'

const weekMs = limits.conflictRetentionMs
const hourMs = 3_600_000

/** Lets time pass, and returns how many records of conflicts are then left. */
function recordsAfter(history: History, ms: number): number {
  history.pass(1)
  history.nowMs += ms
  history.pass(3)
  history.agreed()
  return (history.sites[0] as Site).recordIds().length
}

test('[M55] a week after a pick, no record, row or note is left', () => {
  const [history, left] = clash()
  left.triage({ kind: 'assigned', to: 'ada' })
  left.pick('agent-a')
  expect(recordsAfter(history, weekMs - hourMs)).toBe(1)
  expect(recordsAfter(history, hourMs)).toBe(0)
  for (const site of history.sites) {
    expect([site.keys(), site.layer.index.rows.size, site.read('k', record)]).toEqual([[rulesKey, 'k'], 0, { a: 1 }])
    expect(listNotes(site.space.entry('k').cells(notesTypeId), 'kept')).toEqual([])
  }
  expect(history.written.filter(({ delta }) => delta.reason === 'retention')).toHaveLength(1)
})

test('[M55] nothing is left of an entry that was deleted concurrently with a pick', () => {
  const [history, left, right] = clash()
  left.pick('agent-a')
  remove('k')(right)
  expect([recordsAfter(history, weekMs), left.keys()]).toEqual([0, [rulesKey]])
})

test('[M55] the triage of a conflict is kept while it is open, and deleted after it has ended', () => {
  const [history, left] = clash()
  left.triage({ kind: 'assigned', to: 'ada' })
  expect([recordsAfter(history, 2 * weekMs), left.only().owner]).toEqual([1, 'ada'])
  left.remove('k')
  expect(recordsAfter(history, weekMs)).toBe(0)
})

test.each([
  ['concurrent values', 'k'],
  ['a violation', 'other'],
])('[M55] a decision is kept for as long as it accepts %s', (_, key) => {
  const [history, left, right] = begin({ rule: { rule: 'unique', field: 'mail' } })
  set('k', { mail: 'a@x', n: 1 })(left)
  set(key, { mail: 'a@x', n: 2 })(right)
  history.heal()
  left.resolve(left.only().id, { kind: 'keep-both' })
  expect([recordsAfter(history, 2 * weekMs), left.open()]).toEqual([1, []])
  remove(key)(left)
  expect([recordsAfter(history, hourMs), right.layer.index.rows.size]).toEqual([0, 0])
})

test('[M55] a decision is kept until its action has finished', () => {
  const [history, left, , , id] = clash()
  left.resolve(id, { kind: 'compensate', action: 'refund' })
  set('k', { a: 3 })(left)
  history.pass(10)
  expect(recordsAfter(history, 2 * weekMs)).toBe(1)
  history.capabilities = { targets: 0, resolvers: new Set(), actions: new Set(['refund']) }
  left.restart()
  expect(history.pass(10)).toMatchObject([{ kind: 'run' }])
  expect(recordsAfter(history, weekMs)).toBe(0)
})

test('[M55] a dismissed collision in a text does not return when its record is deleted', () => {
  const [history, left, right] = begin({ before: (site) => void site.write('d', text, 'insert', { at: 0, text: 'x' }) })
  for (const site of [left, right]) site.write('d', text, 'replace', { find: 'x', text: site.node })
  history.heal()
  left.resolve(left.only().id, { kind: 'dismiss' })
  expect([recordsAfter(history, weekMs), left.ids(), left.layer.index.rows.size]).toEqual([0, [], 0])
})

test('[M55] an erased receipt is remembered for a week, and for longer while its conflict is open', () => {
  const [history, left] = begin({ rule: { rule: 'effect', receipt: 'receipt' } })
  for (const key of ['deleted', 'twice']) set(key, { receipt: 're_1' })(left)
  remove('deleted')(left)
  set('twice', { receipt: 're_2' })(left)
  expect(recordsAfter(history, weekMs - hourMs)).toBe(2)
  expect([recordsAfter(history, hourMs), left.only().keys]).toEqual([1, ['twice']])
  left.resolve(left.only().id, { kind: 'keep-both' })
  expect([recordsAfter(history, weekMs), left.open()]).toEqual([0, []])
})
