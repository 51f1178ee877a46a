/**
 * Keeps a wait from repeating requests that are still on their way. A node that has fallen behind handles its messages
 * late, and repetitions would take the time that it needs to catch up, whether it sends or receives them.
 *
 * Each pass of requests ends with a roll call. A link delivers in order, so a member that has answered it has handled
 * the requests, and its responses have been handled here.
 */
import type { NodeId } from '../../../wire/frame-types.ts'
import type { Links, Peer } from '../../machine/links.ts'
import type { RollCall } from './roll-call.ts'

interface Requests {
  /** The link that carried them. If it is gone, or there was none, they may be lost. */
  readonly link: Peer | undefined
  /** The round of the roll call that follows them. Undefined until their pass ends. */
  round?: number
}

export class UnansweredRequests {
  readonly #links: Pick<Links, 'peer'>
  readonly #rollCall: RollCall
  readonly #latest = new Map<NodeId, Requests>()

  constructor(links: Pick<Links, 'peer'>, rollCall: RollCall) {
    this.#links = links
    this.#rollCall = rollCall
  }

  /** Reports whether the member has yet to answer the requests of an earlier pass, and will. */
  has(node: NodeId): boolean {
    const { link, round } = this.#latest.get(node) ?? {}
    if (link === undefined || round === undefined) return false
    return link === this.#links.peer(node) && !this.#rollCall.hasAnswered(node, round)
  }

  /** Records that the current pass has asked the member. */
  add(node: NodeId): void {
    const earlier = this.#latest.get(node)
    if (earlier === undefined || earlier.round !== undefined) this.#latest.set(node, { link: this.#links.peer(node) })
  }

  /** Pings the members that the pass has asked, in a round that has just begun, and again those that owe an answer. */
  endPass(round: number): void {
    const silent: NodeId[] = []
    for (const [node, requests] of this.#latest) {
      if (requests.round === undefined || this.has(node)) silent.push(node)
      requests.round ??= round
    }
    this.#rollCall.ping(silent, round)
  }
}
