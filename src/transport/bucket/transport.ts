/**
 * The transport for bucket addresses. It drives the `BucketPeer` state machine (peer.ts), connecting it to the object
 * store, the clock and the node.
 */
import { randomBytes } from 'node:crypto'
import { getHeapStatistics } from 'node:v8'
import { SkeinError } from '../../base/errors.ts'
import { prng } from '../../base/prng.ts'
import type {
  BucketStatus,
  Connection,
  ConnectionHandlers,
  Opened,
  Transport,
  TransportEvent,
} from '../transport-interface.ts'
import { decodePacket, encodePackets } from '../../wire/codec.ts'
import { BucketPeer } from './peer/peer.ts'
import type { BucketInput, BucketOutput } from './peer/input-output.ts'
import { remoteTiming, defaultBucketTiming } from './peer/timing.ts'
import type { ShortLivedMember } from './peer/writer-name-leases.ts'
import { BucketStore, type BucketStoreOptions } from './request-executor.ts'

export interface BucketTransportOptions extends BucketStoreOptions {
  /** The fleet id to use in the handshake. */
  readonly fleet: string
  /** Whether this node is long-lived. A host takes snapshots and deletes the old log. */
  readonly isHost: boolean
  readonly holds: (name: string) => boolean
  /** Set for a member whose only storage is this bucket. */
  readonly member?: ShortLivedMember
  readonly onEvent?: (event: TransportEvent) => void
}

export interface BucketTransport extends Transport {
  /**
   * Reads the bucket and leases the node id under which this member will write (its writer name). Call it before
   * opening the node with that id. Resolves to undefined if the bucket is unreachable, and throws if the bucket rejects
   * the requests.
   */
  takeName(): Promise<string | undefined>
}

/** How long a closing node waits for its last writes to reach the bucket. */
const closeMs = 10_000
/** `send` returns false while more than this many bytes are pending. */
const highWaterBytes = 4_194_304

export function openBucketTransport(options: BucketTransportOptions): BucketTransport {
  const links = new Set<BucketLink>()
  const corrupt = new Set<string>()
  const store = new BucketStore(options)
  /** A link that `takeName` opened before the node existed. The node's first dial reuses it. */
  let preopened: BucketLink | undefined
  const open = async (signal?: AbortSignal): Promise<BucketLink> => {
    const link = new BucketLink(options, store, corrupt)
    links.add(link)
    void link.ended.then(() => links.delete(link))
    await link.open(signal)
    return link
  }
  const close = async (): Promise<void> => {
    if (options.member !== undefined) options.member.isLeaving = true
    await Promise.all([...links].map((link) => link.end()))
    options.storage.close?.()
  }
  return {
    name: 's3',
    addresses: [],
    supports: (address) => address === options.name,
    get bucket() {
      const [link] = links
      return { name: options.name, requests: options.storage.requests, ...link?.status }
    },
    listen: async () => undefined,
    async takeName() {
      preopened = await open().catch((error: SkeinError) => {
        if (error.code !== 'peer_unreachable') throw error
        return undefined
      })
      return options.member?.name
    },
    async dial(_, opened, signal) {
      const link = preopened !== undefined && links.has(preopened) ? preopened : await open(signal)
      preopened = undefined
      link.connect(opened)
    },
    async purge() {
      const [link] = links
      if (link === undefined) throw new SkeinError('peer_lost', 'there is no link to the bucket')
      await link.purge()
    },
    close,
    [Symbol.asyncDispose]: close,
  }
}

/**
 * Estimates memory use for a node without a data directory, which keeps all entries in memory: the bytes of memory per
 * byte stored in the bucket. The measured ratio is 18 for small entries.
 */
const memoryRatio = 18

function capacityBytes(): number {
  // If the process has no memory limit, `constrainedMemory` returns either 0 or more than the host has.
  const allowed = process.constrainedMemory() || Infinity
  return Math.min(getHeapStatistics().heap_size_limit, allowed) / memoryRatio
}

/** Returns the monotonic time in milliseconds. */
function monotonicMs(): number {
  return Math.floor(performance.now())
}

class BucketLink implements Connection {
  readonly node: undefined = undefined
  /** Resolves once the `BucketPeer` state machine has stopped. */
  readonly ended: Promise<void>
  readonly #options: BucketTransportOptions
  readonly #peer: BucketPeer
  readonly #store: BucketStore
  readonly #ready = Promise.withResolvers<void>()
  #finish: () => void = () => undefined
  #purged: () => void = () => undefined
  #handlers: ConnectionHandlers | undefined
  #timer: NodeJS.Timeout | undefined
  #owesDrained = false

