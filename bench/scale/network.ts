/**
 * A model of TLS connections on a LAN, for nodes in virtual time. A message takes 1 or 2 ms, and bandwidth is unlimited.
 * The admission exchange and the keepalive are those of the real transports. A partition or a power failure is silent:
 * it closes no connection, and refuses no dial.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { Keepalive } from '../../src/transport/keepalive.ts'
import type {
  Connection,
  ConnectionHandlers,
  LinkAdmission,
  Opened,
  Transport,
} from '../../src/transport/transport-interface.ts'

/**
 * The headers of WebSocket (4), TLS (22), and TCP with IP (52), and half of a bare acknowledgement (26), because a
 * response acknowledges its request. `scale sockets` checks this estimate and the next.
 */
const headerBytes = 104
/** What each end sends for the handshakes of TCP, TLS and WebSocket, and to close the connection. */
const handshakeBytes = 2800
/** Six round trips, including admission. */
const dialMs = 18
/** Linux's first timeouts for a lost segment and a lost SYN. Each doubles when it expires. */
const retransmitMs = 200
const synRetransmitMs = 1000
/** As in src/transport/socket-transport.ts. */
const keepaliveSettings = { checkEveryMs: 5000, silentMs: 15_000, stalledMs: 120_000 }

export class Lan {
  readonly listeners = new Map<string, { readonly port: LanPort; readonly accept: Opened }>()
  /** The share of the packets that TCP has to send again. Later messages wait for them. */
  packetLoss = 0
  /** The share of the messages that never arrive. TCP rules that out, but detectors on UDP are judged by it. */
  messageLoss = 0

  carries(from: LanPort, to: LanPort): boolean {
    return from.hasPower && to.hasPower && from.side === to.side && Math.random() >= this.packetLoss
  }
}

class LinkEnd implements Connection {
  readonly waitingBytes = 0
  readonly publicKey: Uint8Array
  readonly peer: LanPort
  other: LinkEnd = this
  handlers: ConnectionHandlers | undefined
  readonly #port: LanPort
  readonly #keepalive = new Keepalive(keepaliveSettings, performance.now())
  /** The arrivals that are under way, oldest first. */
  readonly #inFlight: { readonly dueMs: number; readonly arrive: () => void }[] = []
  #readBytes = 0

  constructor(port: LanPort, peer: LanPort) {
    this.#port = port
    this.peer = peer
    this.publicKey = peer.admission.identity.publicKey
    port.links.add(this)
  }

  send(bytes: Uint8Array): boolean {
    const isLost = Math.random() < this.#port.lan.messageLoss
    this.#transmit(bytes.length, () => isLost || this.other.handlers?.message(bytes))
    return true
  }

  close(): void {
    this.#transmit(0, () => this.other.#end(undefined))
    this.#port.links.delete(this)
  }

