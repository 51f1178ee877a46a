/**
 * The receipt that a write returns synchronously. Awaiting it waits until the write is durable, and throws if the node
 * rejects it. Promises are created lazily, only for the properties that the application reads.
 */
import { limits, SkeinError } from '@skein/core/base'
import { AwaitableWrite, awaitLocalDurability } from '@skein/core/primitives'
import {
  invalidOption,
  notCommitted,
  outcomeBeforeCommit,
  type BufferedWrite,
  type TransactionRun,
} from '@skein/core/handles'
import type { ReachOptions } from '@skein/core'
import type { TransactResult, WriteOutcome } from '@skein/core/plugin'
import { resultKinds } from './generated-operations.ts'
import { call } from './typed-requests.ts'
import type { Session } from './reconnecting-session.ts'

export interface WriteResponse extends WriteOutcome, Partial<Pick<TransactResult, 'results' | 'entries'>> {
  /** For an action on a conflict: the space of that conflict. */
  readonly space?: string
}

/** The request that carries a receipt's write, possibly among others. The index says which write is meant. */
interface CarryingRequest {
  readonly session: Session
  readonly space: string
  register(receipt: ClientReceipt<unknown>, index: number): void
  responseTo(index: number): Promise<WriteResponse>
}

interface Buffered {
  readonly run: TransactionRun
  readonly write: BufferedWrite
}

export class ClientReceipt<Result = undefined> extends AwaitableWrite<Result> {
  readonly #writes: CarryingRequest
  readonly #index: number
  readonly #pick: (response: WriteResponse) => unknown
  /** Set for an operation within a transaction, which is durable only with the whole transaction. */
  readonly #buffered: Buffered | undefined
  #durable: Promise<void> | undefined = undefined
  #isObserved = false
  /** The unhandled rejection that reports a failure which the application has not awaited so far. */
  #unhandled: Promise<never> | undefined = undefined

  /** @internal */
  constructor(
    writes: CarryingRequest,
    index: number = 0,
    pick: (response: WriteResponse) => unknown = resultOf,
    buffered?: Buffered,
  ) {
    super()
    this.#writes = writes
    this.#index = index
    this.#pick = pick
    this.#buffered = buffered
    if (buffered === undefined) writes.register(this, index)
  }

  /** The operation's result, if it has one, such as the id of a budget reservation or the fencing token of a claim. */
  get result(): Promise<Result> {
    return this.#observe((response) => this.#pick(response) as Result)
  }

  protected outcome(): Promise<Result> {
    if (this.#buffered?.run.hasEnded !== false) return this.result
    const { type, op } = this.#buffered.write
    return outcomeBeforeCommit(op, resultKinds.get(`${type} ${op}`), this)
  }

  /** False if the write changed no value. */
  get changed(): Promise<boolean> {
    return this.#observe(({ changed }) => changed)
  }

  /**
   * A version token that identifies this write and the resulting state of its entry. Pass it as `basedOn` to the next
   * write of that entry. After a transaction, take the versions from `entries` instead.
   */
  get version(): Promise<string> {
    return this.#observe(({ version }) => version)
  }

  /** Only for a conditional write: true if it went ahead without its turn. False does not rule out a second winner. */
  get withoutTurn(): Promise<boolean | undefined> {
    return this.#observe(({ withoutTurn }) => withoutTurn)
  }

  /** The entries of a transaction, each with its version after the write. */
  get entries(): Promise<readonly { readonly key: string; readonly version: string }[]> {
    return this.#observe(({ entries = [] }) => entries)
  }

  /** Resolves once the write has reached its configured durability. */
  get durable(): Promise<void> {
    return (this.#durable ??= this.#buffered ? Promise.reject(notDurableAlone()) : this.#observe(() => undefined))
  }

  /**
   * Waits until the requested number of members have the write on disk, and resolves with their names. The default is
   * all members that replicate the space, including those that are down. Fails with `replication_timeout`, which names the lagging members.
   */
  async reached(options: ReachOptions = {}): Promise<readonly string[]> {
    const timeoutMs = await awaitLocalDurability(() => this.durable, options)
    const { session } = this.#writes
    const {
      space: writeSpace = this.#writes.space,
      version: token,
      changed,
    } = await this.#writes.responseTo(this.#index)
    if (!changed) return []
    const { peers = 'all', signal } = options
    const wait = waitParameter(peers)
    for (const untilMs = performance.now() + timeoutMs; ;) {
      // The node limits how long a single request may wait, so a longer timeout takes several requests.
      const leftMs = Math.min(Math.max(0, Math.ceil(untilMs - performance.now())), limits.waitMs)
      const { waited } = await call(
        session,
        'visibility',
        { space: writeSpace, token, wait, timeoutMs: leftMs },
        signal,
      )
      const { met = false, reached = [], missing = [] } = waited ?? {}
      if (met) return reached
      if (performance.now() < untilMs) continue
      const message = `replication timed out after ${timeoutMs} ms: no acknowledgement from ${missing.join(', ')}`
      throw new SkeinError('replication_timeout', message, { reached, missing })
    }
  }

  /** @internal Called when the write has failed. */
  onFailed(error: SkeinError): void {
    if (this.#isObserved || this.#writes.session.unawaited.add(this, error)) return
    this.#unhandled = Promise.reject(error)
  }

  #observe<T>(select: (response: WriteResponse) => T): Promise<T> {
    // The function of the transaction would wait for its own commit.
    if (this.#buffered?.run.hasEnded === false) throw notCommitted(`the outcome of ${this.#buffered.write.op}`)
    this.#isObserved = true
    this.#unhandled?.catch(() => undefined)
    this.#writes.session.unawaited.delete(this)
    const promise = this.#writes.responseTo(this.#index).then(select)
    // An application that reads several properties of a receipt need only await one of them.
    promise.catch(() => undefined)
    return promise
  }
}

function resultOf({ result }: WriteResponse): unknown {
  return result
}

function notDurableAlone(): SkeinError {
  return invalidOption('a write inside a transaction has no durability of its own: await the receipt of transact')
}

/** Converts the `peers` option to the `wait` parameter of a request. */
export function waitParameter(peers: NonNullable<ReachOptions['peers']>): string {
  return typeof peers === 'string' ? peers : `peers:${peers}`
}
