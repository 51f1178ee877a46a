/**
 * The queue of a client's outstanding requests, in the order in which they were made. The queue is kept across
 * connections: requests sent over a lost connection are resent over the next connection, in the same order. The queue
 * is bounded by count and by total length.
 *
 * A request is encoded immediately, so later changes to its arguments have no effect.
 */
import { limits, SkeinError } from '@skein/core/base'

type Settle = (outcome: RequestOutcome) => void

export type RequestOutcome =
  | { readonly kind: 'ok'; readonly ok: unknown }
  | { readonly kind: 'failed'; readonly error: SkeinError }

export interface NewRequest {
  readonly id: number
  readonly text: string
  readonly kind: RequestKind
  readonly settle: Settle
  /** The space whose earlier writes a read must see, or that a write changes. */
  readonly space?: string | undefined
  /** The sequence number of a write, or of the first write of a group. */
  readonly write?: number | undefined
  /** Set for a write whose first response is final, even if the write is not durable yet. */
  readonly isAnsweredOnce?: boolean | undefined
  /** Set for a write to entries, which the node applies only until a deadline. */
  readonly hasDeadline?: boolean | undefined
  /** Set for the deletion of an entry, which like a read must see the client's earlier writes. */
  readonly isDeletion?: boolean
  /** Set for a request that the node holds until something happens, such as a worker's wait for a task. */
  readonly isLongPoll?: boolean | undefined
  /** Set if another node has rejected the request with `not_held`. It is not forwarded a second time. */
  readonly isForwarded?: boolean
  /**
   * How much the request counts against the queue's limits on requests and characters. By default it counts as one
   * request, with the length of its text.
   */
  readonly weight?: Weight
}

interface Weight {
  readonly requests: number
  readonly characters: number
}

export interface Request extends NewRequest {
  readonly weight: Weight
  /** Position in the send order: the request's id or, for a resent write, the id of its first attempt. */
  readonly position: number
  /** When the request was queued, by the session's clock. */
  readonly queuedMs: number
  /** The version of the client's own writes that the read was sent with. */
  ownWrites?: string
  /** True if the node may have executed the request, over this connection or an earlier one. */
  wasSent: boolean
  /** True if an earlier attempt may have been executed, so that a rejection does not prove that nothing changed. */
  isRepeated: boolean
  /** When the latest attempt was sent, and when its deadline passes, by `performance.now`. Zero without a deadline. */
  sentMs: number
  deadlineMs: number
  /** How much more time than usual the write is given, because earlier attempts were late. */
  extraMs: number
}

/** A group of writes that the queue fills, and then sends as one request. */
export interface QueuedGroup<Receipt = unknown> {
  readonly id: number
  /** Only writes with the same head may share a group. */
  readonly head: string
  readonly count: number
  readonly characters: number
  add(row: string): Receipt
  request(id: number): NewRequest
}

/**
 * Determines what happens to a request when its connection is lost. A `read` and an `idempotent` change are resent to
 * any node. A `write` is resent only to the node that it was first sent to, which alone can recognize it. No node can
 * recognize an `unrepeatable` change, so its outcome is unknown. A `connection` request, such as a subscription, is
 * silently discarded; watches resubscribe by themselves.
 */
export type RequestKind = 'read' | 'idempotent' | 'write' | 'unrepeatable' | 'connection'

/** Whether a request that has been sent may have changed something that no other node must change again. */
export function isBoundToNode({ kind, wasSent }: Request): boolean {
  return wasSent && (kind === 'write' || kind === 'unrepeatable')
}

/**
 * Maximum number of writes that are batched into one request. It is large enough to amortize the overhead of a request.
 * It is small enough that the node can start on one batch while the application produces the next.
 */
const maxGroupWrites = 64
/** Maximum total length of the writes that are batched into one request, in characters. */
const maxGroupCharacters = 65_536

export class Requests {
  /** All outstanding requests by id, in ascending id order. */
  readonly #all = new Map<number, Request>()
  #unsent: Request[] = []
  #next = 0
  /**
   * The batch of writes that is currently being filled. It is queued as one request before any other request is queued.
   */
  #group: QueuedGroup | undefined
  /** The batch that was queued most recently. */
  #previousGroup: QueuedGroup | undefined
  /** The requests that were sent over this connection and await a response, including abandoned ones, by id. */
  readonly #inFlight = new Map<number, Request>()
  /**
   * The spaces of the declarations that have yet to get their first response, by request id. While one is in flight, no
   * other call for its space is sent, so that none runs under the old definition if the new one is rejected.
   */
  readonly gates: Map<number, string> = new Map()
  /** The number of outstanding requests. Each write in a batch counts as one request. */
  #size = 0
  #characters = 0
  #lastId = 0
  #lastWrite = 0
  /**
   * The writes that are not yet known to be durable, in sequence-number order. Maps each write's sequence number to its
   * position in the send order.
   */
  readonly #unconfirmed = new Map<number, number>()
  #lastConfirmed = -1
  readonly #nowMs: () => number

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get size(): number {
    return this.#size
  }

