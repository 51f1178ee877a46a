/**
 * Tracks writes that await the node's response. One request carries a single write, a transaction, or a group of
 * single-entry writes. Each write has a receipt, which reads its outcome from here.
 */
import type { SkeinError } from '@skein/core/common'
import type { GroupResponse, GroupRow, TransactResult, WriteOutcome } from '@skein/core/plugin'
import { errorOf } from './stream-connection.ts'
import { ClientReceipt } from './receipt.ts'
import type { NewRequest, RequestOutcome } from './request-queue.ts'
import type { Session } from './reconnecting-session.ts'

export interface WriteResponse extends WriteOutcome, Partial<Pick<TransactResult, 'results' | 'entries'>> {
  /** For an action on a conflict: the space of that conflict. */
  readonly space?: string
}

/** Identifies a write in the `write-failed` event, which reports a failure that the application is not awaiting. */
export interface WriteSubject {
  /** The write's space. Empty for an action on a conflict if the caller did not name the conflict's space. */
  readonly space: string
  readonly key: string | undefined
  readonly conflict?: string
}

/** The response to a write that changed nothing. */
const unchanged: WriteResponse = { version: '', durable: true, changed: false }

export abstract class PendingWrites<Reply extends { readonly durable: boolean } = { readonly durable: boolean }> {
  readonly session: Session
  #receipts: ClientReceipt<unknown>[] = []
  #response: Reply | undefined
  /**
   * The error with which the request failed. `#response` may be set too, because a request is resent if its first
   * response says that the writes are not durable yet. If both are set, only the resend failed: the writes were
   * applied, but whether they are durable is unknown.
   */
  #error: SkeinError | undefined
  #isSettled = false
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
  abstract subjectAt(index: number): WriteSubject

  /** Registers a receipt to be notified when its write settles. */
  register(receipt: ClientReceipt<unknown>): void {
    this.#receipts.push(receipt)
  }

  /** True once every write is durable or rejected, or the request has failed. */
  protected get areSettled(): boolean {
    return this.#isSettled
  }

  /** Reports whether the write is durable or has failed. A rejected write settles without waiting for the others. */
  isSettled(index: number): boolean {
    return this.#isSettled || this.rejectionOf(index) !== undefined
  }

