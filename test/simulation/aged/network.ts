/**
 * The network of complete nodes in virtual time. Unlike `MemoryNetwork`, it admits peers by their keys, times out silent
 * connections, and lets a machine lose power without its peers being told.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { crc32 } from 'node:zlib'
import { Network, type LinkEnd, type LinkRule } from '../../../packages/testing/cluster/network.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import type {
  Connection,
  ConnectionHandlers,
  LinkAdmission,
  Opened,
  Transport,
} from '../../../src/transport/transport-interface.ts'

const handshakeMs = 18
const maxDelayMs = 3
const retransmitMs = 200
/** As in the socket transports. */
const dialTimeoutMs = 5_000
const keepaliveMs = 5_000
const silentMs = 15_000

export class VirtualNetwork extends Network {
  /** The last transport that has listened on each address. */
  readonly listeners: Map<string, VirtualTransport> = new Map()
  readonly ends: Set<End> = new Set()
  /** A checksum of all messages and their times. */
  trace: number = 0
  readonly #keepalive = setInterval(() => this.ends.forEach((end) => end.keepAlive()), keepaliveMs)

  between(from: VirtualTransport, to: VirtualTransport): LinkRule['partition'] {
    return from.hasPower && to.hasPower ? this.rule(from.end, to.end).partition : 'blackhole'
  }

  async close(): Promise<void> {
    clearInterval(this.#keepalive)
  }

  protected applyRules(): void {
    for (const end of this.ends) if (end.partition === 'reset') end.lose()
  }
}

export class VirtualTransport implements Transport {
  readonly name: string = 'virtual'
  readonly addresses: readonly string[]
  readonly end: LinkEnd
  readonly admission: LinkAdmission
  hasPower: boolean = true
  readonly #network: VirtualNetwork
  #accept: Opened | undefined
  #isClosed = false

  constructor(network: VirtualNetwork, end: LinkEnd, admission: LinkAdmission, addresses: readonly string[]) {
    this.#network = network
    this.end = end
    this.admission = admission
    this.addresses = addresses
  }

  supports(): boolean {
    return true
  }

  async listen(accept: Opened): Promise<void> {
    this.#accept = accept
    for (const address of this.addresses) this.#network.listeners.set(address, this)
  }

  async dial(address: string, opened: Opened, signal: AbortSignal): Promise<void> {
    const failure = (reason: string): SkeinError => new SkeinError('peer_unreachable', `${address}: ${reason}`)
    await sleep(handshakeMs)
    const peer = this.#network.listeners.get(address)
    if (peer === undefined || peer.#accept === undefined) throw failure('connection refused')
    if (this.#network.between(this, peer) === 'blackhole') await sleep(dialTimeoutMs)
    if (this.#network.between(this, peer) !== 'none') throw failure('no response')
    if (this.#isClosed || peer.#isClosed || signal.aborted) throw failure('connection refused')
    const refusal = admit(this.admission, peer.admission)
    if (refusal !== undefined) throw failure(refusal)
    const near = new End(this.#network, this, peer)
    const far = new End(this.#network, peer, this)
    near.other = far
    far.other = near
    far.handlers = peer.#accept(far)
    near.handlers = opened(near)
  }

  /** With an error, peers see a reset instead of a normal close. */
  async close(error?: SkeinError): Promise<void> {
    this.#isClosed = true
    for (const end of this.#network.ends) if (end.owner === this) end.close(error)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

/** Runs both sides of the admission exchange, and returns the reason for a refusal. */
function admit(dialler: LinkAdmission, listener: LinkAdmission): string | undefined {
  const ours = dialler.exchange(listener.identity.publicKey)
  const theirs = listener.exchange(dialler.identity.publicKey)
  let sent = ours.next()
  let received = theirs.next()
  while (sent.done !== true && received.done !== true)
    [sent, received] = [ours.next(received.value), theirs.next(sent.value)]
  return [sent.value, received.value].find((value) => typeof value === 'string')
}

/** One end of a connection. It is open while it is in the network's `ends`. */
class End implements Connection {
  readonly waitingBytes: number = 0
  readonly publicKey: Uint8Array
  readonly owner: VirtualTransport
  other!: End
  handlers!: ConnectionHandlers
  readonly #network: VirtualNetwork
  readonly #arrivals: (() => void)[] = []
  #heardMs = performance.now()

  constructor(network: VirtualNetwork, owner: VirtualTransport, peer: VirtualTransport) {
    this.#network = network
    this.owner = owner
    this.publicKey = peer.admission.identity.publicKey
    network.ends.add(this)
  }

  get partition(): LinkRule['partition'] {
    return this.#network.between(this.owner, this.other.owner)
  }

  get #isOpen(): boolean {
    return this.#network.ends.has(this)
  }

  send(bytes: Uint8Array): boolean {
    if (!this.#isOpen) return false
    const copy = bytes.slice()
    this.#network.trace = crc32(copy, (this.#network.trace + performance.now()) >>> 0)
    this.#transmit(() => this.other.handlers.message(copy))
    return true
  }

  close(error?: SkeinError): void {
    if (this.#network.ends.delete(this)) this.#transmit(() => this.other.#closed(error))
  }

  lose(): void {
    this.#arrivals.length = 0
    this.#closed(new SkeinError('peer_lost', 'the connection was reset, or timed out'))
  }

  keepAlive(): void {
    if (this.partition === 'none' && this.other.#isOpen) this.#heardMs = performance.now()
    else if (performance.now() - this.#heardMs >= silentMs) this.lose()
  }

  #closed(error: SkeinError | undefined): void {
    if (this.#network.ends.delete(this)) this.handlers.closed(error)
  }

  #transmit(arrive: () => void): void {
    if (this.#arrivals.push(arrive) === 1) setTimeout(() => this.#deliver(), maxDelayMs * Math.random())
  }

  #deliver(): void {
    if (this.partition !== 'none') {
      if (this.#isOpen) setTimeout(() => this.#deliver(), retransmitMs)
      return
    }
    for (const arrive of this.#arrivals.splice(0)) if (this.other.#isOpen) arrive()
  }
}
