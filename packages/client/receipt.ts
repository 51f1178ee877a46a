/**
 * The receipt that a write returns synchronously. Promises are created lazily, only for the properties that the
 * application reads.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { invalidOption } from '../../src/crdt/handles/settings.ts'
import type { ReachOptions } from '../../src/node/fleet/fleet.ts'
import { awaitLocalDurability } from '../../src/base/waiting/safe-within.ts'
import { call } from './call.ts'
import type { PendingWrites, WriteResponse } from './pending-writes.ts'

export class ClientReceipt<Result = undefined> {
  readonly #writes: PendingWrites
  readonly #index: number
  readonly #pick: (response: WriteResponse) => unknown
  /** True for an operation within a transaction, which is durable only with the whole transaction. */
  readonly #isInTransaction: boolean
  #durable: PromiseWithResolvers<void> | undefined = undefined
  #isObserved = false

  /** @internal */
  constructor(
    writes: PendingWrites,
    index: number = 0,
    pick: (response: WriteResponse) => unknown = resultOf,
    isInTransaction: boolean = false,
  ) {
    this.#writes = writes
    this.#index = index
    this.#pick = pick
    this.#isInTransaction = isInTransaction
    if (!isInTransaction) writes.tell(this)
  }

  /** The operation's result, if it has one: a reservation's id, a claim's fence. */
  get result(): Promise<Result> {
    return this.#observe((response) => this.#pick(response) as Result)
  }

  /** False if the write changed nothing, and so wrote no delta. */
  get changed(): Promise<boolean> {
    return this.#observe(({ changed }) => changed)
  }

  /** A causal token that names this write and the state of its entry. Use it in conditions. */
  get version(): Promise<string> {
    return this.#observe(({ version }) => version)
  }

  /** The entries of a transaction, each with its version after the write. */
  get entries(): Promise<readonly { readonly key: string; readonly version: string }[]> {
    return this.#observe(({ entries = [] }) => entries)
  }

  /** Resolves once the write has reached its configured durability. */
  get durable(): Promise<void> {
    if (this.#durable === undefined) {
      this.#durable = Promise.withResolvers<void>()
      if (this.#isInTransaction)
        fail(this.#durable, invalidOption('inside a transaction, await the receipt of transact'))
      else if (this.isOver) this.over()
    }
    return this.#durable.promise
  }

  /**
   * Waits until the requested number of members have the write on disk, and resolves with their names. The default is
   * all live members that replicate the space. Fails with `not_reached`, which names the lagging members.
   */
  async reached(options: ReachOptions = {}): Promise<readonly string[]> {
    const timeoutMs = await awaitLocalDurability(() => this.durable, options)
    const { session } = this.#writes
    const { space } = this.#writes.about(this.#index)
    const { space: writeSpace = space, version: token, changed } = await this.#writes.answerTo(this.#index)
    if (!changed) return []
    const { peers = 'all', signal } = options
    const wait = peers === 'all' ? peers : `peers:${peers}`
    for (const untilMs = performance.now() + timeoutMs; ;) {
      // A node caps the wait of a single request.
      const leftMs = Math.min(Math.max(0, Math.ceil(untilMs - performance.now())), limits.waitMs)
      const { waited } = await call(
        session,
        'visibility',
        { space: writeSpace, token, wait, timeoutMs: leftMs },
        signal,
      )
      const { met = false, reached = [], missing: behind = [] } = waited ?? {}
      if (met) return reached
      if (performance.now() < untilMs) continue
      const message = `not confirmed within ${timeoutMs} ms by ${behind.join(', ')}`
      throw new SkeinError('not_reached', message, { reached, behind })
    }
  }

  /** @internal True once the write is durable or has failed. */
  get isOver(): boolean {
    return this.#writes.isOver(this.#index)
  }

  /** @internal Called when the write is durable or has failed. */
  over(): void {
    if (this.#durable !== undefined) {
      const failure = this.#writes.failureOf(this.#index)
      if (failure === undefined) this.#durable.resolve()
      else fail(this.#durable, failure)
    } else if (!this.#isObserved) this.#writes.reportRefusal(this.#index)
  }

  #observe<T>(select: (response: WriteResponse) => T): Promise<T> {
    this.#isObserved = true
    const promise = this.#writes.answerTo(this.#index).then(select)
    promise.catch(() => undefined)
    return promise
  }
}

function resultOf({ result }: WriteResponse): unknown {
  return result
}

/**
 * Rejects a promise and marks it as handled. Receipts are often awaited in sequence, and one that fails early must not
 * crash the process with an unhandled rejection.
 */
function fail({ promise, reject }: PromiseWithResolvers<void>, error: SkeinError): void {
  promise.catch(() => undefined)
  reject(error)
}
