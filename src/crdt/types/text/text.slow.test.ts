import { describe, expect, test, vi } from 'vitest'
import * as Y from 'yjs'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { prng } from '../../../base/prng.ts'
import { encodeDelta, type Delta } from '../../delta.ts'
import type { Cells } from '../../crdt-type-interface.ts'
import { Replica as DocumentReplica, unread } from '../../../../test/support/crdt/types/documents.test-model.ts'
import { rootName, stateAsUpdate, MaterializedText, ydoc } from './materialized-text.ts'
import { text } from './text.ts'
import { binOf } from '../../type-helpers/materialized-document.ts'
import { checkUpdate, type Update } from './yjs-check.ts'
import { seeds } from '../../../../test/support/random-runs.ts'

class Replica extends DocumentReplica<string> {
  constructor(name: number, log: Delta[] = [], aheadMs: number = 0) {
    super(text, name, log, aheadMs)
  }

  insert(at: number, added: string): Delta | undefined {
    return this.do('insert', { at, text: added })
  }

  get text(): string {
    return this.value
  }
}

/** The reference: a new document from all live cells in random order, in which Yjs itself handles missing parts. */
function twin(cells: Cells, shuffle: () => number): Y.Doc {
  const updates: Uint8Array[] = []
  for (const [, siblings] of cells.all()) for (const { value } of siblings) updates.push(binOf(value) as Uint8Array)
  const doc = new Y.Doc()
  const mixed = updates.map((update) => ({ update, at: shuffle() })).sort((a, b) => a.at - b.at)
  // Apply everything twice, because Yjs 13.6.33 can lose an update that waited. It skips duplicates.
  for (let round = 0; round < 2; round++) for (const { update } of mixed) Y.applyUpdate(doc, update)
  return doc
}

const stateVector = (doc: Y.Doc): [number, number][] =>
  [...Y.decodeStateVector(Y.encodeStateVector(doc))].sort((a, b) => a[0] - b[0])

function client(): { doc: Y.Doc; text: Y.Text; updates: Uint8Array[] } {
  const doc = new Y.Doc()
  const updates: Uint8Array[] = []
  doc.on('update', (update: Uint8Array, from: unknown) => {
    if (from !== 'heard') updates.push(update)
  })
  return { doc, text: doc.getText(rootName), updates }
}

const failure = (run: () => unknown): unknown => {
  try {
    run()
  } catch (error) {
    return error instanceof SkeinError ? error.code : error
  }
  return undefined
}

