/**
 * The base class of the WebSocket and libp2p transports: their limits, the loopback-only rule without a join token, and
 * shutdown.
 */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { IncomingConnections, type IncomingLimits } from './incoming-limits.ts'
import { LiveConnections, type LiveConnectionOptions } from './connection-set.ts'
import type { KeepaliveSettings } from './keepalive.ts'
import type { SocketConnection, SocketParts } from './socket-connection.ts'
import type {
  Connection,
  LinkAdmission,
  Opened,
  ConnectionRejectionReason,
  TransportEvent,
} from './transport-interface.ts'

export interface SocketLimits extends IncomingLimits, LiveConnectionOptions, KeepaliveSettings {
  readonly messageBytes: number
  readonly waitingBytes: number
  /** An encrypted connection is closed at this age, so that the next one has new traffic keys. */
  readonly maxKeyAgeMs: number
}

const defaultLimits: SocketLimits = {
  messageBytes: limits.packetBytes,
  waitingBytes: limits.linkQueueBytes,
  inboundLinks: limits.inboundLinks,
  inboundLinksPerAddress: limits.inboundLinksPerAddress,
  unauthenticated: limits.unauthenticated,
  unauthenticatedPerAddress: limits.unauthenticatedPerAddress,
  handshakeMs: limits.handshakeMs,
  // The keepalive intervals. Three checks fit into `silentMs`, so that one lost TCP segment does not end a
  // link.
  checkEveryMs: 5_000,
  silentMs: 15_000,
  stalledMs: 120_000,
  closeMs: 2_000,
  maxKeyAgeMs: 86_400_000,
}

export interface SocketOptions {
  /** Without it, only loopback addresses are allowed, and peers prove no key. */
  readonly admission?: LinkAdmission | undefined
  /** Overrides limits.ts, for tests. */
  readonly limits?: Partial<SocketLimits>
  readonly onEvent?: (event: TransportEvent) => void
}

export abstract class SocketTransport {
  addresses: readonly string[] = []
  bound: readonly string[] | undefined = undefined
  protected readonly limits: SocketLimits
  protected readonly incoming: IncomingConnections
  protected readonly connections: LiveConnections<SocketConnection<SocketParts>>
  protected readonly admission: LinkAdmission | undefined
  readonly #tell: (event: TransportEvent) => void
  #closed: Promise<void> | undefined

  constructor({ admission, limits: bounds, onEvent }: SocketOptions) {
    this.admission = admission
    this.limits = { ...defaultLimits, ...bounds }
    this.connections = new LiveConnections(this.limits)
    this.incoming = new IncomingConnections(this.limits, (...rejection) => this.reportRejection('in', ...rejection))
    this.#tell = (event) => onEvent?.(event)
  }

  protected get isClosed(): boolean {
    return this.#closed !== undefined
  }

  protected assertOpen(): void {
    if (this.isClosed) throw new SkeinError('closed', 'the transport is closed')
  }

  protected checkAllowed(address: string, isLocal: boolean, example: string): void {
    if (this.admission !== undefined || isLocal) return
    throw new SkeinError(
      'misconfigured',
      `${address} is not on this host. Without a join token, only loopback addresses like ${example} are allowed: give every node the same \`joinToken\``,
      { address },
    )
  }

  protected reportRejection(
    direction: 'in' | 'out',
    remote: string,
    reason: ConnectionRejectionReason,
    message: string,
  ): void {
    this.#tell({ kind: 'rejected', direction, remote, reason, message })
  }

  protected begin(
    open: (common: Omit<SocketParts, 'remote' | 'publicKey'>) => SocketConnection<SocketParts>,
    opened: Opened,
  ): Connection {
    const ended = (): void => this.connections.delete(connection)
    const connection = open({ limits: this.limits, onEvent: this.#tell, ended })
    this.connections.add(connection)
    connection.start(opened(connection))
    return connection
  }

  close(): Promise<void> {
    this.#closed ??= this.end()
    return this.#closed
  }

  protected abstract end(): Promise<void>

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}
