import type { SocketOptions } from './socket-transport.ts'
import type { Identity } from './transport-interface.ts'

/** The options that `openNode` passes to the libp2p plugin. */
export interface Libp2pTransportOptions extends SocketOptions {
  /**
   * The addresses to listen on: `/ip4/127.0.0.1/tcp/7400`, or `/ip4/…/tcp/…/p2p/…/p2p-circuit` to listen through a
   * relay. Without an address, the transport only dials.
   */
  readonly listen?: readonly string[]
  /** The addresses that peers should dial, if they differ from `listen`. */
  readonly advertise?: readonly string[]
  /** The node's identity key, from which its libp2p peer id is derived. */
  readonly identity: Identity
  /**
   * The fleet keys. A peer is accepted if it proves that it knows any of them. Without a key, only loopback addresses
   * are allowed, as with the WebSocket transport. The content of the array may be replaced at any time.
   */
  readonly fleetKeys?: readonly Uint8Array[]
  /** Relays connections to other members through this node. */
  readonly relay?: boolean
  /** Discovers other nodes with the same service name on the local network, by mDNS. */
  readonly discover?: { readonly name: string; found(node: string, address: string): void }
}
