/** The iterator that `watch` returns for a live query. It builds each event when the reader asks for it. */
import { busyPauseMs } from '../../base/async/timers.ts'
import { isBusy } from '../../base/errors.ts'
import { EventReader } from '../../base/async/event-reader.ts'
import { restartToken, type LiveEvent } from '../../handles/live-query.ts'
import type { QueryRow } from '../../handles/query.ts'
import { updatable, type RecordAccess } from '../../handles/record-update.ts'
import type { NodeCore } from '../../node/driver/node-core-interface.ts'
import type { LiveResult } from './live-result.ts'

export type LiveQueryHost = Pick<NodeCore, 'replica' | 'scheduler' | 'now'>

interface Attachment {
  readonly result: LiveResult
  /** Whether the reader asked to resume, and must start over instead. */
  readonly isReset: boolean
  readonly signal: AbortSignal | undefined
  /** Set if the reader is an application, whose rows then have `update`. */
  readonly access: RecordAccess | undefined
  /** Called when the reader stops, unless the result has passed to another reader or was closed. */
  readonly detach: () => void
}

export class LiveQuery<Row extends QueryRow = QueryRow> extends EventReader<LiveEvent<Row>> {
  readonly #node: LiveQueryHost
  readonly #result: LiveResult
  readonly #detach: () => void
  readonly #access: RecordAccess | undefined
  readonly #started: PromiseWithResolvers<void> = Promise.withResolvers<void>()
  /** `granted` guarantees progress: after a wait, one entry is examined even if other callers are waiting too. */
  #turn: 'none' | 'awaited' | 'granted' = 'none'
  #isIdle = false

  /** @internal */
  constructor(node: LiveQueryHost, { result, isReset, signal, access, detach }: Attachment) {
    super(signal)
    this.#node = node
    this.#result = result
    this.#detach = detach
    this.#access = access
    this.#started.promise.catch(() => undefined)
    if (isReset) this.push({ kind: 'reset', token: restartToken })
    result.reader = this
    this.notify()
    this.begin()
  }

  /** Resolves once the node has found the current rows. Every later change is reported. */
  get ready(): Promise<void> {
    return this.#started.promise
  }

  /** @internal */
  notify(): void {
    if (!this.#result.isScanning) this.#started.resolve()
    if (!this.#isIdle) return
    this.#isIdle = false
    this.wake()
  }

  /** @internal */
  override fail(error: Error | undefined): void {
    if (this.isOver) return
    super.fail(error)
    if (error === undefined) this.#started.resolve()
    else this.#started.reject(error)
    if (this.#result.reader === this) this.#detach()
  }

  protected override take(): LiveEvent<Row> | undefined {
    if (this.queue.length > 0 || this.isOver) return super.take()
    try {
      const event = this.#build()
      const isRow = event !== undefined && 'value' in event
      return (isRow && this.#access ? updatable(this.#access, event, this.#result.select) : event) as
        | LiveEvent<Row>
        | undefined
    } catch (error) {
      this.#readFailed(error)
      return undefined
    }
  }

  /** Ends the query, unless the store is only being reopened. The entry is then examined again after a pause. */
  #readFailed(error: unknown): void {
    if (!isBusy(error)) return this.fail(error as Error)
    this.#turn = 'awaited'
    setTimeout(() => {
      this.#turn = 'none'
      this.wake()
    }, busyPauseMs)
  }

  #build(): LiveEvent | undefined {
    const { replica, scheduler } = this.#node
    const result = this.#result
    while (this.#turn !== 'awaited') {
      const ready = result.takeReady()
      if (ready !== undefined) return ready
      const key = result.nextKey
      this.#isIdle = key === undefined
      if (key === undefined) break
      if (this.#turn === 'granted' || scheduler.tryContinue(result.caller)) {
        this.#turn = 'none'
        const event = result.examine(replica.read(result.space).visibleEntry(key, replica.wall.now(this.#node.now())))
        if (event !== undefined) return event
      } else this.#awaitTurn().catch((error: unknown) => this.#readFailed(error))
    }
    return undefined
  }

  async #awaitTurn(): Promise<void> {
    this.#turn = 'awaited'
    await this.#node.scheduler.enter(this.#result.caller)
    this.#turn = 'granted'
    this.wake()
  }
}