describe('editing', () => {
  test('inserts and deletes at positions in UTF-16 units', () => {
    const a = new Replica(1)
    a.insert(0, 'helo')
    a.insert(3, 'l')
    a.insert(5, ' 😀')
    a.do('delete', { at: 0, count: 1 })
    expect(a.text).toBe('ello 😀')
    expect(text.read(a.cells).concurrent).toEqual([])
  })

  test('rejects positions outside the text or inside a character, and changes nothing', () => {
    const a = new Replica(1)
    a.insert(0, 'a😀')
    const before = a.state.encode()
    expect(failure(() => a.insert(4, 'x'))).toBe('out_of_range')
    expect(failure(() => a.insert(2, 'x'))).toBe('out_of_range')
    expect(failure(() => a.do('delete', { at: 2, count: 1 }))).toBe('out_of_range')
    expect(failure(() => a.do('delete', { at: 0, count: 2 }))).toBe('out_of_range')
    expect(failure(() => a.do('delete', { at: 1, count: 3 }))).toBe('out_of_range')
    expect(failure(() => a.insert(-1, 'x'))).toBe('invalid_argument')
    expect(failure(() => a.insert(0, '\ud800'))).toBe('invalid_argument')
    expect(failure(() => a.do('update', { update: 7 }))).toBe('invalid_argument')
    expect(failure(() => a.do('update', { update: '***' }))).toBe('invalid_argument')
    expect(a.state.encode()).toEqual(before)
    expect(a.text).toBe('a😀')
  })

  test('does not split a character from another replica, also after the materialized document was rebuilt', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    a.insert(0, 'a😀')
    b.hear(a.log)
    expect(failure(() => b.insert(2, 'x'))).toBe('out_of_range')
    expect(failure(() => b.insert(2, 'x'))).toBe('out_of_range')
    b.insert(3, 'x')
    expect(b.text).toBe('a😀x')
    // Positions count embeds of an editor, which the value does not show.
    const x = ydoc(b.cells)
    x.getText(rootName).insertEmbed(0, { image: 'x' })
    b.do('update', { update: Y.encodeStateAsUpdate(x) })
    expect(failure(() => b.insert(3, 'x'))).toBe('out_of_range')
    b.insert(2, 'y')
    expect(b.text).toBe('ay😀x')
  })

  test('typing does not read the whole text at each keystroke', () => {
    const read = vi.spyOn(Y.Text.prototype as { toString: () => string }, 'toString')
    const [a, b] = [new Replica(1), new Replica(2)]
    for (let at = 0; at < 50; at++) {
      a.insert(at, 'x')
      b.hear(a.log.slice(-1))
      expect(text.isContested?.(b.cells)).toBe(false)
    }
    const { length } = read.mock.calls
    read.mockRestore()
    expect(length).toBe(0)
    expect(b.text).toBe('x'.repeat(50))
  })

  test('an edit without effect writes nothing', () => {
    const a = new Replica(1)
    expect(a.insert(0, '')).toBeUndefined()
    expect(a.do('delete', { at: 0, count: 0 })).toBeUndefined()
    expect(a.do('update', { update: Y.encodeStateAsUpdate(new Y.Doc()) })).toBeUndefined()
    expect(a.count).toBe(0)
  })

  test('concurrent edits of two replicas are both kept, in the same order', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    a.insert(0, 'one three')
    b.hear(a.log)
    a.insert(4, 'two ')
    b.insert(9, ' four')
    b.do('delete', { at: 0, count: 3 })
    a.hear(b.log)
    b.hear(a.log)
    expect(a.text).toBe(' two three four')
    expect(b.text).toBe(a.text)
    expect(a.state.encode()).toEqual(b.state.encode())
  })

  test('several edits in one transaction are one delta, and a rollback leaves no trace', () => {
    const a = new Replica(1)
    a.insert(0, 'kept')
    const steps = [
      ['insert', { at: 0, text: 'ab' }],
      ['insert', { at: 1, text: '-' }],
      ['delete', { at: 0, count: 1 }],
    ] as const
    expect(() => a.all(steps, true)).toThrow('rolled back')
    expect(a.text).toBe('kept')
    const b = new Replica(2)
    a.all(steps, false)
    b.hear(a.log)
    expect([a.text, b.text, a.log.length]).toEqual(['-bkept', '-bkept', 2])
  })

  test('a first edit that is rolled back leaves no trace, even if the next one has the same timestamp', () => {
    const a = new Replica(1)
    const write = a.write()
    expect(() => a.all([['insert', { at: 0, text: 'lost' }]], true, write)).toThrow('rolled back')
    a.all([['insert', { at: 0, text: 'kept' }]], false, write)
    expect(a.text).toBe('kept')
  })
})

describe('a rejected operation', () => {
  test('leaves no trace in a transaction that continues without it', () => {
    const a = new Replica(1)
    const [x, y] = [client(), client()]
    x.doc.clientID = y.doc.clientID = 77
    x.text.insert(0, 'right')
    y.text.insert(0, 'wrong!')
    const z = client()
    z.doc.clientID = 78
    z.text.insert(0, 'half of it ')
    Y.applyUpdate(z.doc, y.updates[0] as Uint8Array)
    a.do('update', { update: x.updates[0] })
    const both = Y.encodeStateAsUpdate(z.doc)
    a.attempt(['update', { update: both }], ['insert', { at: 5, text: '!' }])
    expect(a.text).toBe('right!')
    expect(ydoc(a.cells).getText(rootName).toString()).toBe('right!')
  })
})

