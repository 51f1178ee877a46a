/**
 * The live feed of a text's Yjs updates, on which editors' sockets and bound `Y.Doc`s are built.
 *
 * Normally a feed forwards the bytes of each edit as they are. It sends a difference instead, computed from the
 * document, when the edits are unknown (after a snapshot merge) or when some cell is not fully in the document. A
 * subscriber therefore receives exactly the content that the node's own readers see, and never a faulty update.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { documentInvalid } from '../../crdt/type-helpers/materialized-document.ts'
import * as sync from '../text-sync.ts'
import { stateAsUpdate, stateVectorOf } from '../../crdt/types/text/materialized-text.ts'
import { text } from '../../crdt/types/text/text.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Receipt } from '../../node/api/receipt.ts'
import { entryVersion } from '../../node/api/untyped-entry-read.ts'
import type { NodeCore } from '../../node/driver/node-core-interface.ts'

export interface TextListener {
  /**
   * Called with each later edit, as a Yjs update in format V1. If `mayEcho` is true, it may repeat content that was
   * already delivered, or that this subscriber wrote.
   */
  update(update: Uint8Array, mayEcho: boolean): void
  /** Called once if the subscription ends by itself: the entry or its space was deleted, or the node closed. */
  end(error: SkeinError): void
}

export interface TextWriteOptions {
  /** Set if the update holds the offline edits of a reconnecting editor: the Yjs state vector of all that it had seen. */
  readonly clientVector?: Uint8Array | undefined
}

/** Runs the `update` operation of a text on behalf of a subscriber. */
export type WriteUpdate = (update: Uint8Array, options: TextWriteOptions) => Receipt<unknown>

type FeedHost = Pick<NodeCore, 'replica'>

interface Edit {
  readonly update: Uint8Array
  /** The subscription that wrote the edit, and so has it already. */
  readonly writer: TextSubscription | undefined
  readonly isDifference?: boolean
}

/** The subscriptions to one text. The document is pinned in memory while there are any. */
export class TextFeed {
  readonly #node: FeedHost
  readonly #space: Space
  readonly #key: string
  readonly #onEmpty: () => void
  readonly #unpin: () => void
  readonly #listeners = new Map<TextSubscription, TextListener>()
  /** The edit that a subscription is writing. */
  #writing: Edit | undefined
  #edits: Edit[] = []
  #isScheduled = false
  #needsDifference = false
  #hadUnreadCells: boolean
  #hadContent: boolean
  /** A state of the document that every subscriber has: its Yjs state vector, and the entry's version. */
  #baseline: { readonly vector: Uint8Array; readonly version: string }

  constructor(node: FeedHost, space: Space, key: string, onEmpty: () => void) {
    this.#node = node
    this.#space = space
    this.#key = key
    this.#onEmpty = onEmpty
    const { cells } = this
    this.#hadUnreadCells = sync.hasUnreadCells(cells)
    this.#hadContent = !cells.empty
    this.#baseline = { vector: stateVectorOf(cells), version: this.#version }
    this.#unpin = space.entries.pin(key)
  }

  get cells(): Cells {
    return this.#node.replica.read(this.#space).entry(this.#key).cells(text.id)
  }

  get #version(): string {
    return entryVersion(this.#node.replica.read(this.#space).entry(this.#key))
  }

  add(subscription: TextSubscription, listener: TextListener): void {
    this.#listeners.set(subscription, listener)
  }

  has(subscription: TextSubscription): boolean {
    return this.#listeners.has(subscription)
  }

