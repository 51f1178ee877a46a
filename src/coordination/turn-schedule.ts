/**
 * The order in which a home grants turns. Requests wait first come, first served, with two exceptions. Both let a node
 * do more while it has the entries, because passing them to another node takes a sync and up to two network hops.
 *
 * - When a request is granted, further ones of its node *ride along*. The node serves them one at a time.
 * - A request that *replaces* a turn is granted in its place.
 *
 * Granted requests that exclude each other always belong to one node. No rider overtakes a request that has reached the
 * head of the queue, and a replacement only one that was waiting for the replaced turn, so none starves.
 */
import { TurnQueue, type TurnKeys } from '../base/collections/turn-queue.ts'
import type { NodeId } from '../wire/frame-types.ts'

/** The waiting requests of a node that are considered with each grant. */
const maxRiders = 16

export interface ScheduledRequest extends TurnKeys {
  readonly node: NodeId
  /** Whether the write is made on that node. Those that it relays are not ordered by its replica. */
  readonly isOwn: boolean
}

export class TurnSchedule<Request extends ScheduledRequest> {
  /** All requests. A rider keeps its place, in case its node gives the turn back. */
  readonly #queue = new TurnQueue<Request>()
  /** At the head of the queue, and not granted yet. */
  readonly #next = new TurnQueue<Request>()
  readonly #granted = new TurnQueue<Request>()
  readonly #replacements = new Set<Request>()
  /** The requests that could ride along, in that order. */
  readonly #waiting = new Map<NodeId, Set<Request>>()

  get isEmpty(): boolean {
    return this.#queue.isEmpty
  }

  add(request: Request, replaced?: Request): void {
    this.#queue.add(request)
    if (request.isOwn) this.#waiting.getOrInsertComputed(request.node, () => new Set()).add(request)
    if (replaced === undefined || !this.#granted.has(replaced)) return
    const overtaken = new Set(this.#next.rivalsOf(replaced))
    if ([...this.#next.rivalsOf(request)].every((rival) => overtaken.has(rival))) this.#replacements.add(request)
  }

  remove(request: Request): void {
    this.#stopWaiting(request)
    this.#granted.remove(request)
    this.#queue.remove(request)
  }

  /** Takes a grant back. The request is its node's next rider, or newer ones would keep overtaking it. */
  defer(request: Request): void {
    this.#granted.remove(request)
    if (request.isOwn) this.#waiting.set(request.node, new Set([request, ...(this.#waiting.get(request.node) ?? [])]))
    if (this.#queue.isUnblocked(request)) this.#next.add(request)
  }

  /** Returns the requests whose turns begin now, in order. */
  takeGrants(): Request[] {
    const grants: Request[] = []
    const grantIfFree = (request: Request): boolean => {
      for (const rival of this.#granted.rivalsOf(request))
        if (rival.node !== request.node || !rival.isOwn || !request.isOwn) return false
      this.#stopWaiting(request)
      this.#granted.add(request)
      grants.push(request)
      return true
    }
    for (const request of this.#replacements) grantIfFree(request)
    this.#replacements.clear()
    for (const request of this.#queue.takeUnblocked()) if (!this.#granted.has(request)) this.#next.add(request)
    const served = new Set<NodeId>()
    for (const request of this.#next) if (grantIfFree(request)) served.add(request.node)
    for (const node of served) {
      let left = maxRiders
      for (const rider of this.#waiting.get(node) ?? []) {
        if (!this.#next.wouldBlock(rider)) grantIfFree(rider)
        if (--left === 0) break
      }
    }
    return grants
  }

  #stopWaiting(request: Request): void {
    this.#next.remove(request)
    this.#replacements.delete(request)
    const waiting = this.#waiting.get(request.node)
    if (waiting?.delete(request) === true && waiting.size === 0) this.#waiting.delete(request.node)
  }
}