describe('Yjs clients', () => {
  test('two clients that edit concurrently through two replicas converge, with each other and with the replicas', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    const [x, y] = [client(), client()]
    x.text.insert(0, 'shared text')
    x.text.format(0, 6, { bold: true })
    a.do('update', { update: x.updates[0] })
    a.do('update', { update: Buffer.from(x.updates[1] as Uint8Array).toString('base64') })
    b.hear(a.log)
    Y.applyUpdate(y.doc, stateAsUpdate(b.cells), 'heard')
    expect(y.text.toDelta()).toEqual(x.text.toDelta())

    x.text.insert(6, ' and edited')
    y.text.delete(0, 3)
    y.text.insert(y.text.length, '!')
    for (const update of x.updates.slice(2)) a.do('update', { update })
    for (const update of y.updates) b.do('update', { update })
    a.insert(0, '> ')
    a.hear(b.log)
    b.hear(a.log)
    for (const { doc } of [x, y]) {
      const replica = doc === x.doc ? a : b
      Y.applyUpdate(doc, stateAsUpdate(replica.cells, Y.encodeStateVector(doc)), 'heard')
    }
    expect(x.text.toDelta()).toEqual(y.text.toDelta())
    expect([a.text, b.text]).toEqual([x.text.toString(), x.text.toString()])

    const plain = new Y.Doc()
    Y.applyUpdate(plain, stateAsUpdate(a.cells))
    expect(plain.getText(rootName).toDelta()).toEqual(x.text.toDelta())
    expect(stateVector(plain)).toEqual(stateVector(x.doc))
    expect(Y.encodeStateAsUpdate(plain)).toEqual(Y.encodeStateAsUpdate(x.doc))
    expect(stateVector(ydoc(b.cells))).toEqual(stateVector(x.doc))
  })

  test('an update with nothing new is a no-op, whole or in parts', () => {
    const a = new Replica(1)
    const x = client()
    x.text.insert(0, 'abc')
    x.text.delete(1, 1)
    for (const update of x.updates) expect(a.do('update', { update })).toBeDefined()
    for (const update of x.updates) expect(a.do('update', { update })).toBeUndefined()
    expect(a.do('update', { update: Y.encodeStateAsUpdate(x.doc) })).toBeUndefined()
    expect(a.do('update', { update: stateAsUpdate(a.cells) })).toBeUndefined()
    expect(a.count).toBe(2)
  })

  test("of an editor's update, only the new part is written, as the editor's own change", () => {
    const a = new Replica(1)
    a.insert(0, 'long ago '.repeat(100))
    a.do('delete', { at: 0, count: 5 })
    const theirs = ydoc(a.cells)
    const before = Y.encodeStateVector(theirs)
    theirs.getText(rootName).insert(3, 'new')
    theirs.getText(rootName).delete(10, 1)
    // With or without a state vector, an update of Yjs lists all deletions that ever happened.
    for (const update of [Y.encodeStateAsUpdate(theirs, before), Y.encodeStateAsUpdate(theirs)]) {
      const b = new Replica(2)
      b.hear(a.log)
      const { writes = [] } = b.do('update', { update }) ?? {}
      const updates = writes.map(({ value }) => checkUpdate(binOf(value as Uint8Array) as Uint8Array) as Update)
      expect(
        updates.flatMap(({ sections }) => sections.flatMap(({ structs }) => structs.map((struct) => struct.text))),
      ).toEqual(['new'])
      expect(updates.flatMap(({ deletions }) => deletions.map(({ length }) => length))).toEqual([1])
      expect(b.text).toBe(theirs.getText(rootName).toJSON())
    }
  })

  test("a peer's cell that lacks a predecessor waits, and shows once the missing part arrives", () => {
    const a = new Replica(1)
    const x = client()
    x.text.insert(0, 'one')
    x.text.insert(3, 'two')
    x.text.delete(0, 1)
    const [first, second, third] = x.updates
    a.raw(third)
    a.raw(second)
    expect(a.text).toBe('')
    expect(unread(a.cells, MaterializedText).map(({ reason }) => reason)).toEqual(['pending', 'pending'])
    a.do('update', { update: first })
    expect(a.text).toBe('netwo')
    expect(unread(a.cells, MaterializedText)).toEqual([])
  })

  test('other content of Yjs is replicated: other roots, embeds, XML, subdocuments', () => {
    const a = new Replica(1)
    const x = client()
    x.doc.getMap('map').set('k', { deep: [1, null, 'é'] })
    x.doc.getXmlFragment('xml').insert(0, [new Y.XmlElement('p')])
    x.doc.getMap('docs').set('inner', new Y.Doc({ guid: 'inner' }))
    x.text.insertEmbed(0, { image: 'x' })
    x.text.insert(1, 'after')
    for (const update of x.updates) a.do('update', { update })
    const mine = ydoc(a.cells)
    expect(a.text).toBe('after')
    expect(mine.getText(rootName).toDelta()).toEqual(x.text.toDelta())
    expect(mine.getMap('map').toJSON()).toEqual({ k: { deep: [1, null, 'é'] } })
    expect(mine.getXmlFragment('xml').toString()).toBe('<p></p>')
    expect([...mine.subdocs].map(({ guid }) => guid)).toEqual(['inner'])
    // Positions count embeds, as in Yjs.
    a.insert(1, '>')
    expect(a.text).toBe('>after')
  })

  test('documents of editors are read and edited, whatever they call their text', () => {
    const a = new Replica(1)
    const editor = new Y.Doc()
    editor.getText('codemirror').insert(0, 'let a = 1 // 😀')
    const paragraph = (words: string): Y.XmlElement => {
      const one = new Y.XmlElement('paragraph')
      one.insert(0, [new Y.XmlText(words)])
      return one
    }
    editor.getXmlFragment('default').insert(0, [paragraph('Refunds rose.'), paragraph('Why?')])
    a.do('update', { update: Y.encodeStateAsUpdate(editor) })
    const roots = (): unknown => text.read(a.cells).roots?.()
    expect(a.text).toBe('')
    expect(roots()).toEqual({ codemirror: 'let a = 1 // 😀', default: 'Refunds rose.\nWhy?' })
    a.do('replace', { find: 'a = 1', text: 'b = 22' })
    a.do('replace', { find: 'Refunds', text: 'Returns' })
    a.do('replace', { find: '', text: ' Nobody knows.' })
    expect(roots()).toEqual({ codemirror: 'let b = 22 // 😀', default: 'Returns rose.\nWhy? Nobody knows.' })
    Y.applyUpdate(editor, stateAsUpdate(a.cells))
    expect(editor.getText('codemirror').toJSON()).toBe('let b = 22 // 😀')
    expect(editor.getXmlFragment('default').toJSON()).toBe(
      '<paragraph>Returns rose.</paragraph><paragraph>Why? Nobody knows.</paragraph>',
    )
    for (const find of ['missing', 'o']) expect(() => a.do('replace', { find, text: '' })).toThrow('the passage')
  })

  test('changes to a returned document do not affect the entry', () => {
    const a = new Replica(1)
    a.insert(0, 'ours')
    const theirs = ydoc(a.cells)
    theirs.getText(rootName).insert(0, 'and theirs')
    expect(a.text).toBe('ours')
    a.do('update', { update: Y.encodeStateAsUpdate(theirs) })
    expect(a.text).toBe('and theirsours')
  })

  test('an update larger than a cell is split', () => {
    const a = new Replica(1)
    const x = client()
    x.text.insert(0, 'é😀x'.repeat(60_000))
    x.text.insert(5, 'y'.repeat(300))
    x.text.delete(70_000, 10)
    const whole = Y.encodeStateAsUpdate(x.doc)
    expect(whole.length).toBeGreaterThan(limits.valueBytes)
    a.do('update', { update: whole })
    expect(a.count).toBeGreaterThan(1)
    expect(a.text).toBe(x.text.toString())
    expect(a.do('update', { update: whole })).toBeUndefined()
    const plain = new Y.Doc()
    Y.applyUpdate(plain, stateAsUpdate(a.cells))
    expect(stateVector(plain)).toEqual(stateVector(x.doc))
  })

  test('an invalid state vector is rejected with a reason', () => {
    const a = new Replica(1)
    a.insert(0, 'x')
    expect(failure(() => stateAsUpdate(a.cells, new Uint8Array([255, 255])))).toBe('invalid_argument')
  })
})

