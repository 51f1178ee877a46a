/**
 * The contract between a node and the network: a transport carries complete messages, in order, in both directions,
 * until the connection ends. The adapters are ws.ts and libp2p.ts. Every adapter must pass transport.suite.ts.
 *
 * Every adapter guarantees:
 * - A message arrives complete, exactly once and after all earlier ones, unless the connection ends. Only an urgent
 *   message may arrive sooner.
 * - `dial` makes one attempt. machine/links.ts decides when to retry.
 * - The send buffer of each peer is bounded. A peer that does not read loses its connection, without affecting others.
 * - A peer that disappears, or never completes its handshake, is detected within a bounded time.
 * - Invalid data from a peer never causes an exception. It ends that connection with an error code, and is reported to
 *   `onEvent`.
 *
 * The driver is responsible for interpreting messages, for keeping one connection per pair of nodes, for reconnecting,
 * and for telling a peer why it is rejected.
 */
import { createHash, createPublicKey, verify } from 'node:crypto'
import { fromHex, toHex } from '../base/encoding/bytes.ts'
import type { SkeinError } from '../base/errors.ts'

export interface Connection {
  /**
   * Queues one message. Messages queued in one turn of the event loop are sent together at its end, although the first
   * may be sent at once. Returns false to signal backpressure; `drained` is called once the queue is empty. The caller
   * must not modify the bytes afterwards. Does nothing after the connection has ended.
   *
   * An urgent message may overtake earlier ones that are queued because of backpressure, but never the first.
   */
  send(bytes: Uint8Array, isUrgent?: boolean): boolean
  /** The number of bytes queued and not yet sent. */
  readonly waitingBytes: number
  /** Ends the connection. Earlier messages are still sent if possible, for a limited time. No handler is called afterwards. */
  close(): void
  /** The key that the peer has proven to own. Undefined without a join token, where peers prove nothing. */
  readonly publicKey?: Uint8Array | undefined
}

/** Handlers are never called during `send` or `close`, nor after `closed`. */
export interface ConnectionHandlers {
  /**
   * Called with each received message. The handler may keep the bytes, which never change, but they may be a view of a
   * larger buffer.
   */
  message(bytes: Uint8Array): void
  drained(): void
  /** Without an error, the peer closed the connection normally. */
  closed(error: SkeinError | undefined): void
}

/** Called with each new connection. */
export type Opened = (connection: Connection) => ConnectionHandlers

export interface Transport extends AsyncDisposable {
  readonly name: string
  /** The addresses at which peers can dial this node, once it listens. */
  readonly addresses: readonly string[]
  /**
   * The addresses that the transport listens on, with their actual ports. Set only if they differ from the advertised
   * `addresses`.
   */
  readonly bound?: readonly string[] | undefined
  supports(address: string): boolean
  /** Starts to accept connections. Does nothing if the transport has no address to listen on. */
  listen(accept: Opened): Promise<void>
  /**
   * Makes one attempt to connect to the address. On success, calls `opened` and then resolves. On failure, rejects with
   * a SkeinError that names the address and the cause, and never calls `opened`. Never throws synchronously.
   */
  dial(address: string, opened: Opened, signal: AbortSignal): Promise<void>
  /** Closes all connections normally, cancels dials in progress, and stops listening. */
  close(): Promise<void>
}

/** Events for metrics and the local log. These details are never disclosed to unauthenticated peers. */
export type TransportEvent =
  /** A connection could not be established. */
  | {
      readonly kind: 'rejected'
      readonly direction: 'in' | 'out'
      readonly remote: string
      /** A low-cardinality reason, for metrics. */
      readonly reason: ConnectionRejectionReason
      readonly message: string
    }
  /** An established connection ended with an error. */
  | {
      readonly kind: 'fault'
      readonly remote: string
      readonly node: string | undefined
      readonly code: SkeinError['code']
      readonly message: string
    }

export type ConnectionRejectionReason =
  /** Too many connections, in total or from that address. */
  | 'full'
  /** A timeout. */
  | 'slow'
  /** The client's request was not a valid request for a Skein link, or came from a web page. */
  | 'request'
  /** The peer is not a member, or has not proven its key. */
  | 'proof'
  /** The peer disconnected too early. */
  | 'gone'
/** The ed25519 key that identifies a node. */
export interface Identity {
  /** 32 bytes. */
  readonly publicKey: Uint8Array
  /** Returns the ed25519 signature, 64 bytes. */
  sign(bytes: Uint8Array): Uint8Array
  /** Returns the private key, for the TLS library. */
  privateKeyPem(): string
}

/** The DER header before the 32 bytes of an ed25519 public key (RFC 8410). */
export const publicKeyHeader: Uint8Array = fromHex('302a300506032b6570032100')

export function isSignedBy(publicKey: Uint8Array, bytes: Uint8Array, signature: Uint8Array): boolean {
  try {
    const key = createPublicKey({ key: Buffer.concat([publicKeyHeader, publicKey]), format: 'der', type: 'spki' })
    return verify(null, bytes, key, signature)
  } catch {
    return false
  }
}

/**
 * Yields each message for the peer, and is resumed with the peer's next one. Returns the reason why there must be no
 * link, or undefined if both ends admit each other. It is synchronous, so that the link's first message cannot overtake
 * it.
 */
export type AdmissionExchange = Generator<Uint8Array, string | undefined, Uint8Array>

/** Decides who may link. A transport asks it once its secure channel has authenticated the peer's key. */
export interface LinkAdmission {
  /** The key that this node proves. */
  readonly identity: Identity
  exchange(peerKey: Uint8Array): AdmissionExchange
  isMember(peerKey: Uint8Array): boolean
}

/** A node's id: the first 16 hexadecimal digits of the SHA-256 of its public key. */
export function nodeIdOf(publicKey: Uint8Array): string {
  return toHex(createHash('sha256').update(publicKey).digest().subarray(0, 8))
}

/** Starts an address whose name stands for many nodes. dns.ts resolves it. */
export const dnsPrefix = 'dns:'

export function isDnsAddress(address: string): boolean {
  return address.startsWith(dnsPrefix)
}
