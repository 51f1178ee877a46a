import type { SocketOptions } from './socket-transport.ts'
import type { Identity } from './transport-interface.ts'

/**
 * A started js-libp2p node of version 3, as `createLibp2p` returns it. Only a few of its members are listed, so that
 * Skein's types do not depend on libp2p's.
 */
export interface Libp2pNode {
  readonly status: string
  getProtocols(): string[]
  getMultiaddrs(): readonly object[]
}

/** The options that `openNode` passes to the libp2p plugin. */
export interface Libp2pTransportOptions extends SocketOptions {
  /** The application's own node, on which Skein is mounted. Without it, the transport creates a node. */
  readonly node?: Libp2pNode
  /** The addresses that will be dialled first. With `node`, the transport checks their syntax. */
  readonly join?: readonly string[]
  /**
   * The addresses to listen on: `/ip4/127.0.0.1/tcp/7400`, or `/ip4/…/tcp/…/p2p/…/p2p-circuit` to listen through a
   * relay. Without an address, the transport only dials.
   */
  readonly listen?: readonly string[]
  /** The addresses that peers should dial, if they differ from `listen`. */
  readonly advertise?: readonly string[]
  /** The node's identity key. Without `node`, the libp2p peer id is derived from it. */
  readonly identity: Identity
  /** Relays connections to other members through this node. */
  readonly relay?: boolean
  /** Looks for other members: among the peers that `node` finds, or without it by mDNS on the local network. */
  readonly discover?: {
    /** The service name for mDNS. */
    readonly name: string
    /** Called with a node that has been admitted, and again from time to time while it is not alive. */
    found(node: string, address: string): void
    /** Whether the node is a live member. */
    isAlive(node: string): boolean
  }
}
