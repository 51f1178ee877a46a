/**
 * The queue of a client's outstanding requests, in the order in which they were made. It outlives connections: requests
 * sent over a lost connection are resent over the next, in the same order. It is bounded by count and by total length.
 *
 * A request is encoded immediately, so later changes to its arguments have no effect.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import type { WriteGroup } from './pending-writes.ts'
import type { ClientReceipt } from './receipt.ts'

type Settle = (outcome: RequestOutcome) => void

export type RequestOutcome =
  | { readonly kind: 'ok'; readonly ok: unknown }
  | { readonly kind: 'failed'; readonly error: SkeinError }

export interface NewRequest {
  readonly id: number
  readonly text: string
  readonly what: RequestKind
  readonly settle: Settle
  /** The sequence number of a write, or of the first write of a group. */
  readonly write?: number | undefined
  readonly group?: WriteGroup
  /** How much the request counts against the limits. The default is one request of its own length. */
  readonly weight?: Weight
}

interface Weight {
  readonly requests: number
  readonly characters: number
}

export interface Request extends NewRequest {
  readonly weight: Weight
  /** Position in the send order: the request's id or, for a resent write, the id of its first attempt. */
  readonly place: number
  /** True if the request was sent over this connection or an earlier one. */
  wasSent: boolean
}

/**
 * A write may be resent under its sequence number, but only to the node that it was first sent to. An `of-the-link`
 * request is silently discarded with its connection; watches resubscribe by themselves.
 */
export type RequestKind = 'read' | 'write' | 'of-the-link'

/**
 * Maximum writes per group: enough to amortize the overhead of a request, and few enough that the node can start early.
 * Untuned.
 */
const maxGroupWrites = 64
/** Maximum length of a group, in characters. Untuned. */
const maxGroupCharacters = 65_536