test('long concurrent insertions at the same place are all kept', { tags: 'nightly' }, () => {
  const [a, b] = [new Replica(1), new Replica(2)]
  a.insert(0, 'end')
  b.hear(a.log)
  for (let i = 0; i < 2500; i++)
    for (const [writer, character] of [
      [a, 'a'],
      [b, 'b'],
    ] as const)
      writer.insert(0, character)
  const before = [...a.log]
  a.hear(b.log)
  b.hear(before)
  for (const { cells, text: all } of [a, b]) {
    expect(all).toHaveLength(5003)
    expect(unread(cells, MaterializedText)).toEqual([])
  }
  expect(b.text).toBe(a.text)
})

test('an editor that returns with many insertions at the start is not rejected, regardless of the order', () => {
  for (const [first, second] of [
    [10, 20],
    [20, 10],
  ]) {
    const a = new Replica(1)
    a.insert(0, 'end')
    const editors = [first, second].map((id) => {
      const doc = ydoc(a.cells)
      doc.clientID = id as number
      for (let i = 0; i < 1500; i++) doc.getText(rootName).insert(0, `${i}\n`)
      return doc
    })
    for (const doc of editors) a.do('update', { update: Y.encodeStateAsUpdate(doc) })
    const plain = new Y.Doc()
    for (const doc of editors.toSorted((x, y) => y.clientID - x.clientID))
      Y.applyUpdate(plain, Y.encodeStateAsUpdate(doc))
    expect(a.text).toBe(plain.getText(rootName).toJSON())
    expect(unread(a.cells, MaterializedText)).toEqual([])
  }
})

