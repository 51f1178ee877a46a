/** The notes of an entry: when they are written and removed, and that no reader sees them. */
import { expect, test } from 'vitest'
import { MapRows, openReplica } from '../../test/support/replica/rows.test-kit.ts'
import { openNode } from '../open/open.ts'
import type { StoredEntry } from '../replica/entries/entry.ts'
import type { Replica } from '../replica/replica.ts'
import { listPrefixes } from '../service/operations/prefixes.ts'
import { pathOf } from './cell-model-and-merge.ts'
import type { ChangeSet } from './change-set.ts'
import { notesTypeId } from './crdt-type-interface.ts'
import { hasExistenceNote, isDeletedAndUpdated, listNotes, maxNoteUpdates, noteExistence } from './entry-notes.ts'
import { notePick } from './field-notes.ts'
import { requireOperation, requireType, typeOf } from './types/all-types.ts'
import type { Arguments } from './argument-validators.ts'

const nowMs = 1_800_000_000_000

type Edit = (change: ChangeSet, entry: StoredEntry) => unknown

function operation(typeName: string, name: string, args: Arguments, ttlMs?: number): Edit {
  const type = requireType(typeName)
  return (change, entry) => change.run(entry, type, requireOperation(type, name), args, ttlMs)
}

const set = (fields: object, ttlMs?: number): Edit => operation('record', 'set', { fields }, ttlMs)
const unset = (field: string): Edit => operation('record', 'unset', { paths: [field] })
const remove: Edit = (change, entry) => change.delete(entry, typeOf)
const keep: Edit = (change, entry) => {
  const field = { type: requireType('record').id, path: pathOf(['x']) }
  const value = { ...field, ...change.dot, time: 1, agent: 'ada', value: undefined, omittedBytes: 1 }
  notePick(change, entry, field, { kept: [value], rejected: [] }, 0)
}

/** A replica with one entry, whose deltas reach another replica only through `sendTo`. */
class Side {
  nowMs: number = nowMs
  readonly #replica: Replica
  readonly #key: string

  constructor(node: string = 'a', key: string = 'k') {
    this.#replica = openReplica(new MapRows(), node.repeat(16))
    this.#key = key
  }

  get entry(): StoredEntry {
    return this.#replica.open('s').entry(this.#key)
  }

  /** Applies the edits as one transaction. */
  write(...edits: readonly Edit[]): this {
    this.#replica.transact(this.#replica.open('s'), { nowMs: this.nowMs, agent: 'a', reason: undefined }, (change) => {
      for (const edit of edits) edit(change, this.entry)
    })
    return this
  }

  sendTo(other: Side): void {
    const { origin } = this.#replica
    const log = this.#replica.open('s').logs.get(origin)
    for (let seq = 1; seq <= (log?.seq ?? 0); seq++) {
      const body = log?.entry(seq)?.body as Uint8Array
      other.#replica.receive(other.#replica.open('s'), { origin, seq }, body.slice(), nowMs)
    }
  }
}

/** Both sides have the record `{ x, y }`, write concurrently, and merge. */
function merged(left: readonly Edit[], right: readonly Edit[]): readonly [Side, Side] {
  const [a, b] = [new Side('a').write(set({ x: 0, y: 0 })), new Side('b')]
  a.sendTo(b)
  a.write(...left)
  b.write(...right)
  a.sendTo(b)
  b.sendTo(a)
  return [a, b]
}

test.each<[string, Edit, boolean]>([
  ['a record', set({ x: 1 }), true],
  ['a text', operation('text', 'insert', { at: 0, text: 'a' }), true],
  ['a record that expires', set({ x: 1 }, 1_000), false],
  ['a register', operation('register', 'set', { value: 1 }), false],
  ['a counter', operation('counter', 'incr', { by: 1 }), false],
])('whether the creation of %s notes its existence', (_, create, isNoted) => {
  const { entry } = new Side().write(create)
  expect([hasExistenceNote(entry), isDeletedAndUpdated(entry), entry.types().length]).toEqual([isNoted, false, 1])
})

test("Skein's own records have no notes", () => {
  const { entry } = new Side('a', '.skein/task/a/1').write(set({ x: 1 }))
  expect([hasExistenceNote(entry), isDeletedAndUpdated(entry)]).toEqual([false, false])
})

