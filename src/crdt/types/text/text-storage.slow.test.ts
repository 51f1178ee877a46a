/** How a text stores the documents of editors: memory, authors, forged client ids, incomplete updates and large values. */
import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
import { Replica, unread } from '../../../../test/support/crdt/types/documents.test-model.ts'
import { prng } from '../../../base/prng.ts'
import type { Delta } from '../../delta.ts'
import { materializeDocument } from '../../type-helpers/materialized-document.ts'
import { MaterializedText, materializeText, stateAsUpdate, ydoc } from './materialized-text.ts'
import { text } from './text.ts'
import { checkUpdate, type Update } from './yjs-check.ts'

class Node extends Replica<string> {
  constructor(name: number, log: Delta[] = []) {
    super(text, name, log, name * 100_000)
  }

  get copy(): MaterializedText {
    return materializeDocument(this.cells, MaterializedText)
  }

  update(agent: string, update: Uint8Array): Delta | undefined {
    this.agent = agent
    return this.do('update', { update })
  }

  append(agent: string, added: string): void {
    this.agent = agent
    this.do('insert', { at: this.copy.root.length, text: added })
  }

  /** Makes edits that change nothing in the end, until the node compacts. */
  compact(): void {
    this.agent = 'filler'
    for (let round = 0; round < 1000; round++) {
      const deltas = [this.do('insert', { at: 0, text: '.' }), this.do('delete', { at: 0, count: 1 })]
      if (deltas.some((delta) => delta?.clears.length === 1)) return
    }
    throw new Error('the node does not compact')
  }

  evict(): void {
    this.cells.memo.value = undefined
  }

  /** The visible text, as runs of `agent:text`. */
  get byAuthor(): string[] {
    const runs: [string | undefined, string][] = []
    for (let item = this.copy.root._start; item !== null; item = item.right) {
      if (item.deleted) continue
      const spans = materializeText(this.cells).authors.spans(item.id.client)
      for (const [offset, unit] of (item.content.getContent() as string[]).entries()) {
        const at = item.id.clock + offset
        const agent = spans.find(({ clock, end }) => clock <= at && at < end)?.agent
        const last = runs.at(-1)
        if (last !== undefined && last[0] === agent) last[1] += unit
        else runs.push([agent, unit])
      }
    }
    return runs.map((run) => run.join(':'))
  }
}

/** A Yjs client that synchronises as the stock providers do. */
class Editor {
  readonly doc = new Y.Doc()
  readonly agent: string

  constructor(agent: string, client: number) {
    this.agent = agent
    this.doc.clientID = client
  }

  get text(): string {
    return this.doc.getText('text').toJSON()
  }

  edit(make: (doc: Y.Doc) => void): Uint8Array {
    let update: Uint8Array = new Uint8Array(0)
    this.doc.once('update', (emitted: Uint8Array) => (update = emitted))
    this.doc.transact(() => make(this.doc))
    return update
  }

  append(added: string): Uint8Array {
    return this.edit((doc) => doc.getText('text').insert(this.text.length, added))
  }

  sync(node: Node): void {
    node.update(this.agent, Y.encodeStateAsUpdate(this.doc, Y.encodeStateVector(node.copy.doc)))
    Y.applyUpdate(this.doc, stateAsUpdate(node.cells, Y.encodeStateVector(this.doc)))
  }
}

/** Returns an editor that has the node's document, and writes under another's client id. */
function forger(node: Node, client: number): Editor {
  const thief = new Editor('thief', 999)
  thief.sync(node)
  thief.doc.clientID = client
  return thief
}

function exchange(...nodes: Node[]): void {
  const log = nodes.flatMap((node) => node.log)
  for (const node of nodes) node.hear(log)
}

const shape = (x: number): object => ({
  id: 'shape:1',
  type: 'geo',
  x,
  y: 120.5,
  props: { text: 'a label'.repeat(30) },
})