describe('compaction', () => {
  test('keeps the number of cells small, and readers see the same text', { tags: 'nightly' }, () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    const chance = prng(1)
    let max = 0
    for (let step = 0; step < 1500; step++) {
      const { length } = a.text
      if (length > 20 && chance.chance(0.3)) a.do('delete', { at: chance.below(length - 3), count: 3 })
      else a.insert(chance.below(length + 1), chance.pick(['x', 'word ', 'é']))
      max = Math.max(max, a.count)
    }
    expect(max).toBeLessThanOrEqual(250)
    b.hear(a.log)
    expect(b.text).toBe(a.text)
    expect(a.state.encode()).toEqual(b.state.encode())
    // All cells have one client id, in spite of copies and snapshots.
    expect(stateVector(ydoc(b.cells)).length).toBe(1)
  })

  test('a snapshot supersedes exactly what it contains, and concurrent edits stay', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    for (let i = 0; i < 50; i++) a.insert(i, 'a')
    b.hear(a.log)
    b.insert(50, ' from b')
    b.do('delete', { at: 0, count: 1 })
    for (let i = 0; i < 50; i++) a.insert(0, 'A')
    expect(a.count).toBeLessThan(60)
    const fold = a.log.find(({ clears }) => clears.length > 0)
    expect(fold?.clears[0]?.keep).toEqual([])
    b.hear(a.log)
    a.hear(b.log)
    expect(a.text).toBe(`${'A'.repeat(50)}${'a'.repeat(49)} from b`)
    expect(b.text).toBe(a.text)
    expect(a.state.encode()).toEqual(b.state.encode())
  })

  test(
    'with many concurrent writers, two rarely compact at the same time, and their compactions are not repeated',
    { tags: 'nightly' },
    () => {
      const writers = Array.from({ length: 6 }, (_, name) => new Replica(name + 1))
      for (let round = 0; round < 200; round++) {
        for (const writer of writers) for (let i = 0; i < 3; i++) writer.insert(writer.text.length, 'x')
        const deltas = writers.flatMap(({ log }) => log.slice(-3))
        for (const writer of writers) writer.hear(deltas)
      }
      const folds = writers.flatMap(({ log }) => log).filter(({ clears }) => clears.length > 0)
      expect(folds.length).toBeLessThan(50)
      expect(new Set(writers.map((writer) => writer.text)).size).toBe(1)
    },
  )

  test('a compaction by another replica does not rebuild the document', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    const docs = new Set<unknown>()
    for (let i = 0; i < 200; i++) {
      a.insert(0, 'a')
      if (i % 3 === 0) b.insert(b.text.length, 'b')
      b.hear(a.log.slice(-1))
      a.hear(b.log.slice(-1))
      expect(b.text).toBe(a.text)
      docs.add((b.cells.memo.value as { doc: Y.Doc }).doc)
    }
    expect(a.log.filter(({ clears }) => clears.length > 0).length).toBeGreaterThan(1)
    expect(docs.size).toBe(1)
  })

  test('lists unreadable and waiting cells in `keep`', () => {
    const [a, b] = [new Replica(1), new Replica(2, [], 500)]
    const x = client()
    x.text.insert(0, 'later')
    x.text.insert(5, ' more')
    const bad = b.raw(new Uint8Array([1, 200, 1]))
    b.raw('not even bytes')
    a.hear(b.log)
    const waiting = a.raw(x.updates[1])
    for (let i = 0; i < 100; i++) a.insert(i, 'a')
    const fold = a.log.find(({ clears }) => clears.length > 0)
    const dots = [bad, b.log[1], waiting].map((delta) => ({ origin: delta?.origin, seq: delta?.seq }))
    expect(fold?.clears[0]?.keep).toHaveLength(3)
    expect(fold?.clears[0]?.keep).toEqual(expect.arrayContaining(dots))
    b.hear(a.log)
    expect(unread(b.cells, MaterializedText).map(({ reason }) => reason)).toEqual(
      expect.arrayContaining(['malformed', 'malformed', 'pending']),
    )
    b.do('update', { update: x.updates[0] })
    a.hear(b.log)
    expect(a.text).toContain('later more')
    expect(b.text).toBe(a.text)
  })

  test('a long text that arrives when a compaction is due fits into its delta, and the next edit compacts', () => {
    const a = new Replica(1)
    for (let i = 0; i < 60; i++) a.insert(0, 'word ')
    const long = a.insert(0, 'x'.repeat(550 * 1024)) as Delta
    expect(encodeDelta(long).length).toBeLessThan(limits.deltaBytes)
    expect(long.clears).toEqual([])
    expect(a.insert(0, 'word ')?.clears).toHaveLength(1)
  })

  test('a document of any size is compacted in segments', { tags: 'nightly' }, () => {
    const a = new Replica(1)
    const line = `${'lorem ipsum dolor sit amet '.repeat(300)}\n`
    for (let i = 0; i < 130; i++) a.insert(0, line)
    expect(a.count).toBeLessThan(90)
    const b = new Replica(2)
    b.hear(a.log)
    expect(b.text).toBe(line.repeat(130))
    b.insert(5, '!')
    expect(b.text.length).toBe(line.length * 130 + 1)
  })

  test('a long insertion is split into parts that fit', () => {
    const a = new Replica(1)
    const long = '😀é'.repeat(70_000)
    a.insert(0, long)
    expect(a.text).toBe(long)
    expect(a.count).toBe(4)
  })
})