  check(): void {
    const totals = { readBytes: this.#readBytes, leftBytes: 0, isWaiting: false }
    const output = this.#keepalive.check(totals, performance.now(), 0)
    if (output.kind === 'ping') this.#transmit(0, () => this.other.#transmit(0, () => undefined))
    if (output.kind === 'lost') this.#end(new SkeinError('peer_lost', output.message))
  }

  #end(error: SkeinError | undefined): void {
    if (this.#port.links.delete(this)) this.handlers?.closed(error)
  }

  #transmit(length: number, arrive: () => void): void {
    if (!this.#port.links.has(this)) return
    this.#port.count(length, this.peer)
    const delayMs = Math.random() < 0.5 ? 1 : 2
    if (this.#inFlight.push({ dueMs: performance.now() + delayMs, arrive }) === 1) this.#deliverAfter(delayMs)
  }

  #deliverAfter(delayMs: number, timeoutMs = retransmitMs): void {
    setTimeout(() => {
      if (this.#port.lan.carries(this.#port, this.peer)) this.#deliver()
      else if (this.#port.links.has(this) || this.peer.links.has(this.other))
        this.#deliverAfter(timeoutMs, 2 * timeoutMs)
    }, delayMs)
  }

  #deliver(): void {
    const { other } = this
    for (let next = this.#inFlight[0]; next !== undefined; next = this.#inFlight[0]) {
      if (next.dueMs > performance.now()) return this.#deliverAfter(next.dueMs - performance.now())
      if (this.peer.links.has(other)) {
        other.#readBytes += headerBytes
        other.#keepalive.received()
        next.arrive()
      } else if (other.#inFlight.length === 0) this.#end(new SkeinError('peer_lost', 'connection reset'))
      this.#inFlight.shift()
    }
  }
}

/** The transport of one node. */
export class LanPort implements Transport {
  readonly name = 'lan'
  readonly lan: Lan
  readonly addresses: readonly string[]
  readonly admission: LinkAdmission
  readonly links = new Set<LinkEnd>()
  /** What the node has sent, without headers and with them, and the links that it has opened. */
  readonly totals = { payloadBytes: 0, bytes: 0, dials: 0 }
  receivedBytes = 0
  /** Only ports on the same side reach each other. */
  side = 0
  hasPower = true
  readonly #checks = setInterval(() => this.links.forEach((link) => link.check()), keepaliveSettings.checkEveryMs)
  #isClosed = false

  constructor(lan: Lan, addresses: readonly string[], admission: LinkAdmission) {
    this.lan = lan
    this.addresses = addresses
    this.admission = admission
  }

  count(length: number, to: LanPort): void {
    to.receivedBytes += length + headerBytes
    this.totals.payloadBytes += length
    this.totals.bytes += length + headerBytes
  }

  supports(): boolean {
    return true
  }

  async listen(accept: Opened): Promise<void> {
    for (const address of this.addresses) this.lan.listeners.set(address, { port: this, accept })
  }

  async dial(address: string, opened: Opened, signal: AbortSignal): Promise<void> {
    const failure = (reason: string): SkeinError => new SkeinError('peer_unreachable', `${address}: ${reason}`)
    const deadlineMs = performance.now() + limits.handshakeMs
    await sleep(dialMs)
    const listener = this.lan.listeners.get(address)
    if (listener === undefined) throw failure('connection refused')
    const { port: peer, accept } = listener
    for (let waitMs = synRetransmitMs; !this.lan.carries(this, peer); waitMs *= 2) {
      await sleep(Math.max(0, Math.min(waitMs, deadlineMs - performance.now())))
      if (signal.aborted || performance.now() >= deadlineMs) throw failure('no response')
    }
    if (signal.aborted || this.#isClosed || peer.#isClosed) throw failure('closed')
    const refusal = this.#shakeHands(peer)
    if (refusal !== undefined) throw failure(refusal)
    const near = new LinkEnd(this, peer)
    const far = new LinkEnd(peer, this)
    near.other = far
    far.other = near
    far.handlers = accept(far)
    near.handlers = opened(near)
  }

  /** Returns the reason why either end refuses the other, if there is one. */
  #shakeHands(peer: LanPort): string | undefined {
    this.totals.dials++
    for (const port of [this, peer]) {
      port.totals.bytes += handshakeBytes
      port.receivedBytes += handshakeBytes
    }
    const ours = this.admission.exchange(peer.admission.identity.publicKey)
    const theirs = peer.admission.exchange(this.admission.identity.publicKey)
    let sent = ours.next()
    let received = theirs.next()
    while (sent.done !== true && received.done !== true) {
      const message = sent.value
      this.count(message.length, peer)
      peer.count(received.value.length, this)
      sent = ours.next(received.value)
      received = theirs.next(message)
    }
    return [sent.value, received.value].find((value) => typeof value === 'string')
  }

  async close(): Promise<void> {
    this.#isClosed = true
    clearInterval(this.#checks)
    for (const link of this.links) link.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }
}
