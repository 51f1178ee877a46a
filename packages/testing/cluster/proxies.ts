/**
 * A network of TCP proxies on loopback, which needs no privileges. In each direction separately, a proxy can withhold
 * bytes, reset connections, add delay and jitter, limit the rate, and imitate packet loss by retransmission delays.
 *
 * Unlike in a real network, a TCP handshake always succeeds, even across a partition, and TCP itself never times out.
 */
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { maxTimerMs } from '@skein/core/primitives'
import { Network, peerAddress, portOf, type NodeEndpoint, type LinkRule } from './network.ts'

const loopback = '127.0.0.1'
/** The TCP payload of an Ethernet packet. */
const packetBytes = 1_448
/** The minimum retransmission timeout of Linux: TCP_RTO_MIN. */
const retransmitMs = 200
/** A proxy stops reading from a sender that has this many undelivered bytes, as a full TCP window would. */
const maxQueuedBytes = 1_048_576

export interface ProxyStats {
  connections: number
  resets: number
  bytes: number
}

export class Proxies extends Network {
  readonly stats: ProxyStats = { connections: 0, resets: 0, bytes: 0 }
  readonly #servers: Server[] = []
  /** The port on which each running node listens. */
  readonly #targets = new Map<number, number | undefined>()
  readonly #connections = new Set<ProxiedConnection>()
  readonly #random: () => number

  /** `random` returns numbers in [0, 1), for jitter and packet loss. */
  constructor(random: () => number = Math.random) {
    super()
    this.#random = random
  }

  /**
   * Opens a proxy to the node `to`, and returns its port. `from` is the node that dials this proxy, or a function that
   * identifies the node behind each connection. A connection that it cannot identify is reset.
   */
  async listen(from: number | ((socket: Socket) => number | undefined), to: number): Promise<number> {
    const server = createServer({ allowHalfOpen: true, noDelay: true }, (socket) =>
      this.#accept(socket, typeof from === 'number' ? from : from(socket), to),
    )
    this.#servers.push(server)
    await once(server.listen(0, loopback), 'listening')
    return (server.address() as AddressInfo).port
  }

  /** Sets the port to which new connections to a node are forwarded. Without a port, they are reset. */
  forward(node: number, port: number | undefined): void {
    this.#targets.set(node, port)
  }

  /**
   * Opens the proxies for a cluster, and returns the endpoint of each node.
   *
   * A proxy cannot tell from the encrypted traffic which node has dialled it. So there is one proxy for each ordered
   * pair of nodes, and each node redirects its dials to its own proxies. A node advertises the proxy from itself to
   * itself, which has no faults, and which only nodes outside the cluster dial.
   */
  async openEndpoints(count: number, transport: NodeEndpoint['transport']): Promise<NodeEndpoint[]> {
    const nodes = Array.from({ length: count }, (_, node) => node)
    const advertised = await Promise.all(nodes.map((node) => this.listen(node, node)))
    const addresses = advertised.map((port) => peerAddress(transport, loopback, port))
    const endpoints: NodeEndpoint[] = []
    for (const [from, advertise] of addresses.entries()) {
      const redirects: Record<number, number> = {}
      for (const [to, port] of advertised.entries()) if (to !== from) redirects[port] = await this.listen(from, to)
      endpoints.push({
        transport,
        listen: `${loopback}:0`,
        advertise,
        join: addresses.filter((address) => address !== advertise),
        redirects,
        bound: (address) => this.forward(from, address === undefined ? undefined : portOf(address)),
      })
    }
    return endpoints
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.reset()
    await Promise.all(this.#servers.map((server) => new Promise((resolve) => server.close(resolve))))
  }

  protected applyRules(): void {
    for (const connection of this.#connections) connection.applyRules()
  }

  #accept(dialler: Socket, from: number | undefined, to: number): void {
    this.stats.connections++
    if (from === undefined) return resetSocket(dialler)
    const connection: ProxiedConnection = new ProxiedConnection({
      dialler,
      forwardRule: () => this.rule(from, to),
      backwardRule: () => this.rule(to, from),
      targetPort: () => this.#targets.get(to),
      random: this.#random,
      stats: this.stats,
      onClosed: () => this.#connections.delete(connection),
    })
    this.#connections.add(connection)
    connection.applyRules()
  }
}

interface ConnectionOptions {
  readonly dialler: Socket
  readonly forwardRule: () => LinkRule
  readonly backwardRule: () => LinkRule
  readonly targetPort: () => number | undefined
  readonly random: () => number
  readonly stats: ProxyStats
  readonly onClosed: () => void
}

/** One connection through a proxy. The target is dialled only once neither direction is partitioned. */
class ProxiedConnection {
  readonly #options: ConnectionOptions
  readonly #forward: Flow
  readonly #backward: Flow
  #target: Socket | undefined
  #isClosed = false