  settle(outcome: RequestOutcome): void {
    if (outcome.kind === 'failed') this.#error = outcome.error
    else this.#response = outcome.ok as Reply
    this.#responded?.resolve()
    this.#isSettled = this.#error !== undefined || this.#response?.durable !== false
    const receipts = this.#receipts
    this.#receipts = this.#isSettled ? [] : receipts.filter((receipt) => !receipt.isSettled)
    for (const receipt of receipts) if (receipt.isSettled) receipt.onSettled()
    if (!this.#isSettled) this.resend()
  }

  /** Returns the reason why the node did not apply this write, if any. */
  rejectionOf(index: number): SkeinError | undefined {
    return this.#response === undefined ? this.#error : this.errorAt(this.#response, index)
  }

  /**
   * Emits a `write-failed` event if the write was rejected. Called when the application is not awaiting the write's
   * receipt.
   */
  reportRejection(index: number): void {
    const error = this.rejectionOf(index)
    if (error !== undefined) this.session.emit({ kind: 'write-failed', error, ...this.subjectAt(index) })
  }

  /** Returns the reason why this write is not, or may not be, durable. */
  failureOf(index: number): SkeinError | undefined {
    return this.rejectionOf(index) ?? this.#error
  }

  async responseTo(index: number): Promise<WriteResponse> {
    if (this.#response === undefined && this.#error === undefined) {
      await (this.#responded ??= Promise.withResolvers<void>()).promise
    }
    const rejection = this.rejectionOf(index)
    if (rejection !== undefined) throw rejection
    return this.responseAt(this.#response as Reply, index)
  }
}

/** A write request with a single outcome: one write, one transaction, or one action on a conflict. */
export class PendingWrite extends PendingWrites<WriteResponse> {
  readonly #subject: WriteSubject
  #request: Readonly<Record<string, unknown>> = {}
  #signal: AbortSignal | undefined

  constructor(session: Session, subject: WriteSubject) {
    super(session)
    this.#subject = subject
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

  override subjectAt(): WriteSubject {
    return this.#subject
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
  /** Errors of the rejected writes, by index. */
  readonly #rejections = new Map<number, SkeinError>()

  constructor(session: Session, head: string, id: number, first: number) {
    super(session)
    this.head = head
    this.id = id
    this.first = first
  }

  add(row: string): ClientReceipt<unknown> {
    this.#rows += this.count === 0 ? row : `,${row}`
    this.characters += row.length
    return new ClientReceipt(this, this.count++)
  }

  get hasRejections(): boolean {
    return this.#rejections.size > 0
  }

  /**
   * Builds the request for all writes of the group. On a resend, each write that the node has already rejected is
   * replaced by a dummy row that the node always rejects. Otherwise the node might accept the write this time, after
   * the application has been told that it failed.
   */
  request(id: number): NewRequest {
    const rows = this.hasRejections
      ? JSON.stringify(this.#parsed.map((row, index) => (this.#rejections.has(index) ? ['', '', '', {}] : row)))
      : `[${this.#rows}]`
    const text = `{"id":${id},"do":"ops",${this.head},"once":${this.first},"rows":${rows}}`
    return { id, text, kind: 'write', settle: (outcome) => this.settle(outcome), write: this.first, group: this }
  }

  get #parsed(): readonly GroupRow[] {
    return JSON.parse(`[${this.#rows}]`) as readonly GroupRow[]
  }

  override settle(outcome: RequestOutcome): void {
    const rejections = outcome.kind === 'ok' ? rejectedWritesOf(outcome.ok) : []
    // Keep only the first error of each write. On a resend, `request` replaces a rejected write by a dummy row, whose
    // error is meaningless.
    for (const [index, error] of rejections) if (!this.#rejections.has(index)) this.#rejections.set(index, error)
    super.settle(outcome)
    if (this.areSettled) this.#rows = ''
  }

  protected override resend(): void {
    this.session.resend((id) => this.request(id))
  }

  protected override errorAt(_: GroupResponse, index: number): SkeinError | undefined {
    return this.#rejections.get(index)
  }

  protected override responseAt(response: GroupResponse, index: number): WriteResponse {
    const { others, durable, origin, seq, digests } = response as LegacyGroupResponse
    const other = others?.[index]
    if (other !== undefined) return { ...(other as WriteResponse), durable }
    const length = digests.length / this.count
    const digest = digests.slice(length * index, length * (index + 1))
    return { version: `${origin}-${(seq + index).toString(36)}~${digest}`, durable, changed: true }
  }

  override subjectAt(index: number): WriteSubject {
    const { space } = JSON.parse(`{${this.head}}`) as { readonly space: string }
    return { space, key: this.#parsed[index]?.[0] }
  }
}

/** The compact form in which a version 0.3.0 node returns the versions of consecutive writes. */
interface LegacyGroupResponse {
  readonly others?: GroupResponse['others']
  readonly durable: boolean
  readonly origin: string
  /** Sequence number of the first write's delta. */
  readonly seq: number
  /** The digest part of each write's version, concatenated in order. All digests have the same length. */
  readonly digests: string
}

/** Returns the errors of the writes that a group response rejects, by index. */
export function rejectedWritesOf(response: unknown): ReadonlyMap<number, SkeinError> {
  const { others = {} } = (response ?? {}) as Partial<GroupResponse>
  return new Map(
    Object.entries(others).flatMap(([index, outcome]) =>
      'problem' in outcome ? [[Number(index), errorOf(outcome.problem)]] : [],
    ),
  )
}
