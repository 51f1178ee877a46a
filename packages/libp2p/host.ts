/**
 * The libp2p node on which the transport runs its protocol. It is either the application's own (mounted-host.ts), or
 * one that Skein creates (default-host.ts).
 */
import type { Connection, Libp2p, Stream } from '@libp2p/interface'

/** A stream that starts with the admission. */
export const provenProtocol = '/skein/2'
/** A stream of a fleet without a join token. */
export const plainProtocol = '/skein/1'

/** Called with the id of a peer that may be a member, and the addresses at which to try it. */
export type OnCandidate = (peer: string, addresses: readonly string[]) => void

export interface Libp2pHost {
  readonly libp2p: Libp2p
  /** Starts to accept connections, and returns the addresses at which peers can dial this node, best first. */
  listen(): Promise<readonly string[]>
  /** Reports peers that may be members, until the host is closed. */
  discover(onCandidate: OnCandidate): Promise<void>
  /** Returns a connection to the address. `signal` must not abort after that. */
  connect(address: string, signal: AbortSignal): Promise<Connection>
  close(): Promise<void>
  /** Set if the connections belong to Skein. Those of an application's node are never limited or closed. */
  readonly connections?: OwnedConnections
}

export interface OwnedConnections {
  /** Records that a stream was authenticated. Returns false, and closes the connection, if there are too many. */
  admit(connection: Connection, peerKey: Uint8Array): boolean
  /** Reports that a stream has ended or could not be opened. Closes the connection unless it has another use. */
  release(connection: Connection, stream?: Stream): void
}