describe('memory', () => {
  test('overwritten values stop counting, on the writer and on a receiver', () => {
    const [a, b] = [new Node(1), new Node(2)]
    const ada = new Editor('ada', 7)
    for (let x = 0; x < 200; x++) {
      const move = ada.edit((doc) => doc.getMap('shapes').set('one', shape(x)))
      b.hear([a.update('ada', move) as Delta])
      // The moves add up to 200 KB.
      for (const { copy } of [a, b]) expect(copy.memoryBytes).toBeLessThan(100_000)
    }
    expect(b.copy.doc.getMap('shapes').get('one')).toEqual(shape(199))
  })

  test('a document too large for a snapshot does not keep overwritten values in its segments', () => {
    const a = new Node(1)
    const ada = new Editor('ada', 7)
    const put = (key: string, value: unknown): unknown =>
      a.update(
        'ada',
        ada.edit((doc) => doc.getMap('board').set(key, value)),
      )
    for (let at = 0; at < 5; at++) put(`image-${at}`, 'x'.repeat(150_000))
    for (let x = 0; x < 250; x++) put('one', [x, 'y'.repeat(2000)])
    const stored = [...a.copy.all()].reduce((sum, { value }) => sum + value.length, 0)
    expect(stored - 5 * 150_000).toBeLessThan(250_000)
    a.evict()
    expect(Buffer.compare(stateAsUpdate(a.cells), Y.encodeStateAsUpdate(ada.doc))).toBe(0)
    expect(materializeText(a.cells).authors.spans(7)).toEqual([{ agent: 'ada', clock: 0, end: 255 }])
  })

  test('JSON is estimated at a few times its encoded size', () => {
    const a = new Node(1)
    const update = new Editor('ada', 7).edit((doc) => {
      for (let x = 0; x < 50; x++) doc.getMap('shapes').set(`s${x}`, shape(x))
    })
    a.update('ada', update)
    expect(a.copy.memoryBytes / update.length).toBeGreaterThan(2)
    expect(a.copy.memoryBytes / update.length).toBeLessThan(5)
  })
})

describe('authors', () => {
  test('each agent has its own client id, and the record survives compaction on every replica', () => {
    const [a, b] = [new Node(1), new Node(2)]
    a.append('planner', 'one ')
    a.append('coder', 'two ')
    const ada = new Editor('ada', 7)
    ada.sync(a)
    a.update('ada', ada.append('three '))
    a.evict()
    a.append('planner', 'four')
    const { authors } = materializeText(a.cells)
    expect([...authors.clients()].map((client) => authors.ownerOf(client) ?? '').sort()).toEqual([
      'ada',
      'coder',
      'planner',
    ])

    a.compact()
    exchange(a, b)
    b.compact()
    exchange(a, b)
    for (const node of [a, b]) {
      node.evict()
      expect(node.byAuthor).toEqual(['planner:one ', 'coder:two ', 'ada:three ', 'planner:four'])
    }
  })
})

describe("another agent's client id", () => {
  function start(): { a: Node; b: Node; ada: Editor } {
    const [a, b] = [new Node(1), new Node(2)]
    const ada = new Editor('ada', 7)
    a.update('ada', ada.append('Pay '))
    exchange(a, b)
    return { a, b, ada }
  }

  test('a forgery is attributed to its sender, and different content under the same ids is rejected', () => {
    const { a, ada } = start()
    a.update('thief', forger(a, 7).append('none'))
    expect(() => a.update('ada', ada.append('today'))).toThrow('two writers use one client id')
    expect(a.byAuthor).toEqual(['ada:Pay ', 'thief:none'])
  })

  test.each([
    [false, false],
    [true, false],
    [false, true],
    [true, true],
  ])('replicas agree after a partition (compacted: forgery %s, original %s)', (isForgeryCompacted, isOwnCompacted) => {
    const { a, b, ada } = start()
    // The forgery has the earlier timestamp. Map values are content that a clash check does not compare.
    const write = (word: string) => (doc: Y.Doc) => {
      doc.getMap('terms').set('amount', word)
    }
    a.update('thief', forger(a, 7).edit(write('none')))
    b.update('ada', ada.edit(write('nine')))
    if (isForgeryCompacted) a.compact()
    if (isOwnCompacted) b.compact()
    const check = (): void => {
      exchange(a, b)
      expect(a.copy.doc.getMap('terms').toJSON()).toEqual(b.copy.doc.getMap('terms').toJSON())
    }
    check()
    a.compact()
    a.evict()
    check()
  })

  test('a client resends the edits of others that a node lacks, and they return to their author when they arrive', () => {
    const { a, b, ada } = start()
    a.update('ada', ada.append('today'))
    const bob = new Editor('bob', 8)
    bob.sync(a)
    bob.append(', please')
    bob.sync(b)
    expect(b.byAuthor).toEqual(['ada:Pay ', 'bob:today, please'])
    exchange(a, b)
    for (const node of [a, b]) expect(node.byAuthor).toEqual(['ada:Pay today', 'bob:, please'])
    expect(Y.encodeStateVector(b.copy.doc)).toEqual(Y.encodeStateVector(bob.doc))
  })

  test("an update cannot wait for the owner's future edits", () => {
    const { a, ada } = start()
    const thief = forger(a, 7)
    // Make the forgery depend on an edit that is never sent.
    Y.applyUpdate(thief.doc, new Editor('thief', 9).append('unsent'))
    const content = thief.append('x'.repeat(100))
    const deletion = thief.edit((doc) => doc.getText('text').delete(10, 100))
    for (const trap of [content, deletion, Y.mergeUpdates([content, deletion])]) {
      expect(() => a.update('thief', trap)).toThrow(expect.objectContaining({ code: 'update_incomplete' }))
    }
    a.update('ada', ada.append('today'))
    expect(a.value).toBe('Pay today')
  })

  test.each([1, 2, 3])('replicas converge, whatever is forged (seed %i)', (seed) => {
    const chance = prng(seed)
    const { a, b, ada } = start()
    for (let step = 0; step < 60; step++) {
      const node = chance.pick([a, b])
      const roll = chance.below(100)
      if (roll < 30) node.update('thief', forger(node, 7).append('X'.repeat(1 + chance.below(4))))
      else if (roll < 70) {
        ada.append(chance.pick(['a', 'bc', 'def']))
        node.update('ada', Y.encodeStateAsUpdate(ada.doc, Y.encodeStateVector(node.copy.doc)))
      } else if (roll < 74) node.compact()
      else if (roll < 80) node.evict()
      else exchange(a, b)
    }
    exchange(a, b)
    expect([b.value, ydoc(a.cells).getText('text').toJSON()]).toEqual([a.value, a.value])
  })
})

