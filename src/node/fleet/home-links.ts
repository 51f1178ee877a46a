/** RPC for the node-hosted arbiter `node:ID`. That node stores the objects, and the others call it over fleet links. */
import { nodeHostedArbiter, type ArbiterRows } from '../arbiter/home.ts'
import type { Arbiter } from '../arbiter/arbiter.ts'
import { IssuedTickets } from './origin-ticket.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { ArbiterResponseFrame, ArbiterRequestFrame, NodeId } from '../../wire/frame.ts'
import type { SkeinNode } from '../node.ts'

/** A reserved key, not an arbiter object. Reading it makes the receiver sync with its peers. */
const exchangeKey = 'exchange'
/** Also reserved; see `origin-ticket.ts`. A version 0.2 node responds that there is no such object. */
const ticketKey = 'ticket'

/** Maximum outstanding requests. The oldest is dropped, since callers time out and have no use for a late response. */
const maxPendingRequests = 1_000

export class ArbiterRpc {
  readonly #node: SkeinNode
  readonly #rows: ArbiterRows
  readonly #exchange: () => Promise<readonly string[]>
  readonly #waiting = new Map<number, (response: ArbiterResponseFrame) => void>()
  /** Undefined unless this node is the arbiter. */
  #localArbiter: Arbiter | undefined
  readonly #tickets = new IssuedTickets()
  #seq = 0

  /** `exchange` syncs with all members, and returns those that could not be reached. */
  constructor(node: SkeinNode, rows: ArbiterRows, exchange: () => Promise<readonly string[]>) {
    this.#node = node
    this.#rows = rows
    this.#exchange = exchange
  }

  open(node: string): Arbiter {
    if (node === this.#node.id) return (this.#localArbiter ??= nodeHostedArbiter(this.#rows))
    const request = async (
      frame: Pick<ArbiterRequestFrame, 'isWrite' | 'key' | 'value' | 'version'>,
    ): Promise<ArbiterResponseFrame> => {
      const response = await this.#request(node as NodeId, frame)
      if (response.refusal !== '') throw new SkeinError('arbiter_away', `node ${node}: ${response.refusal}`)
      return response
    }
    return {
      async read(key) {
        const { isDone, value, version } = await request({ isWrite: false, key, value: '', version: '' })
        return isDone ? { value, version } : undefined
      },
      async write(key, value, before = '') {
        const { isDone, version } = await request({ isWrite: true, key, value, version: before })
        return isDone ? version : undefined
      },
    }
  }

  /**
   * Asks a peer to sync with its own peers. Returns the nodes that it could not reach, or undefined if the exchange
   * failed.
   */
  async exchange(peer: NodeId): Promise<readonly string[] | undefined> {
    const { isDone, value } = await this.#request(peer, { isWrite: false, key: exchangeKey, value: '', version: '' })
    return isDone ? value.split(' ') : undefined
  }

  /** Requests a ticket for this node's origin or, if `presented` is not empty, redeems that ticket for a 'yes'. */
  async ticket(peer: NodeId, presented: string): Promise<string | undefined> {
    const { isDone, value } = await this.#request(peer, {
      isWrite: false,
      key: ticketKey,
      value: presented,
      version: '',
    })
    return isDone ? value : undefined
  }

  async #request(node: NodeId, frame: Omit<ArbiterRequestFrame, 'kind' | 'seq'>): Promise<ArbiterResponseFrame> {
    const { links, membership } = this.#node.machine
    // A request needs a link to the node, or an address to dial.
    if (links.peer(node) === undefined && !membership.member(node)?.address) {
      throw new SkeinError('arbiter_away', `node ${node}, the arbiter, cannot be reached from here`)
    }
    const seq = ++this.#seq
    const [oldest] = this.#waiting.keys()
    if (oldest !== undefined && this.#waiting.size >= maxPendingRequests) this.#waiting.delete(oldest)
    return new Promise((resolve) => {
      this.#waiting.set(seq, resolve)
      this.#send(node, { kind: 'arbiter-ask', seq, ...frame })
    })
  }

  #send(to: NodeId, frame: ArbiterRequestFrame | ArbiterResponseFrame): void {
    const { machine, network } = this.#node
    network.take(() => machine.sendToMember(to, frame, this.#node.now()))
  }

  heard(from: NodeId, frame: ArbiterRequestFrame | ArbiterResponseFrame): void {
    if (frame.kind === 'arbiter-answer') {
      this.#waiting.get(frame.seq)?.(frame)
      this.#waiting.delete(frame.seq)
      return
    }
    // On failure, send no response: the requester then reads the object to learn the outcome.
    void this.#handleRequest(from, frame).then(
      (response) => this.#send(from, response),
      () => undefined,
    )
  }

  async #handleRequest(
    from: NodeId,
    { seq, isWrite, key, value, version }: ArbiterRequestFrame,
  ): Promise<ArbiterResponseFrame> {
    const response = { kind: 'arbiter-answer', seq, isDone: false, value: '', version: '', refusal: '' } as const
    if (key === exchangeKey) {
      const late = (await this.#exchange()).join(' ')
      return late.length > limits.arbiterValueBytes ? response : { ...response, isDone: true, value: late }
    }
    if (key === ticketKey) {
      const result = this.#tickets.answer(from, value)
      return result === undefined ? response : { ...response, isDone: true, value: result }
    }
    if (this.#localArbiter === undefined) {
      return { ...response, refusal: `it is not the arbiter: set \`arbiter\` to node:${this.#node.id} there` }
    }
    if (isWrite) {
      const written = await this.#localArbiter.write(key, value, version === '' ? undefined : version)
      return { ...response, isDone: written !== undefined, version: written ?? '' }
    }
    const stored = await this.#localArbiter.read(key)
    return stored === undefined ? response : { ...response, isDone: true, ...stored }
  }
}
