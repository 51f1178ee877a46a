/**
 * The base class of the WebSocket and libp2p transports: their limits, the loopback-only rule without a join token, and
 * shutdown.
 */
import { assert } from '../base/assert.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { IncomingConnections, type IncomingLimits } from './incoming-limits.ts'
import { LiveConnections, type LiveConnectionOptions } from './connection-set.ts'
import type { KeepaliveSettings } from './keepalive.ts'
import type { SocketConnection, SocketParts } from './socket-connection.ts'
import type { Connection, Opened, ConnectionRejectionReason, TransportEvent } from './transport-interface.ts'

export interface SocketLimits extends IncomingLimits, LiveConnectionOptions, KeepaliveSettings {
  readonly messageBytes: number
  readonly waitingBytes: number
  /** A connection renews its sending key after this time, or after this many bytes. */
  readonly keyUpdateMs: number
  readonly keyUpdateBytes: number
  /** A connection that has not renewed its sending key for this long is closed. The next one has new keys. */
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
  // The keepalive intervals. Untuned. Three checks fit into `silentMs`, so that one lost TCP segment does not end a
  // link.
  checkEveryMs: 5_000,
  silentMs: 15_000,
  stalledMs: 120_000,
  closeMs: 2_000,
  // The interval is WireGuard's. The bytes are far below the limit of AES-GCM, which is about 360 GB (RFC 8446, 5.5).
  keyUpdateMs: 120_000,
  keyUpdateBytes: 2 ** 30,
  maxKeyAgeMs: 86_400_000,
}

export interface SocketOptions {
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
  protected readonly hasJoinToken: boolean
  readonly #tell: (event: TransportEvent) => void
  #closed: Promise<void> | undefined

  constructor({ limits: bounds, onEvent }: SocketOptions, joinTokens: readonly Uint8Array[] = []) {
    for (const { length } of joinTokens) assert(length === 32, 'a join token has 32 bytes')
    assert(joinTokens.length <= limits.joinTokens, 'the number of join tokens is within the limit')
    this.hasJoinToken = joinTokens.length > 0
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
    if (this.hasJoinToken || isLocal) return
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
    open: (common: Omit<SocketParts, 'remote' | 'node'>) => SocketConnection<SocketParts>,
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
