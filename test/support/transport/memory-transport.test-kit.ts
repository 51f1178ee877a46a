/**
 * A transport between nodes in one process, for tests. As with a socket, a message arrives in a later
 * turn of the event loop. There is no detection of lost peers, because both ends live in the same process.
 */
import { SkeinError, type ErrorCode } from '../../../src/base/errors.ts'
import { limits } from '../../../src/base/limits.ts'
import type {
  Connection,
  ConnectionHandlers,
  Opened,
  Transport,
  TransportEvent,
} from '../../../src/transport/transport-interface.ts'

interface MemoryTransportOptions {
  /** `memory:` and a name. Without an address, the transport only dials. */
  readonly address?: string
  /** The node id that peers see. */
  readonly node?: string
  readonly messageBytes?: number
  readonly waitingBytes?: number
  readonly onEvent?: (event: TransportEvent) => void
}

/** With more waiting bytes, `send` returns false. The same as for a Node socket. */
const enoughBytes = 65_536

/** Connects the memory transports of one test or program. */
export class MemoryNetwork {
  readonly #listening = new Map<string, MemoryTransport>()
  readonly #frozen = new Set<string>()
  readonly #thaws = new Set<() => void>()
  #isolated: ReadonlySet<string | undefined> = new Set()

  transport(options: MemoryTransportOptions = {}): Transport {
    return new MemoryTransport(this, options)
  }

  /** Stops delivery on all connections to and from that address, without losing messages. */
  freeze(address: string): void {
    this.#frozen.add(address)
  }