describe('deletion', () => {
  test('empties the text, and the new text shares nothing with the old one', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    a.insert(0, 'old life')
    b.hear(a.log)
    const [old] = stateVector(ydoc(a.cells))
    a.clear()
    expect([a.text, a.count]).toEqual(['', 0])
    a.insert(0, 'new')
    expect(a.text).toBe('new')
    expect(stateVector(ydoc(a.cells)).map(([id]) => id)).not.toContain(old?.[0])
    b.insert(8, ' goes on')
    b.hear(a.log)
    a.hear(b.log)
    // The late write of b depends on the deleted text, so it cannot be shown. It is not mixed into the new text.
    expect([a.text, b.text]).toEqual(['new', 'new'])
    expect(unread(a.cells, MaterializedText).map(({ reason }) => reason)).toEqual(['pending'])
  })

  test('a replica keeps its client id when its materialized document is lost, and a new epoch gets a new one', () => {
    const a = new Replica(1)
    a.insert(0, 'one ')
    a.cells.memo.value = undefined
    a.insert(4, 'two ')
    expect(stateVector(ydoc(a.cells)).length).toBe(1)
    const b = new Replica(2)
    b.hear(a.log)
    b.insert(8, 'three')
    expect(stateVector(ydoc(b.cells)).length).toBe(2)
    expect(b.text).toBe('one two three')
  })

  test('after a deletion by another replica and a concurrent edit, the old client ids are not used again', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    a.insert(0, 'old life')
    const old = ydoc(a.cells)
    b.hear(a.log)
    b.clear()
    const x = client()
    x.text.insert(0, 'stays ')
    a.do('update', { update: x.updates[0] })
    a.hear(b.log)
    expect(a.text).toBe('stays ')
    a.insert(0, 'new ')
    // An editor that still has the old text brings it back.
    a.do('update', { update: Y.encodeStateAsUpdate(old) })
    expect(a.text).toContain('new ')
    expect(a.text).toContain('old life')
  })
})

