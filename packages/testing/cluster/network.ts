/** The state of the links between the nodes of a cluster. Subclasses apply it to real connections. */

/** What happens to the traffic in one direction between two nodes. */
export interface LinkRule {
  /**
   * `blackhole` delivers nothing and notifies neither side, so connections end only when the nodes time out. As with
   * TCP, a connection that outlasts the partition then delivers what was sent. `reset` ends connections at once.
   */
  readonly partition: 'none' | 'blackhole' | 'reset'
  readonly delayMs: number
  /** The maximum random addition to `delayMs`. It never reorders the data of a connection. */
  readonly jitterMs: number
  /** Applies only to sockets. */
  readonly bytesPerSecond: number
  /** The fraction of packets that are lost, and arrive after a TCP retransmission timeout. Applies only to sockets. */
  readonly loss: number
}

export const healthyLink: LinkRule = { partition: 'none', delayMs: 0, jitterMs: 0, bytesPerSecond: Infinity, loss: 0 }

/** A node's index in its cluster, or another name for one end of a link. */
export type LinkEnd = number | string

export abstract class Network {
  readonly #rules = new Map<string, LinkRule>()
  readonly #disconnected = new Set<string>()

  /** Returns the rule for the traffic from one node to another. */
  rule(from: LinkEnd, to: LinkEnd): LinkRule {
    const rule = this.#rules.get(`${from}>${to}`) ?? healthyLink
    const isDisconnected = this.#disconnected.has(String(from)) || this.#disconnected.has(String(to))
    return isDisconnected ? { ...rule, partition: 'reset' } : rule
  }

  /** Changes the given fields of the rule for one direction. */
  set(from: LinkEnd, to: LinkEnd, change: Partial<LinkRule>): void {
    const key = `${from}>${to}`
    this.#rules.set(key, { ...(this.#rules.get(key) ?? healthyLink), ...change })
    this.applyRules()
  }

  /** Removes all partitions, delays and other faults of links. */
  clear(): void {
    this.#rules.clear()
    this.applyRules()
  }

  /** Resets all connections of a node, discards their undelivered data, and rejects new ones until `reconnect`. */
  disconnect(node: number): void {
    this.#disconnected.add(String(node))
    this.applyRules()
  }

  reconnect(node: number): void {
    this.#disconnected.delete(String(node))
  }

  abstract close(): Promise<void>

  /** Applies the current rules to the open connections. */
  protected abstract applyRules(): void
}

/** A node's place in a network of sockets. */
export interface NodeEndpoint {
  readonly transport: 'ws' | 'libp2p'
  /** The `host:port` that the node binds. */
  readonly listen: string
  /** The node's address as its peers know it. It stays the same across restarts. */
  readonly advertise: string
  /** The advertised addresses of all other nodes. */
  readonly join: readonly string[]
  /** Maps each port that another node advertises to the port that this node must dial instead. */
  readonly redirects: Readonly<Record<number, number>>
  /** Tells the network which address the node has bound, or that it no longer listens. */
  bound(address: string | undefined): void
}

/** Returns the address of a TCP port in the syntax of a transport. */
export function peerAddress(transport: NodeEndpoint['transport'], host: string, port: number): string {
  return transport === 'ws' ? `ws://${host}:${port}` : `/ip4/${host}/tcp/${port}`
}

/** Returns the port of an address in the form that `peerAddress` returns. */
export function portOf(address: string): number {
  return Number(/\d+$/.exec(address)?.[0])
}
