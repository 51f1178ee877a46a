/**
 * Tracks writes that await the node's response. One request carries a single write, a transaction, or a group of
 * single-entry writes. Each write has a receipt, which reads its outcome from here.
 */
import type { SkeinError } from '../../src/base/errors.ts'
import type { WriteOutcome as Answer, TransactResult } from '../../src/service/writes.ts'
import type { GroupResponse, GroupRow } from '../../src/service/write-groups.ts'
import { errorOf } from './link.ts'
import { ClientReceipt } from './receipt.ts'
import type { NewRequest, RequestOutcome } from './requests.ts'
import type { Session } from './reconnecting-session.ts'

export interface WriteResponse extends Answer, Partial<Pick<TransactResult, 'results' | 'entries'>> {
  /** For an action on a conflict: the space of that conflict. */
  readonly space?: string
}

/** Identifies a write in the report of an unobserved failure. */
export interface WriteSubject {
  /** Empty for a conflict whose space the caller did not name. */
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
  /** Why there is no response or, if there was one, why the durability of the writes is unknown. */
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
  protected abstract askAgain(): void
  protected abstract errorIn(response: Reply, index: number): SkeinError | undefined
  protected abstract answerIn(response: Reply, index: number): WriteResponse
  abstract about(index: number): WriteSubject

  /** Registers a receipt to be notified when its write settles. */
  tell(receipt: ClientReceipt<unknown>): void {
    this.#receipts.push(receipt)
  }

  /** True once every write is durable or rejected, or the request has failed. */
  protected get areOver(): boolean {
    return this.#isSettled
  }

  /** Reports whether the write is durable or has failed. A rejected write settles without waiting for the others. */
  isOver(index: number): boolean {
    return this.#isSettled || this.refusalOf(index) !== undefined
  }

  settle(outcome: RequestOutcome): void {
    if (outcome.kind === 'failed') this.#error = outcome.error
    else this.#response = outcome.ok as Reply
    this.#responded?.resolve()
    this.#isSettled = this.#error !== undefined || this.#response?.durable !== false
    const receipts = this.#receipts
    this.#receipts = this.#isSettled ? [] : receipts.filter((receipt) => !receipt.isOver)
    for (const receipt of receipts) if (receipt.isOver) receipt.over()
    if (!this.#isSettled) this.askAgain()
  }

  /** Returns the reason why the node did not apply this write, if any. */
  refusalOf(index: number): SkeinError | undefined {
    return this.#response === undefined ? this.#error : this.errorIn(this.#response, index)
  }

  /** Reports a rejected write whose receipt the application does not observe. */
  reportRefusal(index: number): void {
    const error = this.refusalOf(index)
    if (error !== undefined) this.session.tell({ kind: 'unseen', error, ...this.about(index) })
  }

  /** Returns the reason why this write is not, or may not be, durable. */
  failureOf(index: number): SkeinError | undefined {
    return this.refusalOf(index) ?? this.#error
  }

  async answerTo(index: number): Promise<WriteResponse> {
    if (this.#response === undefined && this.#error === undefined) {
      await (this.#responded ??= Promise.withResolvers<void>()).promise
    }
    const rejection = this.refusalOf(index)
    if (rejection !== undefined) throw rejection
    return this.answerIn(this.#response as Reply, index)
  }
}

/** A request with a single outcome: one write, a transaction or a decision. */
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
    this.askAgain()
  }

  /** Settles the write as a no-op, without sending anything. */
  endUnchanged(): void {
    this.settle({ kind: 'ok', ok: unchanged })
  }

  protected override askAgain(): void {
    this.session.ask(this.#request, 'write', this.#signal).then(
      (ok) => this.settle({ kind: 'ok', ok }),
      (error: SkeinError) => {
        if (error.code === 'not_found' && this.#request['do'] === 'delete') this.endUnchanged()
        else this.settle({ kind: 'failed', error })
      },
    )
  }

  protected override errorIn(): undefined {
    return undefined
  }

  protected override answerIn(response: WriteResponse): WriteResponse {
    return response
  }

  override about(): WriteSubject {
    return this.#subject
  }
}

/**
 * A batch of single-entry writes that accumulate while the application keeps running. The batch is encoded, sent,
 * acknowledged and confirmed as a unit, but each write has its own sequence number.
 */
export class WriteGroup extends PendingWrites<GroupResponse> {
  /** The JSON fields shared by all writes: the space and the settings. */
  readonly head: string
  readonly id: number
  /** Sequence number of the first write. The others are consecutive. */
  readonly first: number
  /** The rows as JSON, retained until all writes are durable because the request may be resent. */
  #rows = ''
  count = 0
  /** Total length of the rows. */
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

  get hasRefusals(): boolean {
    return this.#rejections.size > 0
  }

  /**
   * Builds the request for all writes. On a resend the node might accept a write that it rejected before, so such a
   * write is replaced by a row that is always invalid.
   */
  request(id: number): NewRequest {
    const rows = this.hasRefusals
      ? JSON.stringify(this.#parsed.map((row, index) => (this.#rejections.has(index) ? ['', '', '', {}] : row)))
      : `[${this.#rows}]`
    const text = `{"id":${id},"do":"ops",${this.head},"once":${this.first},"rows":${rows}}`
    return { id, text, what: 'write', settle: (outcome) => this.settle(outcome), write: this.first, group: this }
  }

  get #parsed(): readonly GroupRow[] {
    return JSON.parse(`[${this.#rows}]`) as readonly GroupRow[]
  }

  override settle(outcome: RequestOutcome): void {
    const rejections = outcome.kind === 'ok' ? rejectedWritesOf(outcome.ok) : []
    // Keep the original error, not that of the placeholder row: see `request`.
    for (const [index, error] of rejections) if (!this.#rejections.has(index)) this.#rejections.set(index, error)
    super.settle(outcome)
    if (this.areOver) this.#rows = ''
  }

  protected override askAgain(): void {
    this.session.askAgain((id) => this.request(id))
  }

  protected override errorIn(_: GroupResponse, index: number): SkeinError | undefined {
    return this.#rejections.get(index)
  }

  protected override answerIn(response: GroupResponse, index: number): WriteResponse {
    const { others, durable, origin, seq, digests } = response as LegacyGroupResponse
    const other = others?.[index]
    if (other !== undefined) return { ...(other as WriteResponse), durable }
    const length = digests.length / this.count
    const digest = digests.slice(length * index, length * (index + 1))
    return { version: `${origin}-${(seq + index).toString(36)}~${digest}`, durable, changed: true }
  }

  override about(index: number): WriteSubject {
    const { space } = JSON.parse(`{${this.head}}`) as { readonly space: string }
    return { space, key: this.#parsed[index]?.[0] }
  }
}

/** The compact form in which a version 0.2 node returns the versions of consecutive writes. */
interface LegacyGroupResponse {
  readonly others?: GroupResponse['others']
  readonly durable: boolean
  readonly origin: string
  /** Sequence number of the first write's delta. */
  readonly seq: number
  /** The digests of all writes, concatenated. All have the same length. */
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
