/**
 * Keeps an application's Y.Doc and a text entry in step, in both directions. The embedded node and the client differ
 * only in their `TextChannel`.
 *
 * At most one write is in flight. Edits that are made meanwhile are merged into the next write, so a fast writer costs
 * one delta per commit, and an unreachable node fills no request queue. An edit leaves the queue only when it is
 * durable. After every sync, the binding also sends whatever the node lacks, such as edits that it lost with its disk.
 */
import { checkOptions } from '../base/check-options.ts'
import { SkeinError } from '../base/errors.ts'
import { invalidOption } from './write-settings.ts'

/** The part of a `Y.Doc` that a binding uses. It is declared here so that the client's types do not require Yjs. */
export interface YjsDoc {
  on(event: 'update', listener: (update: Uint8Array, origin: unknown) => void): unknown
  on(event: 'destroy', listener: () => void): unknown
  off(event: 'update', listener: (update: Uint8Array, origin: unknown) => void): unknown
  off(event: 'destroy', listener: () => void): unknown
}

/** The part of the `yjs` module that a binding uses. */
interface YjsModule {
  readonly Doc: new () => YjsDoc
  applyUpdate(doc: YjsDoc, update: Uint8Array, origin: unknown): void
  encodeStateAsUpdate(doc: YjsDoc, stateVector: Uint8Array): Uint8Array
  encodeStateVector(doc: object): Uint8Array
  mergeUpdates(updates: Uint8Array[]): Uint8Array
}

export interface BindOptions {
  /**
   * Called once if the binding fails, for example because the node rejected an edit or the entry was deleted. The Y.Doc
   * is no longer synced after that. By default a warning is printed.
   */
  readonly onError?: (error: Error) => void
  /** Aborts the wait for the first sync. */
  readonly signal?: AbortSignal
}

/** What a channel needs from its binding. */
export interface ChannelListener {
  stateVector(): Uint8Array
  /** Called at the start and after every reconnect, with what the Y.Doc lacks, and the node's Yjs state vector. */
  synced(difference: Uint8Array, stateVector: Uint8Array): void
  update(update: Uint8Array): void
  /** Called when the connection is lost. Edits then wait for the next sync, which checks them for conflicts. */
  disconnected(): void
  end(error: Error): void
}

/** A connection to one text of a node. */
export interface TextChannel {
  /** Resolves when the update is durable. The node checks it against the edits that `stateVector` lacks. */
  write(update: Uint8Array, stateVector: Uint8Array | undefined): Promise<void>
  /** Requests another call of `synced`. */
  resync(): void
  close(): void
}

interface QueuedUpdate {
  readonly update: Uint8Array
  /** How many of the binding's edits are durable once this update is. */
  readonly edits: number
  /** Set on edits that were made before a sync: the state vector of the Y.Doc before it received the node's difference. */
  readonly stateVector?: Uint8Array | undefined
}

/** Updates are merged up to this size, which fits into one delta. */
const maxBatchBytes = 512 * 1024
/** A write that fails with one of these codes may succeed after a sync. Yjs updates can be repeated safely. */
const recoverableCodes: ReadonlySet<string> = new Set([
  'aborted',
  'catching_up',
  'outcome_unknown',
  'peer_unreachable',
  'update_incomplete',
])
/** The binding fails if this many writes in a row do. */
const maxAttempts = 5
const defaultCloseTimeoutMs = 30_000

/** A live connection between a Y.Doc and a text. It is the origin of the Yjs transactions that it applies. */
export class TextBinding<Doc extends YjsDoc = YjsDoc> implements AsyncDisposable {
  readonly doc: Doc
  readonly #yjs: YjsModule
  readonly #channel: TextChannel
  #onError: (error: Error) => void = () => undefined
  #queue: QueuedUpdate[] = []
  /** The number of local edits so far, and how many of them are durable. Initial content counts as one edit. */
  #edits: number
  #durableEdits = 0
  #failedAttempts = 0
  #isSynced = false
  /** Set if the last sync queued only the edits up to this number, not all that the node lacks. Another sync follows them. */
  #resyncAfter: number | undefined
  #isWriting = false
  /** Why the binding has ended. */
  #error: Error | undefined
  /** Resolves when any of the fields above may have changed. */
  #progress = Promise.withResolvers<void>()