  thaw(address: string): void {
    this.#frozen.delete(address)
    for (const thaw of this.#thaws) thaw()
  }

  /** Separates these addresses from all others: connections across the partition are lost, and dials fail. */
  partition(addresses: readonly string[]): void {
    this.#isolated = new Set(addresses)
    for (const { ends } of this.#listening.values()) {
      for (const end of ends) {
        if (!this.areSeparated(end.owner, end.other.owner)) continue
        end.lose()
        end.other.lose()
      }
    }
  }

  heal(): void {
    this.partition([])
  }

  areSeparated(a: MemoryTransport, b: MemoryTransport): boolean {
    return this.#isolated.has(a.options.address) !== this.#isolated.has(b.options.address)
  }

  isFrozen(address: string): boolean {
    return this.#frozen.has(address)
  }

  whenThawed(run: () => void): () => void {
    this.#thaws.add(run)
    return () => this.#thaws.delete(run)
  }

  at(address: string): MemoryTransport | undefined {
    return this.#listening.get(address)
  }

  listen(address: string, transport: MemoryTransport): void {
    if (this.#listening.has(address)) {
      throw new SkeinError('address_in_use', `another transport listens on ${address}`, { address })
    }
    this.#listening.set(address, transport)
  }

  unlisten(address: string, transport: MemoryTransport): void {
    if (this.#listening.get(address) === transport) this.#listening.delete(address)
  }
}

class MemoryTransport implements Transport {
  readonly name: string = 'memory'
  readonly options: MemoryTransportOptions
  readonly ends: Set<MemoryEnd> = new Set()
  accept: Opened | undefined
  readonly #network: MemoryNetwork
  #closed = false

  constructor(network: MemoryNetwork, options: MemoryTransportOptions) {
    this.#network = network
    this.options = options
  }

  get addresses(): readonly string[] {
    const { address } = this.options
    return address === undefined || this.accept === undefined ? [] : [address]
  }

  supports(address: string): boolean {
    return address.startsWith('memory:')
  }

  async listen(accept: Opened): Promise<void> {
    const { address } = this.options
    if (this.#closed) throw new SkeinError('closed', 'the transport is closed')
    if (address === undefined) return
    this.#check(address)
    this.#network.listen(address, this)
    this.accept = accept
  }

  #check(address: string): void {
    if (this.supports(address)) return
    throw new SkeinError('invalid_address', `${address} is not a memory address: write it like memory:name`, {
      address,
    })
  }

  async dial(address: string, opened: Opened, signal: AbortSignal): Promise<void> {
    this.#check(address)
    await nextTurn()
    if (signal.aborted) throw new SkeinError('aborted', `dialling ${address} was cancelled`, { address }, signal.reason)
    if (this.#closed) throw new SkeinError('closed', 'the transport is closed', { address })
    const other = this.#network.at(address)
    if (other?.accept === undefined || this.#network.areSeparated(this, other)) {
      throw new SkeinError('peer_unreachable', `no transport listens on ${address}`, { address })
    }
    const isFrozen = (): boolean => this.#network.isFrozen(address)
    const whenThawed = (run: () => void): (() => void) => this.#network.whenThawed(run)
    const mine = new MemoryEnd(this, other.options.node, isFrozen, whenThawed)
    const theirs = new MemoryEnd(other, this.options.node, isFrozen, whenThawed)
    mine.other = theirs
    theirs.other = mine
    theirs.handlers = other.accept(theirs)
    mine.handlers = opened(mine)
  }

  async close(): Promise<void> {
    this.#closed = true
    if (this.options.address !== undefined) this.#network.unlisten(this.options.address, this)
    for (const end of this.ends) end.close()
    await nextTurn()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

type Queued = { readonly kind: 'message'; readonly bytes: Uint8Array } | { readonly kind: 'end' }

class MemoryEnd implements Connection {
  readonly node: string | undefined
  waitingBytes: number = 0
  other!: MemoryEnd
  handlers: ConnectionHandlers | undefined
  readonly owner: MemoryTransport
  readonly #isFrozen: () => boolean
  readonly #stopWaitingForThaw: () => void
  #queued: Queued[] = []
  #isDue = false
  #owesDrained = false
  #state: 'open' | 'closing' | 'closed' = 'open'

  constructor(
    owner: MemoryTransport,
    node: string | undefined,
    isFrozen: () => boolean,
    whenThawed: (run: () => void) => () => void,
  ) {
    this.owner = owner
    this.node = node
    this.#isFrozen = isFrozen
    this.#stopWaitingForThaw = whenThawed(() => this.#deliverSoon())
    owner.ends.add(this)
  }

  send(bytes: Uint8Array): boolean {
    if (this.#state !== 'open') return false
    this.#queued.push({ kind: 'message', bytes: bytes.slice() })
    this.waitingBytes += bytes.length
    if (this.waitingBytes > (this.owner.options.waitingBytes ?? limits.linkQueueBytes)) {
      this.#endSoon('peer_slow', `${this.waitingBytes} bytes wait for it`)
      return false
    }
    this.#deliverSoon()
    if (this.waitingBytes > enoughBytes) this.#owesDrained = true
    return !this.#owesDrained
  }

  close(): void {
    this.handlers = undefined
    if (this.#state !== 'open') return
    this.#state = 'closing'
    this.#queued.push({ kind: 'end' })
    this.#deliverSoon()
    // `thaw` may come much later, so do not wait for a frozen network.
    if (this.#isFrozen()) this.#release()
  }

  /** Reports the end later, because the caller may still be in `send`. */
  #endSoon(code: ErrorCode, message: string): void {
    const { handlers } = this
    this.#release()
    this.handlers = handlers
    setImmediate(() => {
      const still = this.handlers
      this.handlers = undefined
      const error = new SkeinError(code, `the link was closed: ${message}`, { node: this.node })
      this.owner.options.onEvent?.({ kind: 'fault', remote: 'memory', node: this.node, code, message })
      still?.closed(error)
      this.other.lose()
    })
  }

  #release(): void {
    this.#state = 'closed'
    this.#queued = []
    this.waitingBytes = 0
    this.handlers = undefined
    this.#stopWaitingForThaw()
    this.owner.ends.delete(this)
  }

  /** The other end was dropped without a normal close. */
  lose(): void {
    const { handlers } = this
    if (this.#state === 'closed') return
    this.#release()
    handlers?.closed(new SkeinError('peer_lost', 'the other end disconnected without a goodbye', { node: this.node }))
  }

  #deliverSoon(): void {
    if (this.#isDue || this.#isFrozen() || this.#queued.length === 0) return
    this.#isDue = true
    setImmediate(() => {
      this.#isDue = false
      if (!this.#isFrozen()) this.#deliver()
    })
  }

  #deliver(): void {
    const queued = this.#queued
    this.#queued = []
    this.waitingBytes = 0
    for (const item of queued) {
      const { handlers } = this.other
      if (item.kind === 'end') {
        this.#release()
        if (this.other.#state !== 'closed') {
          this.other.#release()
          handlers?.closed(undefined)
        }
        return
      }
      const { bytes } = item
      const maxBytes = this.other.owner.options.messageBytes ?? limits.packetBytes
      if (this.other.#state === 'open' && bytes.length > maxBytes) {
        this.other.#endSoon('peer_protocol', `it sent a message of ${bytes.length} bytes; the limit is ${maxBytes}`)
      } else if (this.other.#state === 'open') handlers?.message(bytes)
    }
    if (this.#owesDrained && this.waitingBytes === 0) {
      this.#owesDrained = false
      this.handlers?.drained()
    }
  }
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}