  constructor(options: ConnectionOptions) {
    const { dialler, forwardRule, backwardRule, random, stats } = options
    this.#options = options
    this.#forward = new Flow(forwardRule, random, stats, () => this.reset())
    this.#backward = new Flow(backwardRule, random, stats, () => this.reset())
    this.#forward.readFrom(dialler)
    this.#backward.writeTo(dialler)
  }

  applyRules(): void {
    if (this.#isClosed) return
    const { forwardRule, backwardRule, targetPort, stats } = this.#options
    const partitions = [forwardRule().partition, backwardRule().partition]
    if (partitions.includes('reset')) {
      stats.resets++
      return this.reset()
    }
    if (this.#target === undefined && !partitions.includes('blackhole')) {
      const port = targetPort()
      if (port === undefined) return this.reset()
      this.#target = connect({ port, host: loopback, allowHalfOpen: true, noDelay: true })
      this.#backward.readFrom(this.#target)
      this.#forward.writeTo(this.#target)
    }
    this.#forward.deliver()
    this.#backward.deliver()
  }

  reset(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#forward.stop()
    this.#backward.stop()
    resetSocket(this.#options.dialler)
    if (this.#target !== undefined) resetSocket(this.#target)
    this.#options.onClosed()
  }
}

/**
 * In Node, a socket that is being shut down cannot be reset. Its handle would stay open, and so would the process.
 */
function resetSocket(socket: Socket): void {
  if (socket.writableEnded || socket.connecting) socket.destroy()
  else socket.resetAndDestroy()
}

interface Segment {
  readonly dueMs: number
  readonly data: Buffer | 'end' | 'reset'
}

/** One direction of one connection: a queue of segments, which are delivered in order when they are due. */
class Flow {
  readonly #rule: () => LinkRule
  readonly #random: () => number
  readonly #stats: ProxyStats
  readonly #onReset: () => void
  readonly #queue: Segment[] = []
  #queuedBytes = 0
  #source: Socket | undefined
  #sink: Socket | undefined
  #timer: NodeJS.Timeout | undefined
  /** The time and size of the last delivery, from which the rate limit computes the earliest time of the next. */
  #delivered = { atMs: 0, sizeBytes: 0 }
  #awaitsDrain = false
  #isStopped = false

  constructor(rule: () => LinkRule, random: () => number, stats: ProxyStats, onReset: () => void) {
    this.#rule = rule
    this.#random = random
    this.#stats = stats
    this.#onReset = onReset
  }

  readFrom(source: Socket): void {
    this.#source = source
    source.on('data', (bytes: Buffer) => {
      this.#queuedBytes += bytes.length
      this.#enqueue(bytes)
      if (this.#queuedBytes > maxQueuedBytes) source.pause()
    })
    source.on('end', () => this.#enqueue('end'))
    source.on('error', () => this.#enqueue('reset'))
    source.on('close', () => this.#enqueue('reset'))
  }

  writeTo(sink: Socket): void {
    this.#sink = sink
    sink.on('drain', () => {
      this.#awaitsDrain = false
      this.deliver()
    })
  }

  stop(): void {
    this.#isStopped = true
    clearTimeout(this.#timer)
    this.#queue.length = 0
  }

  /** Delivers the segments that are due under the current rule, and sets a timer for the next. */
  deliver(): void {
    clearTimeout(this.#timer)
    const sink = this.#sink
    if (sink === undefined) return
    while (!this.#awaitsDrain) {
      const [segment] = this.#queue
      const { partition, bytesPerSecond } = this.#rule()
      if (segment === undefined || partition === 'blackhole') return
      const idleAtMs = this.#delivered.atMs + (this.#delivered.sizeBytes * 1000) / bytesPerSecond
      const waitMs = Math.max(segment.dueMs, idleAtMs) - performance.now()
      if (waitMs > 0) {
        this.#timer = setTimeout(() => this.deliver(), Math.min(waitMs, maxTimerMs))
        return
      }
      this.#queue.shift()
      if (segment.data === 'reset') return this.#onReset()
      if (segment.data === 'end') sink.end()
      else this.#write(sink, segment.data)
    }
  }

  #write(sink: Socket, bytes: Buffer): void {
    this.#queuedBytes -= bytes.length
    this.#delivered = { atMs: performance.now(), sizeBytes: bytes.length }
    this.#stats.bytes += bytes.length
    if (this.#queuedBytes < maxQueuedBytes / 2) this.#source?.resume()
    if (!sink.destroyed) this.#awaitsDrain = !sink.write(bytes)
  }

  #enqueue(data: Segment['data']): void {
    if (this.#isStopped) return
    const { delayMs, jitterMs, loss } = this.#rule()
    const packets = typeof data === 'string' ? 1 : Math.ceil(data.length / packetBytes)
    const isLost = loss > 0 && this.#random() > (1 - loss) ** packets
    const transitMs = delayMs + jitterMs * this.#random() + (isLost ? retransmitMs + delayMs : 0)
    this.#queue.push({ dueMs: performance.now() + transitMs, data })
    this.deliver()
  }
}