export class Requests {
  /** In the order of their ids. */
  readonly #all = new Map<number, Request>()
  #unsent: Request[] = []
  #next = 0
  /** The group being filled. It is closed into one request before any other request is queued. */
  #group: WriteGroup | undefined
  /** Ids of the requests that were sent over this connection and await a response, including abandoned ones. */
  readonly #inFlight = new Set<number>()
  /** The number of requests, counting each write of a group. */
  #size = 0
  #characters = 0
  #lastId = 0
  #lastWrite = 0
  /** Maps the sequence number of each write that is not yet known to be durable to its position, in sequence order. */
  readonly #unconfirmed = new Map<number, number>()
  /**
   * The number of rejected writes after the first unconfirmed one, whose number is `behind`. The node stores no
   * responses for them.
   */
  #rejected = { behind: 0, count: 0 }
  #lastConfirmed = -1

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
    throw new SkeinError('busy', `${this.#size} requests are waiting for the node; await room() and retry`, {
      waiting: this.#size,
    })
  }

  /** The id of the oldest outstanding request, or Infinity if there is none. */
  get oldest(): number {
    for (const id of this.#all.keys()) return id
    return Infinity
  }

  nextId(): number {
    return ++this.#lastId
  }

  add(request: NewRequest): Request {
    this.endGroup()
    const { id, what, write } = request
    // Defined if this write was sent before, and is being resent to learn whether it is durable.
    const first = write === undefined ? undefined : this.#unconfirmed.get(write)
    // Such a request is exempt from the limits: without it, no later write would ever be confirmed.
    if (what !== 'of-the-link' && first === undefined) this.check()
    return this.#enqueue(request, first ?? id, first !== undefined)
  }

  #enqueue(request: NewRequest, place: number, wasSent: boolean): Request {
    const { id, text, write, weight = { requests: 1, characters: text.length } } = request
    const queued: Request = { ...request, weight, place, wasSent }
    // Register the write only after the capacity check. A write rejected there never gets a response, and would block
    // the confirmation of all later writes.
    if (write !== undefined) this.#unconfirmed.set(write, place)
    this.#all.set(id, queued)
    this.#size += weight.requests
    this.#characters += weight.characters
    this.#unsent.push(queued)
    return queued
  }

  /** Adds a write to the current group, or to a new one created by `createGroup`. */
  gather(head: string, row: string, createGroup: (id: number, write: number) => WriteGroup): ClientReceipt<unknown> {
    this.check()
    if (this.#group?.head !== head || this.#group.characters + row.length > maxGroupCharacters) this.endGroup()
    const write = ++this.#lastWrite
    const group = (this.#group ??= createGroup(this.nextId(), write))
    this.#size++
    this.#characters += row.length
    const receipt = group.add(row)
    if (group.count === maxGroupWrites) this.endGroup()
    return receipt
  }

  get isGathering(): boolean {
    return this.#group !== undefined
  }

  endGroup(): void {
    const group = this.#group
    if (group === undefined) return
    this.#group = undefined
    const { id, count, characters } = group
    // Its writes were already counted as they were added.
    this.#size -= count
    this.#characters -= characters
    this.#enqueue({ ...group.request(id), weight: { requests: count, characters } }, id, false)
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

  /** Builds the next frame. Returns an empty string if there is nothing to send or too much is in flight. */
  frame(): string {
    this.endGroup()
    if (this.unsent === 0 || this.#inFlight.size >= limits.streamRequests) return ''
    let frame = ''
    // Hold back writes beyond this window, so that the node's limit on stored responses is never exceeded.
    const first = this.#firstUnconfirmed
    const rejected = this.#rejected.behind === first ? this.#rejected.count : 0
    const lastWrite = first + rejected + limits.sessionAnswers / 2
    while (this.#next < this.#unsent.length && this.#inFlight.size < limits.streamRequests) {
      if ((this.#unsent[this.#next]?.write ?? 0) > lastWrite && !this.#promoteResend(lastWrite)) break
      const request = this.#unsent[this.#next] as Request
      const exceedsFrame = frame.length + request.text.length > limits.clientFrameCharacters
      if (exceedsFrame && frame !== '') break
      this.#next++
      if (!this.#all.has(request.id)) continue
      frame += frame === '' ? `[${request.text}` : `,${request.text}`
      request.wasSent = true
      this.#inFlight.add(request.id)
    }
    if (this.#next === this.#unsent.length) {
      this.#unsent = []
      this.#next = 0
    }
    return frame === '' ? '' : `${frame}]`
  }

  /**
   * Moves a resent write ahead of the writes that are held back until it is durable. Returns false if there is none.
   */
  #promoteResend(lastWrite: number): boolean {
    const resendIndex = this.#unsent.findIndex(
      ({ write = Infinity }, index) => index > this.#next && write <= lastWrite,
    )
    if (resendIndex === -1) return false
    this.#unsent.splice(this.#next, 0, ...this.#unsent.splice(resendIndex, 1))
    return true
  }

  /**
   * Records a response and returns its request, or undefined if that was abandoned. `rejected` is the number of
   * rejected writes in a group that was otherwise applied. They are counted once, even if the group is resent to check
   * its durability.
   */
  answered(id: number, status: 'durable' | 'not durable yet' | 'refused', rejected: number = 0): Request | undefined {
    this.#inFlight.delete(id)
    const request = this.drop(id, status !== 'not durable yet')
    const behind = this.#firstUnconfirmed
    if ((request?.write ?? 0) > behind) {
      const newlyRejected =
        status === 'refused' ? (request?.weight.requests ?? 0) : request?.group?.hasRefusals === true ? 0 : rejected
      this.#rejected = {
        behind,
        count: this.#rejected.behind === behind ? this.#rejected.count + newlyRejected : newlyRejected,
      }
    }
    return request
  }

  /**
   * Removes a request. A write that is not yet durable stays unconfirmed, and is resent under the same sequence number.
   */
  drop(id: number, isDurable: boolean = true): Request | undefined {
    const request = this.#all.get(id)
    if (request === undefined) return undefined
    this.#all.delete(id)
    this.#size -= request.weight.requests
    this.#characters -= request.weight.characters
    if (request.write !== undefined && isDurable) this.#unconfirmed.delete(request.write)
    return request
  }

  /** Requeues requests that were not executed, in their original order. */
  again(ids: readonly number[]): void {
    for (const id of ids) this.#inFlight.delete(id)
    // A node that crashed may have lost a write that is being resent. Sort by position, so that it is reapplied before
    // later writes.
    const unsent = [...this.#all.values()].filter(({ id }) => !this.#inFlight.has(id)).sort((a, b) => a.place - b.place)
    // Watches go first, so that they see the writes that were made after them.
    const isFirst = ({ what }: Request): boolean => what === 'of-the-link'
    this.#unsent = [...unsent.filter(isFirst), ...unsent.filter((request) => !isFirst(request))]
    this.#next = 0
    this.#lastConfirmed = -1
  }

  /** Discards link-scoped requests and requeues the rest after the connection is lost. */
  lost(): void {
    this.#inFlight.clear()
    for (const request of this.#all.values()) if (request.what === 'of-the-link') this.drop(request.id)
    this.again([])
  }

  /** Removes and returns all requests that match. */
  takeAll(matches: (request: Request) => boolean): readonly Request[] {
    this.endGroup()
    const removed = [...this.#all.values()].filter(matches)
    for (const { id } of removed) this.drop(id)
    return removed
  }
}