describe('hostile bytes', () => {
  test('are rejected by the writer, and nothing changes', () => {
    const a = new Replica(1)
    a.insert(0, 'safe')
    const before = a.state.encode()
    for (const bytes of [[], [1], [1, 1, 1, 0, 4], [0, 0, 0], [1, 255, 255, 255, 15, 1, 0, 0]]) {
      expect(failure(() => a.do('update', { update: new Uint8Array(bytes) }))).toBe('invalid_argument')
    }
    expect(a.state.encode()).toEqual(before)
    expect(a.text).toBe('safe')
  })

  test('a second content for the same units of a client is rejected by the writer', () => {
    const a = new Replica(1)
    const [x, y] = [client(), client()]
    x.doc.clientID = y.doc.clientID = 77
    x.text.insert(0, 'right')
    y.text.insert(0, 'wrong!')
    a.do('update', { update: x.updates[0] })
    expect(failure(() => a.do('update', { update: y.updates[0] }))).toBe('invalid_argument')
    expect(a.text).toBe('right')
  })

  test('a character that an editor has cut in two is not a second content, and all replicas read the same', () => {
    const [a, b] = [new Replica(1), new Replica(2)]
    const x = client()
    x.text.insert(0, 'so 😀!')
    a.do('update', { update: Y.encodeStateAsUpdate(x.doc) })
    // A diff by UTF-16 units changes 😀 to 😃 like this, because both start with the same unit.
    x.text.delete(4, 1)
    x.text.insert(4, '\ude03')
    b.do('update', { update: Y.encodeStateAsUpdate(x.doc) })
    a.hear(b.log)
    b.hear(a.log)
    expect([a.text, b.text]).toEqual([x.text.toString(), x.text.toString()].map((text) => text.toWellFormed()))
    expect([...unread(a.cells, MaterializedText), ...unread(b.cells, MaterializedText)]).toEqual([])
    for (const update of x.updates) expect(a.do('update', { update })).toBeUndefined()
    // In Yjs, formatting without effect also cuts the character, but only in the document of that editor.
    const [c, d] = [new Replica(3), new Replica(4)]
    const y = client()
    y.text.insert(0, '😀')
    c.do('update', { update: y.updates[0] })
    y.text.format(1, 1, { bold: null })
    d.do('update', { update: Y.encodeStateAsUpdate(y.doc) })
    c.hear(d.log)
    d.hear(c.log)
    expect([c.text, d.text]).toEqual(['\ufffd\ufffd', '\ufffd\ufffd'])
  })

  test('two contents for the same units read the same on every replica, in any order', () => {
    const [a, b, c] = [new Replica(1), new Replica(2, [], 10), new Replica(3)]
    const [x, y] = [client(), client()]
    x.doc.clientID = y.doc.clientID = 77
    x.text.insert(0, 'right')
    y.text.insert(0, 'wrong!')
    a.do('update', { update: x.updates[0] })
    b.do('update', { update: y.updates[0] })
    expect(b.text).toBe('wrong!')
    a.hear(b.log)
    b.hear(a.log)
    c.hear([...b.log, ...a.log])
    expect([a.text, b.text, c.text]).toEqual(['right', 'right', 'right'])
    b.insert(0, '> ')
    a.hear(b.log)
    c.hear(b.log)
    expect([a.text, b.text, c.text]).toEqual(['> right', '> right', '> right'])
    expect(unread(c.cells, MaterializedText)).toEqual([{ dot: { origin: b.origin, seq: 1 }, reason: 'clash' }])
    for (let i = 0; i < 100; i++) c.insert(0, 'c')
    expect(c.count).toBeLessThan(90)
    a.hear(c.log)
    expect(a.text).toBe(`${'c'.repeat(100)}> right`)
  })
})