test('an update leaves the note of the creation', () => {
  const side = new Side()
    .write(set({ x: 1, y: 1 }))
    .write(set({ x: 2 }))
    .write(unset('y'))
  expect([...side.entry.cells(notesTypeId).all()]).toMatchObject([[expect.anything(), [{ seq: 1 }]]])
})

test.each<[string, Edit]>([
  ['a deletion', remove],
  ['the removal of the last field', unset('x')],
])('nothing remains after %s', (_, edit) => {
  const side = new Side().write(set({ x: 1 }), keep)
  expect(maxNoteUpdates(side.entry).writes).toBe(3)
  expect(side.write(edit).entry.empty).toBe(true)
})

test('the note lasts as long as the values', () => {
  const side = new Side().write(set({ x: 1, y: 1 })).write(set({ x: 2, y: 2 }, 1_000))
  expect(hasExistenceNote(side.entry)).toBe(true)
  side.nowMs += 1_000
  expect(hasExistenceNote(side.write(unset('x')).entry)).toBe(false)
})

test.each([
  ['write', set({ x: 2 })],
  ['removal', unset('x')],
])('the %s of a field removes the note of its pick', (_, edit) => {
  const side = new Side().write(set({ x: 1, y: 1 }), keep)
  const kept = (): number => listNotes(side.entry.cells(notesTypeId), 'kept').length
  side.write(set({ y: 2 }))
  expect(kept()).toBe(1)
  side.write(edit)
  expect([kept(), hasExistenceNote(side.entry)]).toEqual([0, true])
})

test.each<[string, readonly Edit[], readonly Edit[], boolean]>([
  ['a deletion and an update', [remove], [set({ x: 1 })], true],
  ['two updates', [set({ y: 1 })], [set({ x: 1 })], false],
  ['two deletions', [remove], [remove], false],
  ['a deletion and an update that expires', [remove], [set({ x: 1 }, 1_000)], false],
  ['a lifetime and an update', [set({ x: 0, y: 0 }, 1_000)], [set({ x: 1 })], false],
  ['a lifetime and a new field', [set({ x: 0, y: 0 }, 1_000)], [set({ z: 1 })], false],
  ['a deletion and a new creation', [remove], [remove, set({ x: 1 })], false],
  ['the removal of one field and an update', [unset('y')], [set({ x: 1 })], false],
])('whether %s leave an entry that is deleted and updated', (_, left, right, expected) => {
  expect(merged(left, right).map(({ entry }) => isDeletedAndUpdated(entry))).toEqual([expected, expected])
})

test('an entry stays deleted and updated even if its surviving values are replaced', () => {
  const [side] = merged([remove], [set({ x: 1 })])
  expect(isDeletedAndUpdated(side.write(set({ z: 1 })).entry)).toBe(true)
  expect(isDeletedAndUpdated(side.write(set({ x: 2, z: 2 })).entry)).toBe(true)
})

test('concurrent removals can leave only notes, which a deletion removes', () => {
  const [side] = merged([unset('x')], [unset('y')])
  expect([side.entry.exists, side.entry.empty]).toEqual([false, false])
  expect(side.write(remove).entry.empty).toBe(true)
})

test('no read shows an entry that has only notes', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  space.record('a/real').set({ x: 1 })
  const stored = node.replica.open('s')
  node.replica.transact(stored, { nowMs: node.now(), agent: 'a', reason: undefined }, (change) => {
    for (const key of ['a/noted', 'b/noted']) noteExistence(change, stored.entry(key))
  })
  const expectHidden = async (): Promise<void> => {
    expect([space.has('a/noted'), space.read('a/noted'), await space.history('a/noted')]).toEqual([
      false,
      undefined,
      [],
    ])
    expect(await Array.fromAsync(space.entries(), ({ key }) => key)).toEqual(['a/real'])
    expect((await space.query({})).rows).toHaveLength(1)
    expect(await space.count()).toBe(1)
    expect((await listPrefixes(space, {})).prefixes).toEqual([{ prefix: 'a/', entries: 1 }])
  }
  await expectHidden()
  await space.record('a/real').set({ x: 2 }).durable
  await expectHidden()
  expect(space.as({ basedOn: '', local: true }).counter('a/noted').incr().changed).toBe(true)
})
