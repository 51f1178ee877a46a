/**
 * Keepalive and dead-peer detection for one connection. A periodic check sends pings, and reports the peer as lost if
 * no data moves in either direction. It uses no socket: its inputs are byte counts.
 */

export interface KeepaliveSettings {
  /** If no data moves for this long, the peer is lost. */
  readonly silentMs: number
  /**
   * The peer is lost if bytes keep arriving for this long without completing a message. With the default value, a link
   * must carry at least 9 KB/s to deliver the largest message in time.
   */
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
  | { readonly kind: 'lost'; readonly message: string }

export class Keepalive {
  readonly #settings: KeepaliveSettings
  /** Whether a complete message, a ping or a pong has arrived since the last check. */
  #hasReceived = true
  #isPinged = false
  #receivedMs: number
  #movedMs: number
  #readBytes = 0
  #leftBytes = 0
  #wasWaiting = false

  constructor(settings: KeepaliveSettings, nowMs: number) {
    this.#settings = settings
    this.#receivedMs = nowMs
    this.#movedMs = nowMs
  }

  /** Records the arrival of a complete message, a ping or a pong. */
  received(): void {
    this.#hasReceived = true
  }

  /**
   * Runs the periodic check. `lateMs` is how late the check itself is. After this process has stalled, data may have
   * arrived that it has not read yet, so the deadlines are extended by that delay.
   */
  check({ readBytes, leftBytes, isWaiting }: LinkTotals, nowMs: number, lateMs: number): KeepaliveOutput {
    const { silentMs, stalledMs } = this.#settings
    this.#movedMs += lateMs
    this.#receivedMs += lateMs
    // Decide whether the peer has shown a sign of life. Received bytes always count. Sent bytes count only if they were
    // queued at the last check: queued bytes leave only when the peer reads, whereas other bytes may just have entered
    // the kernel's buffers.
    if (readBytes !== this.#readBytes || (this.#wasWaiting && leftBytes > this.#leftBytes)) this.#movedMs = nowMs
    this.#readBytes = readBytes
    this.#leftBytes = leftBytes
    this.#wasWaiting = isWaiting
    if (this.#hasReceived) {
      this.#hasReceived = false
      this.#isPinged = false
      this.#receivedMs = nowMs
      return { kind: 'fine' }
    }
    if (nowMs - this.#movedMs >= silentMs) return { kind: 'lost', message: `no data for ${silentMs} ms` }
    if (nowMs - this.#receivedMs >= stalledMs) {
      return { kind: 'lost', message: `no complete message for ${stalledMs} ms` }
    }
    if (this.#isPinged) return { kind: 'fine' }
    this.#isPinged = true
    return { kind: 'ping' }
  }
}
