/**
 * Configures libp2p for a fleet: tcp, noise, yamux and relayed circuits, with the fleet proof before noise. The library's default
 * limits are meant for browsers and open networks: five connections per second from one host, ten pending, three hundred in total. They
 * are turned off. incoming.ts enforces the fleet's limits instead, before libp2p sets up a connection.
 *
 * Connections are dialled through the transport manager. libp2p's dial queue would merge similar dials and return the same connection
 * twice.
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
import { limits } from '../../src/base/limits.ts'
import type { Identity } from '../../src/transport/transport.ts'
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
          // One for Skein, and some for relaying and identify.
          maxInboundStreams: relays ? limits.linksIn : 8,
          maxOutboundStreams: relays ? limits.linksIn : 8,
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
      // machine/links.ts decides when to reconnect.
      reconnectRetries: 0,
    },
    // Monitors the connection to a relay, which does not carry Skein's pings.
    connectionMonitor: { enabled: isRelayed },
    peerDiscovery: discovery === undefined ? [] : [mdns({ serviceTag: discovery })],
    services: {
      // The relay service needs it. This node answers identify requests but sends none by itself.
      identify: identify({ runOnConnectionOpen: false }),
      ...(relays && {
        relay: circuitRelayServer({
          maxInboundHopStreams: limits.linksIn,
          maxOutboundStopStreams: limits.linksIn,
          // Only members can reserve. The default limits would end a relayed link after two minutes or 128 KiB.
          reservations: { maxReservations: limits.linksIn, applyDefaultLimit: false },
        }),
      }),
      // Not a real service: this is how the library gives access to its components.
      parts: ({ transportManager }: { readonly transportManager: TransportManager }) => {
        transports = transportManager
        return {}
      },
    },
  })
  return { libp2p, transports: transports as unknown as TransportManager }
}

/** The node's key in the form that the library needs. It can sign, but does not reveal the private key. */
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
