/** The people and agents of a session. Each records what it saw, what it did, and what it was told is saved. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Awareness } from 'y-protocols/awareness'
import * as Y from 'yjs'
import type { Prng } from '../../../src/base/prng.ts'
import type { TestCluster } from '../../cluster/cluster.ts'
import { connectEditor, type Protocol } from '../../support/service/yjs-clients.test-kit.ts'
import { markersIn, type Event } from './checker.ts'
import { bodyOf, editByQuote, editDoc, plainText, revisions, textsIn, type EditKind } from './edits.ts'

export const key = 'draft'

/** A writer who sees fewer paragraphs splits one, so that a long session does not empty the document. */
const minParagraphs = 10

export interface Role {
  readonly name: string
  readonly kind: 'person' | 'agent'
  readonly client: Protocol | 'bind' | 'replace'
}

/** What a writer needs from its session. */
export interface Stage {
  readonly fleet: TestCluster
  readonly space: string
  readonly signToken: (role: Role) => Promise<string>
  record(event: Omit<Event, 'atMs'>): void
}

interface Connection {
  readonly node: number
  isSaved(): boolean
  drop(): void
}

export class Writer {
  readonly role: Role
  /** Stays empty for an agent that uses `replace`. */
  readonly doc: Y.Doc = new Y.Doc()
  isAlive = true
  readonly #stage: Stage
  readonly #random: Prng
  #connection: Connection | undefined
  #unsaved: string[] = []
  #edits = 0
  #caret: Y.XmlText | undefined

  constructor(stage: Stage, role: Role, random: Prng) {
    this.#stage = stage
    this.role = role
    this.#random = random
  }

  /** The node that the writer uses, or undefined while it is offline. */
  get node(): number | undefined {
    return this.#connection?.node
  }

  get isSaved(): boolean {
    return this.#connection?.isSaved() === true
  }

  async connect(node: number): Promise<void> {
    this.disconnect()
    this.#connection = await this.#open(node)
    this.#record({ action: 'connects' })
  }

  /** Drops the connection without a goodbye. The writer keeps editing its own copy. */
  disconnect(): void {
    if (this.#connection === undefined) return
    if (this.isSaved) this.acknowledge()
    // Yjs discards deleted content. The writer cannot resend it, so no later acknowledgement covers it.
    const present = markersIn(plainText(bodyOf(this.doc)))
    this.#unsaved = this.#unsaved.filter((marker) => present.includes(marker))
    this.#record({ action: 'disconnects' })
    this.#connection.drop()
    this.#connection = undefined
  }

  /** Ends the writer, which therefore never resends an edit. */
  die(): void {
    this.disconnect()
    this.isAlive = false
  }

  /** Records that all insertions so far are saved. */
  acknowledge(): void {
    const acknowledged = this.#unsaved.splice(0)
    if (acknowledged.length > 0) this.#record({ action: `has saved ${acknowledged.join(' ')}`, acknowledged })
  }

  /** Edits in bursts until `signal` aborts. `revising` is the share of edits that are not typing. */
  async work(revising: number, signal: AbortSignal): Promise<void> {
    const random = this.#random
    while (this.isAlive && !signal.aborted) {
      await this.edit(random.chance(revising) ? random.pick(revisions) : 'type')
      const isPause = this.role.client === 'replace' || random.chance(0.25)
      if (isPause) this.#caret = undefined
      await sleep(random.below(isPause ? 900 : 120), undefined, { signal }).catch(() => undefined)
    }
  }

  async edit(kind: EditKind): Promise<void> {
    const marker = `${this.role.name}${++this.#edits}`
    if (this.role.client === 'replace') return this.#replace(kind, marker)
    if (this.isSaved) this.acknowledge()
    const texts = textsIn(bodyOf(this.doc))
    if (texts.length === 0) return
    const caret = texts.find((text) => text === this.#caret) ?? this.#random.pick(texts)
    this.#caret = caret
    const edit = this.doc.transact(() =>
      editDoc(caret, texts.length < minParagraphs ? 'split' : kind, marker, this.#random),
    )
    if (edit !== undefined) this.#record(edit)
    if (edit?.inserted !== undefined) this.#unsaved.push(marker)
  }

  async #replace(kind: EditKind, marker: string): Promise<void> {
    const { node } = this
    if (node === undefined) return
    let edit: ReturnType<typeof editByQuote>
    try {
      edit = editByQuote(await storedText(this.#stage, node), kind, marker, this.#random)
      if (edit === undefined) return
      await this.#text(node).replace(edit.saw, edit.replacement)
      this.#record({ ...edit, acknowledged: kind === 'type' ? [marker] : [] })
    } catch (error) {
      // The quotation is gone or ambiguous, or the edit would cross the border of a nested block.
      if (['invalid_argument', 'invalid_operation'].includes((error as { code: string }).code)) return
      if (this.#stage.fleet.member(node).isRunning) throw error
      if (edit !== undefined) this.#record({ ...edit, action: `${edit.action} (outcome unknown)` })
    }
  }

  async #open(node: number): Promise<Connection> {
    const { client } = this.role
    if (client === 'replace') return { node, isSaved: () => true, drop: () => undefined }
    if (client === 'bind') {
      const onError = ({ message }: Error): void => this.#record({ action: `fails: ${message}` })
      const binding = await this.#text(node).bind(this.doc, { onError })
      const drop = (): void => void binding.close({ timeoutMs: 0 }).catch(() => undefined)
      return { node, isSaved: () => !binding.hasUnsavedEdits, drop }
    }
    const { fleet, space, signToken } = this.#stage
    const token = await signToken(this.role)
    const resume = { doc: this.doc, awareness: new Awareness(this.doc) }
    const editor = connectEditor(client, fleet.url(node), { space, key, token, resume })
    const drop = (): void => {
      if (editor.endings.length > 0) this.#record({ action: `had been closed with ${editor.endings.join(', ')}` })
      editor.unplug()
      editor[Symbol.dispose]()
    }
    return { node, isSaved: () => editor.isSaved, drop }
  }

  #text(node: number) {
    const { fleet, space } = this.#stage
    return fleet.member(node).handle.space(space).as({ agent: this.role.name }).text(key)
  }

  #record(event: Omit<Event, 'atMs' | 'actor'>): void {
    const { name, kind, client } = this.role
    const place = this.node === undefined ? 'offline' : `node ${this.node}`
    this.#stage.record({ ...event, actor: `${name} (${kind}, ${client}, ${place})` })
  }
}

export async function storedText({ fleet, space }: Stage, node: number): Promise<string> {
  const entry = await fleet.member(node).handle.space(space).read(key)
  return (entry?.roots?.['default'] as string | undefined) ?? ''
}
