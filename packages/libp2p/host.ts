/**
 * Creates the libp2p instance for a node. It uses TCP or relayed circuits, then the fleet key handshake, Noise and
 * yamux.
 *
 * libp2p's default connection limits are turned off, because they are meant for browsers and open networks: five
 * connections per second from one host, ten pending, three hundred in total. incoming-limits.ts enforces the fleet's
 * limits instead, before libp2p sets up a connection.
 *
 * The caller dials through libp2p's transport manager, which is returned too. libp2p's usual dial queue would merge
 * similar dials and return the same connection twice.
 */
import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { circuitRelayServer, circuitRelayTransport } from '@libp2p/circuit-relay-v2'
import { publicKeyFromRaw } from '@libp2p/crypto/keys'
import { identify } from '@libp2p/identify'
import type {
  ConnectionGater,
  ConnectionProtector,
  Ed25519PrivateKey,
  Ed25519PublicKey,
  Libp2p,
} from '@libp2p/interface'
import type { TransportManager } from '@libp2p/interface-internal'
import { mdns } from '@libp2p/mdns'
import { tcp } from '@libp2p/tcp'
import { createLibp2p } from 'libp2p'
import { limits } from '@skein/core/common'
import type { Identity } from '@skein/core/transport'
import { guardMuxer } from './yamux-guard.ts'

interface HostConfig {
  readonly identity: Identity
  readonly proof: ConnectionProtector
  readonly gater: ConnectionGater
  readonly handshakeMs: number
  readonly closeMs: number
  /** The maximum number of accepted sockets. */
  readonly sockets: number
  /** Whether this node relays connections for others. */
  readonly relays: boolean
  /** Whether peers reach this node through a relay. */
  readonly isRelayed: boolean
  /** The service name for mDNS discovery on the local network; undefined turns it off. */
  readonly discovery: string | undefined
}

export interface Libp2pHost {
  readonly libp2p: Libp2p
  readonly transports: TransportManager
}

/** The receive window of a stream. With a round trip of 100 ms it allows 40 MB per second. */
const windowBytes = 4_194_304
const unlimited = Number.MAX_SAFE_INTEGER

export async function openHost(config: HostConfig): Promise<Libp2pHost> {
  const { identity, proof, gater, handshakeMs, closeMs, sockets, relays, isRelayed, discovery } = config
  let transports: TransportManager | undefined
  const libp2p = await createLibp2p({
    privateKey: privateKeyOf(identity),
    nodeInfo: { name: 'skein', version: '1', userAgent: 'skein' },
    addresses: { listen: [] },
    transports: [
      tcp({
        // Skein detects half-open links with its own pings. The library's timeout would close idle links.
        inboundSocketInactivityTimeout: 0,
        outboundSocketInactivityTimeout: 0,
        maxConnections: sockets,
      }),
      circuitRelayTransport({ reservationCompletionTimeout: handshakeMs }),
    ],
    connectionProtector: () => proof,
    connectionEncrypters: [noise()],
    streamMuxers: [
      guardMuxer(
        yamux({
          // Skein's protocol needs one stream per connection. The other streams are for the relay and identify
          // protocols.
          maxInboundStreams: relays ? limits.inboundLinks : 8,
          maxOutboundStreams: relays ? limits.inboundLinks : 8,
          streamOptions: { maxStreamWindowSize: windowBytes, inactivityTimeout: unlimited },
        }),
        windowBytes,
      ),
    ],
    connectionGater: gater,
    connectionManager: {
      maxConnections: unlimited,
      maxIncomingPendingConnections: unlimited,
      inboundConnectionThreshold: unlimited,
      inboundUpgradeTimeout: handshakeMs,
      inboundStreamProtocolNegotiationTimeout: handshakeMs,
      outboundStreamProtocolNegotiationTimeout: handshakeMs,
      connectionCloseTimeout: closeMs,
      // Disable libp2p's reconnection, because the node itself decides when to reconnect (machine/links.ts).
      reconnectRetries: 0,
    },
    // Skein's own pings do not cover the connection to a relay, so a node behind a relay enables libp2p's connection
    // monitor.
    connectionMonitor: { enabled: isRelayed },
    peerDiscovery: discovery === undefined ? [] : [mdns({ serviceTag: discovery })],
    services: {
      // The relay service depends on the identify service. This node answers identify requests but sends none by
      // itself.
      identify: identify({ runOnConnectionOpen: false }),
      ...(relays && {
        relay: circuitRelayServer({
          maxInboundHopStreams: limits.inboundLinks,
          maxOutboundStopStreams: limits.inboundLinks,
          // Only fleet members can obtain a relay reservation. Disable libp2p's default limit, which would end a
          // relayed link after two minutes or 128 KiB.
          reservations: { maxReservations: limits.inboundLinks, applyDefaultLimit: false },
        }),
      }),
      // A dummy service that captures the transport manager, because libp2p passes its internal components to service
      // factories.
      parts: ({ transportManager }: { readonly transportManager: TransportManager }) => {
        transports = transportManager
        return {}
      },
    },
  })
  return { libp2p, transports: transports as unknown as TransportManager }
}

/**
 * Converts the node's identity to libp2p's private key interface. The result can sign, but does not reveal the private
 * key.
 */
function privateKeyOf(identity: Identity): Ed25519PrivateKey {
  const publicKey = publicKeyFromRaw(identity.publicKey) as Ed25519PublicKey
  return {
    type: 'Ed25519',
    publicKey,
    get raw(): Uint8Array {
      throw new TypeError('the private key does not leave the node')
    },
    equals: (other: { publicKey?: unknown } | undefined) => publicKey.equals(other?.publicKey),
    sign: (bytes) => identity.sign(bytes.subarray()),
  } as Ed25519PrivateKey
}
