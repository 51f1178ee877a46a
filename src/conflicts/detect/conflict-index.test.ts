/** The local index of conflicts: it survives crashes, works in bounded steps, and tolerates what faulty peers write. */
import { describe, expect, test } from 'vitest'
import { begin, clash, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import type { Value } from '../../base/encoding/value.ts'
import { fromBinaryString } from '../../base/encoding/bytes.ts'
import { noSiblings, pathOf, rootPath, type Path, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import { cellKey } from '../../crdt/change-set.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { keptNotePath, notePath } from '../../crdt/entry-notes.ts'
import { claim } from '../../crdt/types/claim.ts'
import { record } from '../../crdt/types/record.ts'
import { recordType } from '../record/conflict-record.ts'
import { recordKey } from '../system-keys.ts'
import { conflictRowRanges } from '../replica-conflict-manager.ts'

function storedRows(site: Site): number {
  site.commit()
  return conflictRowRanges.flatMap((range) => site.rows.list(range)).length
}

test('[M8] opening a conflict replicates nothing, and its decision leaves no row', () => {
  const [history, left] = clash()
  expect(history.sites.map(storedRows)).toEqual([1, 1, 1])
  left.pick('agent-b')
  history.heal()
  expect(history.written.map(({ delta }) => delta.agent)).toEqual(['owner', 'agent-a', 'agent-b', 'agent-a'])
  expect(history.sites.map(storedRows)).toEqual([0, 0, 0])
})

describe.each(['pullAll', 'merge'] as const)('after %s', (receive) => {
  test.each([
    ['concurrent values', 'k'],
    ['a violated invariant', 'other'],
  ])('[M4] a crash before the evaluation does not lose %s', (_, key) => {
    const [, left, right] = begin({ rule: { rule: 'unique', field: 'mail' } })
    set('k', { mail: 'a@x', n: 1 })(left)
    set(key, { mail: 'a@x', n: 2 })(right)
    left.isPaused = true
    left[receive](right)
    left.restart()
    expect([left.events, left.layer.pending > 0]).toEqual([[], true])
    left.isPaused = false
    expect(left.only().keys).toContain(key)
    expect(left.events).toMatchObject([{ change: 'opened' }])
  })
})

test('[M4] pruning and a restart take only `started` from a conflict, and do not report it again', () => {
  const [history, left] = clash()
  const { started, ...before } = left.only()
  expect(started).toEqual([{ path: ['a'] }])
  history.nowMs += 60_000
  left.prune()
  left.restart()
  expect([left.only(), left.events.length]).toEqual([before, 1])
})

test('[M4] a conflict that ended just before a crash leaves no row', () => {
  const [, left] = clash()
  left.isPaused = true
  left.remove('k')
  left.restart()
  left.isPaused = false
  expect([left.all(), storedRows(left)]).toMatchObject([[{ state: 'closed' }], 0])
})

test('[M8] a storm is evaluated in bounded steps, and every conflict can be read meanwhile', () => {
  const [, left, right] = begin()
  const keys = Array.from({ length: 500 }, (_, at) => `k-${at}`)
  for (const site of [left, right])
    site.transact(
      site.node,
      keys.map((key) => [key, record, 'set', { fields: { a: site.number } }]),
    )
  left.pullAll(right)
  expect(left.events.length).toBeLessThan(keys.length)
  expect(keys.flatMap((key) => left.layer.index.idsOn(key))).toHaveLength(keys.length)
  left.settle()
  expect(new Set(left.events.map(({ id }) => id)).size).toBe(keys.length)
})

test.each(['due', 'restart'] as const)('[M4] the rows of a deleted space are removed by the next %s', (next) => {
  const [, left] = clash()
  left.replica.deleteSpace('s')
  left[next]()
  expect(storedRows(left)).toBe(0)
})

describe('[M58] cells from a faulty peer', () => {
  const dot = ['a'.repeat(32), 1]
  const field = fromBinaryString(pathOf(['a']))
  const junk = new Uint8Array([0xc1])
  const witnesses = [[...dot, 1, 'eve', 'k', 77, junk, junk], [...dot, -1, 2, '', 999, 0], 7]
  const reasons = ['text', 'field', 'effect', 'claim', 'question', 'other'].map((kind) => {
    return { rule: kind, kind, keys: ['.skein/system/rules', 7], witnesses, isDispute: true }
  })
  const values: readonly Value[] = [
    7,
    null,
    [[], [[]]],
    [['entry', '.skein/system/rules'], [7]],
    [['invariant', 'x', [7]], ['k']],
    reasons,
    { kind: 'pick', side: 7, reasons, seen: [7, dot], accepted: 7, excess: '1e9', marks: [{}] },
    { kind: 'compensate', action: '', about: 7, state: 'done', node: 7, until: 'never', to: [] },
    [
      [[record.id, field], [record.id, junk], [999, field], 7],
      [['k', 'x'], ['.skein/system/rules', ''], [7]],
    ],
    [
      record.id,
      [
        [junk, 'eve', 1, 0, junk],
        [field, 7, -1, 0, field],
      ],
    ],
    [record.id, [[fromBinaryString(pathOf(['z'])), '', 1, 0, encodeValue(1)]]],
    [record.id, [[fromBinaryString(pathOf(['z'])), 'e'.repeat(9_000), 1, 0, encodeValue(2)]]],
    [
      ['eve', 'x', 1, 1, 1, 1],
      ['eve', '', 1],
    ],
  ]

  /** Two peers write each pair of neighbouring values to the cells, and the conflict of `k` must stay decidable. */
  function survives(cellsOf: (id: string) => readonly (readonly [key: string, type: TypeId, path: Path])[]): void {
    for (const at of values.keys()) {
      const [history, left, right, third, id] = clash()
      for (const site of [right, third]) {
        const value = encodeValue(values[(at + site.number) % values.length] ?? null)
        site.change('eve', (change) => {
          for (const [key, type, path] of cellsOf(id))
            change.repair(site.space.entry(key), cellKey(type, path), noSiblings, value, 0)
        })
      }
      history.heal()
      left.restart()
      history.agreed()
      expect(left.get(id), `value ${at}`).toMatchObject({ state: 'open', owner: undefined })
      expect(left.resolve(id, { kind: 'pick', side: 'agent-a' }), `value ${at}`).toBe('closed')
      history.heal()
      expect(right.read('k', record)).toMatchObject({ a: 1 })
    }
  }

  test('in the record of a conflict neither hide it nor keep it from being decided', () => {
    const single = ['head', 'acknowledged', 'assigned', 'snoozed'].map((cell) => [cell])
    const named = ['found', 'decision', 'restored', 'proposed', 'job', 'verdict'].map((cell) => [cell, 'x'])
    survives((id) => [...single, ...named, 7].map((path) => [recordKey(id), recordType.id, pathOf(path)]))
  })

  test('in the notes of an entry, or in a claim, do not either', () => {
    const notes = [rootPath, notePath('basedOn', 1), keptNotePath(record.id, pathOf(['z'])), pathOf([9])]
    survives(() => [
      ...notes.map((path) => ['k', notesTypeId, path] as const),
      ...[rootPath, pathOf('overlap')].map((path) => ['lock/k', claim.id, path] as const),
    ])
  })

  test('of another type under the key of a record do not either', () => {
    survives((id) => [[recordKey(id), record.id, pathOf(['a'])]])
  })
})