  private constructor(yjs: YjsModule, doc: Doc, open: (listener: ChannelListener) => TextChannel) {
    this.doc = doc
    this.#yjs = yjs
    // The state vector of an empty document is a single zero.
    this.#edits = yjs.encodeStateVector(doc).length > 1 ? 1 : 0
    this.#channel = open({
      stateVector: () => yjs.encodeStateVector(doc),
      synced: (difference, stateVector) => this.#synced(difference, stateVector),
      update: (update) => this.#apply(update),
      disconnected: () => void (this.#isSynced = false),
      end: (error) => this.#fail(error),
    })
    doc.on('update', this.#onUpdate)
    doc.on('destroy', this.#onDestroy)
  }

  /** @internal Resolves after the first sync. `open` must not call the listener before it returns. */
  static async open<Doc extends YjsDoc>(
    yjs: YjsModule,
    doc: Doc,
    options: BindOptions,
    open: (listener: ChannelListener) => TextChannel,
  ): Promise<TextBinding<Doc>> {
    const { onError = warn, signal } = checkOptions(options, ['onError', 'signal'])
    if (!((doc as unknown) instanceof yjs.Doc)) {
      throw invalidOption('bind requires a Y.Doc of the same yjs package that Skein loads: check `npm ls yjs`')
    }
    const binding = new TextBinding(yjs, doc, open)
    try {
      await binding.#until(() => binding.#isSynced, signal)
    } catch (error) {
      binding.#detach(error as Error)
      throw error
    }
    binding.#onError = onError
    return binding
  }

  /** Whether the Y.Doc has edits that are not durable on the node yet. */
  get hasUnsavedEdits(): boolean {
    return this.#durableEdits < this.#edits
  }

  /**
   * Resolves when all edits that were made before the call are durable. It keeps waiting while the node is unreachable,
   * and rejects if the binding has failed.
   */
  async flush(options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    const { signal } = checkOptions(options, ['signal'])
    const edits = this.#edits
    await this.#until(() => this.#durableEdits >= edits, signal)
  }

  /**
   * Waits until all edits are durable, and disconnects the Y.Doc. Rejects if some are not: with the error that ended the
   * binding, or with `outcome_unknown` after `timeoutMs`. The Y.Doc still has those edits, and can be bound again.
   */
  async close(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    const { timeoutMs = defaultCloseTimeoutMs } = checkOptions(options, ['timeoutMs'])
    const signal = AbortSignal.timeout(timeoutMs)
    try {
      while (this.hasUnsavedEdits) await this.flush({ signal })
    } catch (error) {
      if (error === this.#error) throw error
      throw new SkeinError('outcome_unknown', `the node did not confirm the last edits within ${timeoutMs} ms`)
    } finally {
      this.#detach(new SkeinError('closed', 'the binding is closed'))
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  readonly #onUpdate = (update: Uint8Array, origin: unknown): void => {
    if (origin === this) return
    this.#edits++
    if (this.#error !== undefined) return this.#report(this.#error)
    this.#queue.push({ update, edits: this.#edits })
    void this.#writeQueue()
  }

  readonly #onDestroy = (): void => {
    this.close().catch((error: unknown) => this.#report(error as Error))
  }

  #apply(update: Uint8Array): void {
    if (this.#error !== undefined) return
    try {
      this.#yjs.applyUpdate(this.doc, update, this)
    } catch (error) {
      // The application's observers run inside this call. Their errors must not reach the node's other subscribers.
      this.#fail(error as Error)
    }
  }

  #synced(difference: Uint8Array, nodeVector: Uint8Array): void {
    if (this.#error !== undefined) return
    // A binding that only reads sends nothing, so it needs no permission to write.
    if (this.#edits > 0) this.#queueMissing(nodeVector)
    this.#apply(difference)
    this.#isSynced = this.#error === undefined
    this.#notify()
    void this.#writeQueue()
  }

  /**
   * Replaces the queue with what the node lacks. Call this before applying the node's difference: an encoded state lists
   * all deletions of the Y.Doc, and the node would otherwise take other writers' deletions for this binding's.
   */
  #queueMissing(nodeVector: Uint8Array): void {
    const update = this.#yjs.encodeStateAsUpdate(this.doc, nodeVector)
    const stateVector = this.#yjs.encodeStateVector(this.doc)
    // If the difference is large, try the queued updates first: each of them may fit into a delta.
    const isFirstTry = this.#failedAttempts === 0 && this.#resyncAfter === undefined
    const prefersQueue = update.length > maxBatchBytes && isFirstTry && this.#queue.length > 0
    this.#resyncAfter = prefersQueue ? this.#edits : undefined
    const queue = prefersQueue ? this.#queue : [{ update, edits: this.#edits }]
    this.#queue = queue.map((queued) => ({ ...queued, stateVector }))
  }

  async #writeQueue(): Promise<void> {
    if (this.#isWriting) return
    this.#isWriting = true
    // Let the edits of the current tick share a write.
    await Promise.resolve()
    while (this.#isSynced && this.#error === undefined && this.#queue.length > 0) {
      const { update, edits, stateVector } = this.#takeBatch()
      const resyncAfter = this.#resyncAfter
      try {
        await this.#channel.write(update, stateVector)
        if (resyncAfter === undefined) this.#durableEdits = edits
        else if (edits >= resyncAfter) this.#resync()
        this.#failedAttempts = 0
        this.#notify()
      } catch (error) {
        this.#recover(error as Error)
      }
    }
    this.#isWriting = false
  }

  #takeBatch(): QueuedUpdate {
    let bytes = 0
    const { stateVector } = this.#queue[0] as QueuedUpdate
    const excess = this.#queue.findIndex(
      (queued) => (bytes += queued.update.length) > maxBatchBytes || queued.stateVector !== stateVector,
    )
    const batch = this.#queue.splice(0, excess === -1 ? this.#queue.length : Math.max(1, excess))
    const { edits } = batch.at(-1) as QueuedUpdate
    return { update: this.#merge(batch.map(({ update }) => update)), edits, stateVector }
  }

  /** Merges by halves, because `mergeUpdates` takes time quadratic in the number of updates. */
  #merge(updates: readonly Uint8Array[]): Uint8Array {
    if (updates.length === 1) return updates[0] as Uint8Array
    const half = updates.length >> 1
    return this.#yjs.mergeUpdates([this.#merge(updates.slice(0, half)), this.#merge(updates.slice(half))])
  }

  /** Handles a failed write. The next sync replaces the queue with everything that the node lacks, which includes it. */
  #recover(error: Error): void {
    const isRecoverable = error instanceof SkeinError && recoverableCodes.has(error.code)
    if (!isRecoverable || ++this.#failedAttempts === maxAttempts) return this.#fail(error)
    this.#resync()
  }

  #resync(): void {
    this.#isSynced = false
    if (this.#error === undefined) this.#channel.resync()
  }

  #fail(error: Error): void {
    if (this.#error !== undefined) return
    this.#stop(error)
    // Closing the node or the client is no failure until it loses an edit. `#onUpdate` reports a later one.
    if (this.hasUnsavedEdits || !(error instanceof SkeinError && error.code === 'closed')) this.#report(error)
  }

  #report(error: Error): void {
    const onError = this.#onError
    this.#onError = () => undefined
    queueMicrotask(() => onError(error))
  }

  #stop(error: Error): void {
    this.#error ??= error
    this.#queue = []
    this.#channel.close()
    this.#notify()
  }

  #detach(error: Error): void {
    this.doc.off('update', this.#onUpdate)
    this.doc.off('destroy', this.#onDestroy)
    this.#stop(error)
  }

  #notify(): void {
    this.#progress.resolve()
    this.#progress = Promise.withResolvers<void>()
  }

  async #until(condition: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    const onAbort = (): void => this.#notify()
    signal?.addEventListener('abort', onAbort)
    try {
      while (!condition()) {
        if (this.#error !== undefined) throw this.#error
        if (signal?.aborted === true) throw new SkeinError('aborted', 'the wait for the node was aborted')
        await this.#progress.promise
      }
    } finally {
      signal?.removeEventListener('abort', onAbort)
    }
  }
}

function warn({ message }: Error): void {
  const warning = `a bound Y.Doc is no longer synced: ${message}`
  const { process } = globalThis as Partial<typeof globalThis>
  if (process === undefined) console.warn(warning)
  else process.emitWarning(warning, 'SkeinWarning')
}