  /** The number of requests that wait for the next frame. */
  get unsent(): number {
    return this.#unsent.length - this.#next
  }

  get isFull(): boolean {
    return this.#size >= limits.clientRequests || this.#characters >= limits.clientCharacters
  }

  check(): void {
    if (!this.isFull) return
    throw new SkeinError('busy', `${this.#size} requests are pending; await waitForCapacity() and retry`, {
      pending: this.#size,
    })
  }

  /** The id of the oldest outstanding request other than a long poll, or Infinity if there is none. */
  get oldest(): number {
    for (const { id, isLongPoll } of this.#all.values()) if (isLongPoll !== true) return id
    return Infinity
  }

  get lastId(): number {
    return this.#lastId
  }

  get hasWriteInFlight(): boolean {
    return [...this.#inFlight.values()].some((request) => this.#all.has(request.id) && isBoundToNode(request))
  }

  /** The latest deadline of a write in flight. */
  get lastDeadlineMs(): number {
    return Math.max(0, ...[...this.#inFlight.values()].map(({ deadlineMs }) => deadlineMs))
  }

  get(id: number): Request | undefined {
    return this.#all.get(id)
  }

  nextId(): number {
    return ++this.#lastId
  }

  add(request: NewRequest): Request {
    this.endGroup()
    const { id, kind, write } = request
    // `first` is the write's original position in the send order. It is defined only if the write was sent before, and
    // is being resent to learn whether it is durable.
    const first = write === undefined ? undefined : this.#unconfirmed.get(write)
    // Check the queue's limits, but not for a resent write. Writes are confirmed in sequence order, so if a resend
    // could not be queued, no later write would ever be confirmed.
    if (kind !== 'connection' && first === undefined) this.check()
    return this.#enqueue(request, first ?? id, first !== undefined)
  }

  #enqueue(
    request: NewRequest,
    position: number,
    wasSent: boolean,
    weight: Weight = request.weight ?? { requests: 1, characters: request.text.length },
  ): Request {
    const {
      id,
      text,
      kind,
      settle,
      space,
      write,
      isAnsweredOnce,
      hasDeadline,
      isDeletion = false,
      isLongPoll = false,
      isForwarded = false,
    } = request
    // A spread followed by further fields would take V8's slow path.
    const queued: Request = {
      id,
      text,
      kind,
      settle,
      space,
      write,
      isAnsweredOnce,
      hasDeadline,
      isDeletion,
      isLongPoll,
      isForwarded,
      weight,
      position,
      queuedMs: this.#nowMs(),
      wasSent,
      isRepeated: wasSent,
      sentMs: 0,
      deadlineMs: 0,
      extraMs: 0,
    }
    // Mark the write as unconfirmed only here, after the capacity check has passed. A write that fails that check never
    // gets a response, so it would block the confirmation of all later writes forever.
    if (write !== undefined) this.#unconfirmed.set(write, position)
    this.#all.set(id, queued)
    this.#size += weight.requests
    this.#characters += weight.characters
    this.#unsent.push(queued)
    return queued
  }

  /** Adds a write to the current group, or to a new one created by `createGroup`. All groups must be of one class. */
  batch<Receipt>(head: string, row: string, createGroup: (id: number, write: number) => QueuedGroup<Receipt>): Receipt {
    this.check()
    if (this.#group?.head !== head || this.#group.characters + row.length > maxGroupCharacters) this.endGroup()
    const write = ++this.#lastWrite
    const group = (this.#group ??= createGroup(this.nextId(), write))
    this.#size++
    this.#characters += row.length
    const receipt = group.add(row) as Receipt
    if (group.count === maxGroupWrites) this.endGroup()
    return receipt
  }

  get isBatching(): boolean {
    return this.#group !== undefined
  }

  /** Whether all that there is to send is a batch whose predecessor, with the same settings, awaits its response. */
  get isBehindBatch(): boolean {
    const previous = this.#previousGroup
    if (this.unsent > 0 || previous === undefined) return false
    return previous.head === this.#group?.head && this.#inFlight.has(previous.id)
  }

  endGroup(): void {
    const group = this.#group
    if (group === undefined) return
    this.#group = undefined
    this.#previousGroup = group
    const { id, count, characters } = group
    // `batch` counted each write as it was added. Subtract those counts, because `#enqueue` counts the whole group
    // again.
    this.#size -= count
    this.#characters -= characters
    this.#enqueue(group.request(id), id, false, { requests: count, characters })
  }

  /** Allocates the sequence number of the next write. The write may be resent until it is confirmed. */
  nextWrite(): number {
    this.endGroup()
    return ++this.#lastWrite
  }

  /**
   * Returns the highest sequence number up to which no write will be resent, or undefined if that number was already
   * reported over this connection.
   */
  confirmed(): number | undefined {
    const confirmed = this.#firstUnconfirmed - 1
    if (confirmed === this.#lastConfirmed) return undefined
    this.#lastConfirmed = confirmed
    return confirmed
  }

  get #firstUnconfirmed(): number {
    for (const write of this.#unconfirmed.keys()) return write
    return this.#lastWrite + 1
  }

  /**
   * Builds the next frame. Returns an empty string if there is nothing to send or too much is in flight. `textOf` may
   * add to a request what depends on the connection.
   */
  frame(textOf: (request: Request) => string = ({ text }) => text): string {
    this.endGroup()
    if (this.unsent === 0 || this.#inFlight.size >= limits.streamRequests) return ''
    let frame = ''
    // The node stores each write's response until the client confirms it, up to a limit. To stay within that limit,
    // send no write whose sequence number is above `lastWrite`.
    const lastWrite = this.#firstUnconfirmed + limits.sessionResponses / 2
    while (this.#next < this.#unsent.length && this.#inFlight.size < limits.streamRequests) {
      if ((this.#unsent[this.#next]?.write ?? 0) > lastWrite && !this.#promoteResend(lastWrite)) break
      const request = this.#unsent[this.#next] as Request
      const exceedsFrame = frame.length + request.text.length > limits.clientFrameCharacters
      if ((exceedsFrame && frame !== '') || (this.gates.size > 0 && this.#isGated(request))) break
      this.#next++
      if (!this.#all.has(request.id)) continue
      frame += frame === '' ? `[${textOf(request)}` : `,${textOf(request)}`
      request.wasSent = true
      this.#inFlight.set(request.id, request)
    }
    if (this.#next === this.#unsent.length) {
      this.#unsent = []
      this.#next = 0
    }
    return frame === '' ? '' : `${frame}]`
  }

  #isGated({ id, space }: Request): boolean {
    return !this.gates.has(id) && [...this.gates].some(([gate, gated]) => gated === space && this.#inFlight.has(gate))
  }

  /**
   * Moves a queued resend to the front of the queue, or returns false if there is none. Called when the next write
   * cannot be sent because its sequence number exceeds `lastWrite`. That limit rises only once an earlier write is
   * known to be durable, and the client learns this by resending that write. If the resend stayed behind the blocked
   * write, the queue would deadlock.
   */
  #promoteResend(lastWrite: number): boolean {
    const resendIndex = this.#unsent.findIndex(
      ({ write = Infinity }, index) => index > this.#next && write <= lastWrite,
    )
    if (resendIndex === -1) return false
    this.#unsent.splice(this.#next, 0, ...this.#unsent.splice(resendIndex, 1))
    return true
  }

  /** Records a response and returns its request, or undefined if the request was abandoned. */
  onResponse(id: number, status: 'final' | 'not durable yet'): Request | undefined {
    this.#inFlight.delete(id)
    return this.drop(id, status === 'final' || this.#all.get(id)?.isAnsweredOnce === true)
  }

  /**
   * Removes a request. A write that is not yet durable stays unconfirmed, and is resent under the same sequence number.
   */
  drop(id: number, isDurable: boolean = true): Request | undefined {
    const request = this.#all.get(id)
    if (request === undefined) return undefined
    this.#all.delete(id)
    if (this.gates.size > 0) this.gates.delete(id)
    this.#size -= request.weight.requests
    this.#characters -= request.weight.characters
    if (request.write !== undefined && isDurable) this.#unconfirmed.delete(request.write)
    return request
  }

  /** Requeues requests that were not executed, in their original order. The default is all in flight. */
  requeue(ids: Iterable<number> = this.#inFlight.keys()): void {
    for (const id of ids) {
      this.#inFlight.delete(id)
      // A node that is catching up may postpone a declaration for long, and accepts plain writes meanwhile.
      this.gates.delete(id)
      const request = this.#all.get(id)
      if (request !== undefined) request.wasSent = request.isRepeated
    }
    // Sort by original position, so that a resent write precedes later writes. If the node crashed and lost that write,
    // the writes are then reapplied in their original order.
    const unsent = [...this.#all.values()]
      .filter(({ id }) => !this.#inFlight.has(id))
      .sort((a, b) => a.position - b.position)
    // Send the subscription requests of watches first, so that a watch sees the writes made after it was created.
    const isFirst = ({ kind }: Request): boolean => kind === 'connection'
    this.#unsent = [...unsent.filter(isFirst), ...unsent.filter((request) => !isFirst(request))]
    this.#next = 0
    this.#lastConfirmed = -1
  }

  /**
   * Handles a lost connection. Discards the requests of kind `connection`, which applied only to that connection, and
   * requeues all others.
   */
  lost(): void {
    for (const request of this.#inFlight.values()) request.isRepeated = true
    this.#inFlight.clear()
    for (const request of this.#all.values()) if (request.kind === 'connection') this.drop(request.id)
    this.requeue([])
  }

  /** Removes and returns all requests that match. */
  takeAll(matches: (request: Request) => boolean): readonly Request[] {
    this.endGroup()
    const removed = [...this.#all.values()].filter(matches)
    for (const { id } of removed) this.drop(id)
    return removed
  }
}