describe('updates that lack a predecessor', () => {
  /** Returns the first edit of a new client, and `count` edits that depend on it. */
  function orphans(client: number, count: number): [Uint8Array, Uint8Array[]] {
    const editor = new Editor('any', client)
    return [editor.append('>'), Array.from({ length: count }, () => editor.append('x'))]
  }
  const incomplete: unknown = expect.objectContaining({ code: 'update_incomplete' })

  test('are rejected, and leave nothing behind', () => {
    const a = new Node(1)
    a.append('bot', 'one')
    const { copy } = a
    for (const update of orphans(7, 3)[1]) expect(() => a.update('ada', update)).toThrow(incomplete)
    expect(a.copy).toBe(copy)
    expect(a.log).toHaveLength(1)
  })

  test("are left out of a client's whole state, and the rest of that state is kept", () => {
    const a = new Node(1)
    const ada = new Editor('ada', 8)
    ada.append('mine')
    Y.applyUpdate(ada.doc, orphans(7, 1)[1][0] as Uint8Array)
    const state = checkUpdate(Y.encodeStateAsUpdate(ada.doc)) as Update
    expect(state.sections).toHaveLength(2)
    a.update('ada', a.copy.completePart(a.cells, state).bytes)
    expect([a.value, unread(a.cells, MaterializedText)]).toEqual(['mine', []])
  })
})

describe('a value larger than a cell', () => {
  const image = `data:image/png;base64,${'iVBORw0K'.repeat(37_500)}`
  const kinds: Record<string, (doc: Y.Doc) => void> = {
    'a map value': (doc) => void doc.getMap('files').set('a', { dataURL: image }),
    'an embed': (doc) => doc.getText('text').insertEmbed(0, { image }),
    bytes: (doc) => doc.getArray('list').push([new Uint8Array(800_000).fill(7)]),
  }

  test.each(Object.entries(kinds))('%s is stored, replicated and reloaded', (_, make) => {
    const [a, b] = [new Node(1), new Node(2)]
    const ada = new Editor('ada', 7)
    const update = ada.edit(make)
    a.update('ada', update)
    expect(a.update('ada', update)).toBeUndefined()
    a.update('ada', ada.append('after'))
    exchange(a, b)
    a.evict()
    for (const node of [a, b]) expect(Buffer.compare(stateAsUpdate(node.cells), Y.encodeStateAsUpdate(ada.doc))).toBe(0)
  })

  test('survives when its author and another editor deliver it to different nodes', () => {
    const [a, b] = [new Node(1), new Node(2)]
    const ada = new Editor('ada', 7)
    const update = ada.edit(kinds['a map value'] as (doc: Y.Doc) => void)
    a.update('ada', update)
    b.update('bob', update)
    a.update('ada', ada.append('after'))
    exchange(a, b)
    for (const node of [a, b]) expect(Buffer.compare(stateAsUpdate(node.cells), Y.encodeStateAsUpdate(ada.doc))).toBe(0)
  })

  test('survives a snapshot', () => {
    const [a, b] = [new Node(1), new Node(2)]
    const ada = new Editor('ada', 7)
    a.update('ada', ada.edit(kinds['a map value'] as (doc: Y.Doc) => void))
    for (let at = 0; at < 100 && a.log.at(-1)?.clears.length === 0; at++) {
      a.update(
        'ada',
        ada.edit((doc) => doc.getMap('files').set('note', `${at}`.repeat(5000))),
      )
    }
    exchange(a, b)
    expect(b.count).toBeLessThan(8)
    expect(Buffer.compare(stateAsUpdate(b.cells), Y.encodeStateAsUpdate(ada.doc))).toBe(0)
  })
})
