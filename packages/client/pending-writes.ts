/**
 * Tracks writes that await the node's response. One request carries a single write, a transaction, or a group of
 * single-entry writes. Each write has a receipt, which reads its outcome from here.
 */
import type { SkeinError } from '@skein/core/base'
import type { GroupResponse } from '@skein/core/plugin'
import { errorOf } from './stream-connection.ts'
import { ClientReceipt, type WriteResponse } from './receipt.ts'
import type { NewRequest, RequestOutcome } from './request-queue.ts'
import type { Session } from './reconnecting-session.ts'

/** The response to a write that changed nothing. */
const unchanged: WriteResponse = { version: '', durable: true, changed: false }

export abstract class PendingWrites<Reply extends { readonly durable: boolean } = { readonly durable: boolean }> {
  readonly session: Session
  /** The space of the writes. Empty for an action on a conflict if the caller did not name the conflict's space. */
  abstract readonly space: string
  /** The receipts of the writes that have not failed, by index. */
  readonly #receipts: (ClientReceipt<unknown> | undefined)[] = []
  #response: Reply | undefined
  /**
   * The error with which the request failed. `#response` may be set too, because a request is resent if its first
   * response says that the writes are not durable yet. If both are set, only the resend failed: the writes were
   * applied, but whether they are durable is unknown.
   */
  #error: SkeinError | undefined
  #isSettled = false
  /** Resolves at the next response. */
  #responded: PromiseWithResolvers<void> | undefined

  constructor(session: Session) {
    this.session = session
  }

  /**
   * Resends the request to learn whether the writes are durable yet. They keep their sequence numbers, so the node does
   * not apply them twice.
   */
  protected abstract resend(): void
  protected abstract errorAt(response: Reply, index: number): SkeinError | undefined
  protected abstract responseAt(response: Reply, index: number): WriteResponse

  /** Registers a receipt to be notified if its write fails. */
  register(receipt: ClientReceipt<unknown>, index: number): void {
    this.#receipts[index] = receipt
  }

  /** True once every write is durable or rejected, or the request has failed. */
  protected get areSettled(): boolean {
    return this.#isSettled
  }

  settle(outcome: RequestOutcome): void {
    if (outcome.kind === 'failed') this.#error = outcome.error
    else this.#response = outcome.ok as Reply
    this.#responded?.resolve()
    this.#responded = undefined
    this.#isSettled = this.#error !== undefined || this.#response?.durable !== false
    for (const [index, receipt] of this.#receipts.entries()) {
      const failure = receipt && this.#failureOf(index)
      if (failure === undefined) continue
      this.#receipts[index] = undefined
      receipt?.onFailed(failure)
    }
    if (!this.#isSettled) this.resend()
  }

  /**
   * Returns the reason why this write is not, or may not be, durable. A rejection counts only in the final response,
   * because a node that crashes before then forgets it, and may accept the write when it is resent.
   */
  #failureOf(index: number): SkeinError | undefined {
    if (!this.#isSettled) return undefined
    return this.#error ?? this.errorAt(this.#response as Reply, index)
  }

  /** Resolves once the write is durable. */
  async responseTo(index: number): Promise<WriteResponse> {
    for (;;) {
      const failure = this.#failureOf(index)
      if (failure !== undefined) throw failure
      if (this.#isSettled) return this.responseAt(this.#response as Reply, index)
      await (this.#responded ??= Promise.withResolvers<void>()).promise
    }
  }
}

/** A write request with a single outcome: one write, one transaction, or one action on a conflict. */
export class PendingWrite extends PendingWrites<WriteResponse> {
  readonly space: string
  #request: Readonly<Record<string, unknown>> = {}
  #signal: AbortSignal | undefined

  constructor(session: Session, space: string) {
    super(session)
    this.space = space
  }

  /** Throws `busy` or `closed` if the write cannot be sent. */
  send(request: Readonly<Record<string, unknown>>, signal?: AbortSignal): void {
    this.session.check()
    this.#request = { ...request, once: this.session.nextWrite() }
    this.#signal = signal
    this.resend()
  }

  /** Settles the write as a no-op, without sending anything. */
  endUnchanged(): void {
    this.settle({ kind: 'ok', ok: unchanged })
  }

  protected override resend(): void {
    this.session.request(this.#request, 'write', this.#signal).then(
      (ok) => this.settle({ kind: 'ok', ok }),
      (error: SkeinError) => {
        if (error.code === 'not_found' && this.#request['do'] === 'delete') this.endUnchanged()
        else this.settle({ kind: 'failed', error })
      },
    )
  }

  protected override errorAt(): undefined {
    return undefined
  }

  protected override responseAt(response: WriteResponse): WriteResponse {
    return response
  }
}

/**
 * A batch of single-entry writes that the application made in quick succession. The batch is encoded and sent as one
 * request, and gets one response. Each write still has its own sequence number.
 */
export class WriteGroup extends PendingWrites<GroupResponse> {
  /**
   * The request fields that all writes of the group share (the space and the write settings), as JSON text without
   * braces.
   */
  readonly head: string
  readonly space: string
  readonly id: number
  /** Sequence number of the first write. The others are consecutive. */
  readonly first: number
  /**
   * The writes as comma-separated JSON arrays, one row per write. They are retained until all writes are durable,
   * because the request may be resent.
   */
  #rows = ''
  count = 0
  /** Total length of the writes' JSON rows, in characters. */
  characters = 0

  constructor(session: Session, space: string, head: string, id: number, first: number) {
    super(session)
    this.space = space
    this.head = head
    this.id = id
    this.first = first
  }

  add(row: string): ClientReceipt<unknown> {
    this.#rows += this.count === 0 ? row : `,${row}`
    this.characters += row.length
    return new ClientReceipt(this, this.count++)
  }

  /** Builds the request for all writes of the group. */
  request(id: number): NewRequest {
    const text = `{"id":${id},"do":"ops",${this.head},"once":${this.first},"rows":[${this.#rows}]}`
    const settle = (outcome: RequestOutcome): void => this.settle(outcome)
    return { id, text, kind: 'write', settle, space: this.space, write: this.first, hasDeadline: true }
  }

  override settle(outcome: RequestOutcome): void {
    super.settle(outcome)
    if (this.areSettled) this.#rows = ''
  }

  protected override resend(): void {
    this.session.resend((id) => this.request(id))
  }

  protected override errorAt({ others }: GroupResponse, index: number): SkeinError | undefined {
    const outcome = others[index]
    return outcome !== undefined && 'problem' in outcome ? errorOf(outcome.problem) : undefined
  }

  protected override responseAt({ others, durable }: GroupResponse, index: number): WriteResponse {
    return { ...(others[index] as WriteResponse), durable }
  }
}
