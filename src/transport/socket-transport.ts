/**
 * The base class of the WebSocket and libp2p transports: their limits, the loopback-only rule without a fleet key, and
 * shutdown.
 */
import { assert } from '../base/assert.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { IncomingConnections, type IncomingLimits } from './incoming.ts'
import { LiveConnections, type LiveConnectionOptions } from './live.ts'
import type { KeepaliveSettings } from './pulse.ts'
import type { SocketConnection, SocketParts } from './socket-connection.ts'
import type { Opened, ConnectionRejectionReason, TransportEvent } from './transport.ts'

export interface SocketLimits extends IncomingLimits, LiveConnectionOptions, KeepaliveSettings {
  readonly messageBytes: number
  readonly waitingBytes: number
}

const defaultLimits: SocketLimits = {
  messageBytes: limits.packetBytes,
  waitingBytes: limits.linkWaitingBytes,
  linksIn: limits.linksIn,
  linksInPerAddress: limits.linksInPerAddress,
  strangers: limits.strangers,
  strangersPerAddress: limits.strangersPerAddress,
  handshakeMs: limits.handshakeMs,
  // Untuned. Three checks fit into `silentMs`, so that one lost segment does not end a link.
  checkEveryMs: 5_000,
  silentMs: 15_000,
  stalledMs: 120_000,
  closeMs: 2_000,
}

export interface SocketOptions {
  /** Overrides limits.ts, for tests. */
  readonly bounds?: Partial<SocketLimits>
  readonly tell?: (event: TransportEvent) => void
}

export abstract class SocketTransport {
  addresses: readonly string[] = []
  bound: readonly string[] | undefined = undefined
  protected readonly bounds: SocketLimits
  protected readonly incoming: IncomingConnections
  protected readonly connections: LiveConnections<SocketConnection<SocketParts>>
  protected readonly hasFleetKey: boolean
  readonly #tell: (event: TransportEvent) => void
  #closed: Promise<void> | undefined

  constructor({ bounds, tell }: SocketOptions, fleetKeys: readonly Uint8Array[] = []) {
    for (const { length } of fleetKeys) assert(length === 32, 'a fleet key has 32 bytes')
    assert(fleetKeys.length <= limits.fleetKeys, 'the number of fleet keys is within the limit')
    this.hasFleetKey = fleetKeys.length > 0
    this.bounds = { ...defaultLimits, ...bounds }
    this.connections = new LiveConnections(this.bounds)
    this.incoming = new IncomingConnections(this.bounds, (...refusal) => this.refused('in', ...refusal))
    this.#tell = (event) => tell?.(event)
  }

  protected get isClosed(): boolean {
    return this.#closed !== undefined
  }

  protected assertOpen(): void {
    if (this.isClosed) throw new SkeinError('closed', 'the transport is closed')
  }

  protected checkAllowed(address: string, isLocal: boolean, example: string): void {
    if (this.hasFleetKey || isLocal) return
    throw new SkeinError(
      'fleet_key_needed',
      `${address} is not on this host. Without a fleet key, only loopback addresses like ${example} are allowed`,
      { address },
    )
  }

  protected refused(direction: 'in' | 'out', remote: string, reason: ConnectionRejectionReason, what: string): void {
    this.#tell({ kind: 'refused', direction, remote, reason, what })
  }

  protected begin(
    open: (common: Omit<SocketParts, 'remote' | 'node'>) => SocketConnection<SocketParts>,
    opened: Opened,
  ): void {
    const ended = (): void => this.connections.delete(connection)
    const connection = open({ bounds: this.bounds, tell: this.#tell, ended })
    this.connections.add(connection)
    connection.start(opened(connection))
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