describe('the materialized document', () => {
  test('is rebuilt when one of its cells has other bytes now', () => {
    const updateWith = (content: string): Uint8Array => {
      const editor = client()
      editor.text.insert(0, content)
      return editor.updates[0] as Uint8Array
    }
    const [a, b] = [new Replica(1), new Replica(1)]
    a.raw(updateWith('one'), 'here')
    b.raw(updateWith('other'), 'here')
    expect([a.text, b.text]).toEqual(['one', 'other'])
    // The same path and dot, as after a rollback within the same millisecond.
    b.cells.memo.value = a.cells.memo.value
    expect(b.text).toBe('other')
  })

  test('always equals a document that is rebuilt from the cells', { tags: 'nightly' }, () => {
    for (const seed of seeds(3, 12)) {
      const chance = prng(seed)
      const log: Delta[] = []
      const replicas = [1, 2, 3].map((name) => new Replica(name, log, name * 7))
      const clients = [client(), client()]
      const lives = chance.chance(0.5)
      for (let step = 0; step < 150; step++) {
        const replica = chance.pick(replicas)
        const before = replica.text
        const { length } = before
        const at = chance.below(length + 1)
        const roll = chance.below(100)
        if (roll < 40) {
          const added = chance.pick(['a', 'bc', 'def '])
          replica.insert(at, added)
          expect(replica.text).toBe(before.slice(0, at) + added + before.slice(at))
        } else if (roll < 55) {
          const count = chance.below(Math.min(4, length - at + 1))
          replica.do('delete', { at, count })
          expect(replica.text).toBe(before.slice(0, at) + before.slice(at + count))
        } else if (roll < 70) {
          const editor = chance.pick(clients)
          if (chance.chance(0.5)) {
            Y.applyUpdate(editor.doc, stateAsUpdate(replica.cells, Y.encodeStateVector(editor.doc)), 'heard')
          }
          editor.text.insert(chance.below(editor.text.length + 1), chance.pick(['X', 'YZ']))
          if (chance.chance(0.3)) editor.text.delete(0, Math.min(2, editor.text.length))
          // Sometimes updates arrive out of order, and sometimes they are delayed.
          while (editor.updates.length > 0 && chance.chance(0.8)) {
            const [update] = editor.updates.splice(chance.below(editor.updates.length), 1)
            const rejection = failure(() => replica.do('update', { update }))
            expect([undefined, 'update_incomplete']).toContain(rejection)
            if (rejection !== undefined) replica.raw(update)
          }
        } else if (roll < 75) replica.cells.memo.value = undefined
        else if (roll < 78 && lives) replica.clear()
        else if (roll < 84) {
          expect(() => replica.all([['insert', { at: 0, text: 'never' }]], true)).toThrow('rolled back')
        } else replica.hear(chance.chance(0.5) ? log : log.filter(() => chance.chance(0.7)))
        expect(replica.text).toBe(ydoc(replica.cells).getText(rootName).toString())
        if (step % 10 > 0) continue
        const slow = twin(replica.cells, () => chance.uint32())
        expect(replica.text).toBe(slow.getText(rootName).toString())
      }
      for (const replica of replicas) replica.hear(log)
      const [first, ...others] = replicas as [Replica, ...Replica[]]
      for (const other of others) {
        expect(other.text).toBe(first.text)
        expect(other.state.encode()).toEqual(first.state.encode())
        expect(stateVector(ydoc(other.cells))).toEqual(stateVector(ydoc(first.cells)))
      }
    }
  })
})