  remove(subscription: TextSubscription): void {
    if (!this.#listeners.delete(subscription) || this.#listeners.size > 0) return
    this.#unpin()
    this.#onEmpty()
  }

  applied(delta: AppliedDelta['delta']): void {
    const { updates, isDeletion } = sync.textChangeOf(delta, this.#key)
    if (isDeletion) return this.end(this.#deletionError())
    const writer = this.#writing?.writer
    if (updates === undefined && writer === undefined) this.#needsDifference = true
    for (const update of updates ?? []) this.#edits.push({ update, writer })
    this.#schedule()
  }

  /** Calls `write`, which writes the edit, and queues the edit for all subscribers but its writer. */
  write(edit: Edit, write: () => Receipt<unknown>): Receipt<unknown> {
    const { length } = this.#edits
    this.#writing = edit
    try {
      const receipt = write()
      // An update that spans several deltas is complete in none of them.
      if (receipt.changed && this.#edits.length === length)
        this.#edits.push({ ...edit, update: new Uint8Array(edit.update) })
      return receipt
    } finally {
      this.#writing = undefined
    }
  }

  merged(): void {
    this.#needsDifference = true
    this.#schedule()
  }

  end(error: SkeinError): void {
    for (const [subscription, listener] of this.#listeners) {
      this.remove(subscription)
      queueMicrotask(() => listener.end(error))
    }
  }

  /** Listeners run after the current step of the replica, so that they can read and write. */
  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    queueMicrotask(() => this.flush())
  }

  flush(): void {
    while (this.#isScheduled) this.#deliver()
  }

  #deliver(): void {
    this.#isScheduled = false
    if (this.#listeners.size === 0) return
    let edits: readonly Edit[]
    try {
      edits = this.#takeEdits()
    } catch (error) {
      return this.end(error instanceof SkeinError ? error : documentInvalid('Yjs cannot read the document', error))
    }
    for (const { update, writer, isDifference = false } of edits) {
      for (const [subscription, listener] of this.#listeners) {
        if (subscription !== writer) listener.update(update, isDifference)
      }
    }
  }

  /** Returns what the subscribers lack. Throws if the document has lost content that they have. */
  #takeEdits(): readonly Edit[] {
    const { cells } = this
    if (cells.empty && this.#hadContent) throw this.#deletionError()
    const hasUnreadCells = sync.hasUnreadCells(cells)
    const needsDifference = this.#needsDifference || hasUnreadCells || this.#hadUnreadCells
    const edits = this.#edits
    this.#edits = []
    this.#needsDifference = false
    this.#hadUnreadCells = hasUnreadCells
    this.#hadContent = !cells.empty
    return needsDifference ? this.#advanceBaseline(cells) : edits
  }

  #advanceBaseline(cells: Cells): readonly Edit[] {
    const before = this.#baseline
    const version = this.#version
    if (version === before.version) return []
    this.#baseline = { vector: stateVectorOf(cells), version }
    if (!sync.coversVector(this.#baseline.vector, before.vector)) {
      throw new SkeinError('replica_behind', `${this.#key} no longer has all the edits that it had: sync it again`)
    }
    return [{ update: stateAsUpdate(cells, before.vector), writer: undefined, isDifference: true }]
  }

  #deletionError(): SkeinError {
    return new SkeinError('not_found', `${this.#key} was deleted`, { key: this.#key })
  }
}

/** One subscriber's connection to a text. See `TextHandle.subscribe`. */
export class TextSubscription implements Disposable {
  readonly #feed: TextFeed
  readonly #write: WriteUpdate

  /** @internal */
  constructor(feed: TextFeed, listener: TextListener, write: WriteUpdate) {
    this.#feed = feed
    this.#write = write
    feed.add(this, listener)
  }

  /** Applies a Yjs update, like `TextHandle.update`, without echoing it to this subscriber. */
  write(update: Uint8Array, options: TextWriteOptions = {}): Receipt<unknown> {
    return this.writeWith(update, () => this.#write(update, options))
  }

  /** @internal Like `write`, through a function of the caller, which may write as any agent. */
  writeWith(update: Uint8Array, write: () => Receipt<unknown>): Receipt<unknown> {
    // A late write must not bring a deleted document back.
    if (!this.isActive) throw new SkeinError('aborted', 'the subscription has ended')
    return this.#feed.write({ update, writer: this }, write)
  }

  /** @internal Delivers the edits that are in the document, and that the subscribers have not received yet. */
  flush(): void {
    this.#feed.flush()
  }

  /** @internal */
  get isActive(): boolean {
    return this.#feed.has(this)
  }

  /** @internal */
  get cells(): Cells {
    return this.#feed.cells
  }

  close(): void {
    this.#feed.remove(this)
  }

  [Symbol.dispose](): void {
    this.close()
  }
}
