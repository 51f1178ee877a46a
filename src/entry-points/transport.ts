/** The entry point `@skein/core/transport`: what an implementation of `Transport` needs. */
export { redirected } from '../transport/dns.ts'
export { IncomingConnections, type IncomingSocket } from '../transport/incoming-limits.ts'
export type { LinkTotals } from '../transport/keepalive.ts'
export type { Libp2pTransportOptions } from '../transport/libp2p-options.ts'
export { SocketConnection, type SocketParts } from '../transport/socket-connection.ts'
export { SocketTransport, type SocketLimits } from '../transport/socket-transport.ts'
export {
  isSignedBy,
  nodeIdOf,
  type AdmissionExchange,
  type ConnectionRejectionReason,
  type Identity,
  type LinkAdmission,
  type Opened,
} from '../transport/transport-interface.ts'
