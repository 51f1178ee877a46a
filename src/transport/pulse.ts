/**
 * Keepalive and dead-peer detection for one connection. A periodic check sends pings, and reports the peer as lost if
 * no data moves in either direction. It uses no socket: its inputs are byte counts.
 */

export interface KeepaliveSettings {
  /** If no data moves for this long, the peer is lost. */
  readonly silentMs: number
  /** If data arrives but no complete message for this long, the peer is lost. The largest message takes this long at 9 KB/s. */
  readonly stalledMs: number
}

export interface LinkTotals {
  readonly readBytes: number
  readonly leftBytes: number
  /** Whether outgoing data is queued, waiting for the peer to read. */
  readonly isWaiting: boolean
}

type KeepaliveOutput =
  | { readonly kind: 'fine' }
  | { readonly kind: 'ping' }
  | { readonly kind: 'lost'; readonly what: string }

export class Keepalive {
  readonly #settings: KeepaliveSettings
  /** The state at the last check. */
  #isHeard = true
  #isPinged = false
  #heardMs: number
  #movedMs: number
  #readBytes = 0
  #leftBytes = 0
  #wasWaiting = false

  constructor(settings: KeepaliveSettings, nowMs: number) {
    this.#settings = settings
    this.#heardMs = nowMs
    this.#movedMs = nowMs
  }

  /** Records the arrival of a complete message, a ping or a pong. */
  heard(): void {
    this.#isHeard = true
  }

  /**
   * Runs the periodic check. `lateMs` is how late the check itself is. After this process has stalled, data may have
   * arrived that it has not read yet, so the deadlines are extended by that delay.
   */
  check({ readBytes, leftBytes, isWaiting }: LinkTotals, nowMs: number, lateMs: number): KeepaliveOutput {
    const { silentMs, stalledMs } = this.#settings
    this.#movedMs += lateMs
    this.#heardMs += lateMs
    // Sent bytes prove that the peer is reading only if data was queued. Otherwise they may merely be in the kernel's
    // buffers.
    if (readBytes !== this.#readBytes || (this.#wasWaiting && leftBytes > this.#leftBytes)) this.#movedMs = nowMs
    this.#readBytes = readBytes
    this.#leftBytes = leftBytes
    this.#wasWaiting = isWaiting
    if (this.#isHeard) {
      this.#isHeard = false
      this.#isPinged = false
      this.#heardMs = nowMs
      return { kind: 'fine' }
    }
    if (nowMs - this.#movedMs >= silentMs) return { kind: 'lost', what: `no data for ${silentMs} ms` }
    if (nowMs - this.#heardMs >= stalledMs) {
      return { kind: 'lost', what: `no complete message for ${stalledMs} ms` }
    }
    if (this.#isPinged) return { kind: 'fine' }
    this.#isPinged = true
    return { kind: 'ping' }
  }
}