  constructor(options: BucketTransportOptions, store: BucketStore, corrupt: Set<string>) {
    this.#options = options
    this.#store = store
    const { name: address, fleet, isHost, holds, member } = options
    const random = prng(randomBytes(4).readUInt32BE())
    this.#peer = new BucketPeer({
      address,
      fleet,
      random,
      isHost,
      holds,
      corrupt,
      timing: address.startsWith('git:') ? remoteTiming : defaultBucketTiming,
      ...(member && { member }),
      maxBytes: isHost ? Infinity : capacityBytes(),
    })
    this.ended = new Promise((resolve) => (this.#finish = resolve))
  }

  /** Resolves once the bucket's current contents have been read. */
  async open(signal?: AbortSignal): Promise<void> {
    const abort = (): void => this.#ready.reject(new SkeinError('aborted', 'dialling the bucket was cancelled'))
    signal?.addEventListener('abort', abort)
    this.#feed({ kind: 'open' })
    try {
      await this.#ready.promise
    } catch (error) {
      this.#stop()
      throw error
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  connect(opened: Opened): void {
    this.#handlers = opened(this)
  }

  get status(): Pick<BucketStatus, 'snapshotMs'> {
    const { snapshotMs } = this.#peer
    return snapshotMs === 0 ? {} : { snapshotMs }
  }

  get waitingBytes(): number {
    return this.#peer.waitingBytes
  }

  send(bytes: Uint8Array): boolean {
    const { frames } = decodePacket(bytes)
    // Defer the input, because the `Connection` contract forbids calling handlers during `send`.
    setImmediate(() => this.#feed({ kind: 'frames', frames }))
    this.#owesDrained ||= this.waitingBytes > highWaterBytes
    return !this.#owesDrained
  }

  /** Closes the link. Everything that the node has already sent is still uploaded to the bucket. */
  close(): void {
    this.#handlers = undefined
    setImmediate(() => this.#feed({ kind: 'end' }))
  }

  async purge(): Promise<void> {
    const purged = new Promise<void>((resolve) => (this.#purged = resolve))
    this.#feed({ kind: 'purge' })
    const lost = this.ended.then(() => {
      throw new SkeinError('peer_lost', 'the link to the bucket was closed')
    })
    await Promise.race([purged, lost])
  }

  async end(): Promise<void> {
    this.close()
    const timeout = setTimeout(() => this.#stop(), closeMs)
    await this.ended
    clearTimeout(timeout)
  }

  #stop(): void {
    clearTimeout(this.#timer)
    this.#handlers = undefined
    this.#finish()
  }

  #feed(input: BucketInput): void {
    for (const output of this.#peer.handle(input, monotonicMs())) this.#execute(output)
    if (this.#owesDrained && this.waitingBytes === 0) {
      this.#owesDrained = false
      this.#handlers?.drained()
    }
    clearTimeout(this.#timer)
    const { wakeAt } = this.#peer
    if (wakeAt === Infinity) return
    this.#timer = setTimeout(() => this.#feed({ kind: 'timer' }), Math.max(0, wakeAt - monotonicMs()))
  }

  #execute(output: BucketOutput): void {
    switch (output.kind) {
      case 'ready':
        return this.#ready.resolve()
      case 'frames':
        for (const packet of encodePackets(output.frames)) this.#handlers?.message(packet)
        return
      case 'requests': {
        const { task } = output
        return void Promise.all(output.requests.map((request) => this.#store.execute(request))).then((responses) =>
          this.#feed({ kind: 'responses', task, responses, storeMs: this.#options.storage.respondedMs }),
        )
      }
      case 'skipped': {
        const message = `${output.name} is skipped: ${output.reason}`
        return this.#options.onEvent?.({
          kind: 'fault',
          remote: this.#options.name,
          node: undefined,
          code: 'malformed',
          message,
        })
      }
      case 'purged':
        return this.#purged()
      case 'ended': {
        const { error } = output
        const handlers = this.#handlers
        this.#stop()
        if (error !== undefined) this.#ready.reject(error)
        return handlers?.closed(error)
      }
    }
  }
}
