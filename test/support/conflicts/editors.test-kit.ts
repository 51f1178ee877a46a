/** Yjs clients that edit a text on the in-memory replicas of `conflicts.test-kit.ts`. */
import { expect } from 'vitest'
import * as Y from 'yjs'
import { editorReason, type TypeOperation } from '../../../src/crdt/crdt-type-interface.ts'
import { stateAsUpdate } from '../../../src/crdt/types/text/materialized-text.ts'
import { text } from '../../../src/crdt/types/text/text.ts'
import type { History, Site } from './conflicts.test-kit.ts'

export const key = 'd'

/** Runs an operation on the text, and returns its result. */
export function run(history: History, site: Site, agent: string, name: string, args: object, reason?: string): unknown {
  const operation = text.operations[name] as TypeOperation
  const { result } = site.replica.transact(site.space, { nowMs: ++history.nowMs, agent, reason }, (change) =>
    change.run(site.space.entry(key), text, operation, args as Record<string, unknown>),
  )
  site.step()
  return result
}

/** Returns the document as a new client would receive it. */
export function documentAt(site: Site): Y.Doc {
  const doc = new Y.Doc()
  Y.applyUpdate(doc, stateAsUpdate(site.space.entry(key).cells(text.id)))
  return doc
}

/** A person's editor or, with `isAgent`, an agent that edits its own Y.Doc. */
export class YjsClient {
  readonly doc: Y.Doc = new Y.Doc()
  readonly #history: History
  readonly #agent: string
  readonly #reason: string | undefined
  #site: Site | undefined

  constructor(history: History, site: Site, agent: string, isAgent: boolean = false) {
    this.#history = history
    this.#agent = agent
    this.#reason = isAgent ? undefined : editorReason
    this.doc.clientID = 1000 + history.written.length * 100 + agent.charCodeAt(0)
    this.doc.on('update', (update, origin) => {
      if (origin !== this && this.#site !== undefined) this.#send(this.#site, { update })
    })
    this.connect(site)
  }

  get text(): Y.Text {
    return this.doc.getText('text')
  }

  /** The root that Tiptap edits. */
  get fragment(): Y.XmlFragment {
    return this.doc.getXmlFragment('default')
  }

  /** Exchanges both differences with a node, as the Yjs sync protocol does. */
  connect(site: Site): void {
    const update = Y.encodeStateAsUpdate(this.doc, Y.encodeStateVector(documentAt(site)))
    this.#send(site, { update, stateVector: Y.encodeStateVector(this.doc) })
    this.#site = site
    this.pull()
  }

  disconnect(): void {
    this.#site = undefined
  }

  pull(): void {
    Y.applyUpdate(this.doc, stateAsUpdate((this.#site as Site).space.entry(key).cells(text.id)), this)
  }

  /** Replaces a passage one key at a time: backspaces, then characters. */
  retype(passage: string, replacement: string, target: Y.Text = this.text): void {
    const plain = (target.toDelta() as { insert: string }[]).map(({ insert }) => insert).join('')
    const at = plain.indexOf(passage)
    expect(at).toBeGreaterThanOrEqual(0)
    for (let left = passage.length; left > 0; left--) target.delete(at + left - 1, 1)
    for (let typed = 0; typed < replacement.length; typed++) target.insert(at + typed, replacement.charAt(typed))
  }

  #send(site: Site, args: object): void {
    run(this.#history, site, this.#agent, 'update', args, this.#reason)
  }
}

export function paragraph(...delta: readonly object[]): Y.XmlElement {
  const element = new Y.XmlElement('paragraph')
  const content = new Y.XmlText()
  content.applyDelta([...delta])
  element.insert(0, [content])
  return element
}

export function textOfParagraph(client: YjsClient, index: number): Y.XmlText {
  return (client.fragment.get(index) as Y.XmlElement).get(0) as Y.XmlText
}

/** Writes to a root of its own until every earlier edit has been compacted into a snapshot. */
export function compact(history: History, site: Site): void {
  const filler = new YjsClient(history, site, 'filler')
  const cells = (): readonly string[] =>
    [...site.space.entry(key).cells(text.id).all()].flatMap(([, all]) => all.map(({ agent }) => agent))
  for (let count = 0; cells().some((agent) => agent !== 'filler'); count++) {
    expect(count).toBeLessThan(2000)
    filler.doc.getMap('filler').set('count', count)
  }
}
