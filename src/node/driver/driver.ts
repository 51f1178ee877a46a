/** The driver: feeds every event to the state machine and executes its outputs in order. It makes no decisions. */
import { rangeOfScan, type Input, type Output, type MachineEvent } from '../machine/input-output.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Row } from '../../base/row-interfaces.ts'
import type { StoreSnapshot } from '../../store/store-interface.ts'
import {
  nodeIdOf,
  type Connection,
  type ConnectionHandlers,
  type Transport,
} from '../../transport/transport-interface.ts'
import type { MemberKeysFrame, NodeId } from '../../wire/frame-types.ts'
import { Inbox } from './inbox.ts'
import { isProbePacket, type LinkId, type LinkOutput, type Peer } from '../machine/links.ts'
import type { Machine } from '../machine/machine.ts'
import { maxTimerMs } from '../../base/async/awaitable-write.ts'
import type { NodeCore } from './node-core-interface.ts'
import type { ContentChange } from '../../replica/replica.ts'

export type LinkFault = LinkOutput & { readonly kind: 'fault' }

interface Traffic {
  sentBytes: number
  receivedBytes: number
  sentMessages: number
}

interface Scan {
  readonly snapshot: StoreSnapshot
  readonly pages: AsyncIterator<readonly Row[]>
  /** The next page of the scan. It is read ahead so that the driver can tell whether the current page is the last. */
  next: Promise<IteratorResult<readonly Row[]>>
}

/** The minimum event loop lag that is reported to the machine. */
const minReportedLagMs = 100

const written: Input = { kind: 'written' }

export interface DriverObserver {
  /** The machine took a step. */
  stepped?(seconds: number): void
  /** The event loop lag, measured twice a second. */
  eventLoopLag?(lagMs: number): void
  fault?(fault: LinkFault): void
  linkFailed?(address: string, error: SkeinError): void
}

interface DriverHost extends Pick<NodeCore, 'machine' | 'store' | 'now'> {
  readonly observer: DriverObserver
  readonly keys: { linked(peer: Peer): void; receive(peer: Peer, frame: MemberKeysFrame): void }
  /** Returns 16 random hexadecimal digits. */
  randomId(): string
  /** Starts a commit if none is in progress. */
  persist(): void
  changed(change: ContentChange): void
  event(event: MachineEvent): void
  /** Stops all writing, because the in-memory state can no longer be trusted. */
  halt(error: unknown): void
}

export class Driver {
  /** The error of the most recent failed attempt to connect to a peer. */
  lastConnectError: SkeinError | undefined
  readonly traffic: Traffic = { sentBytes: 0, receivedBytes: 0, sentMessages: 0 }
  readonly transports: readonly Transport[]
  readonly tampering: LinkTampering = new LinkTampering()
  readonly #node: DriverHost
  readonly #machine: Machine
  readonly #connections = new Map<LinkId, Connection>()
  readonly #dialling = new Map<LinkId, AbortController>()
  readonly #scans = new Map<number, Scan>()
  /** Links that accepted everything sent in this step and have nothing buffered. */
  readonly #drained = new Set<LinkId>()
  /**
   * Outputs waiting to be executed. If executing an output makes the machine take another step, that step's outputs are
   * appended here.
   */
  readonly #queue: Output[] = []
  readonly #inbox = new Inbox()
  #nextIncoming = 1
  #isExecuting = false
  #willReportDrained = false
  #stepPlanned = false
  #timer: NodeJS.Timeout | undefined
  #timerAt = Infinity
  #state: 'idle' | 'running' | 'stopped' = 'idle'

  constructor(node: DriverHost, transports: readonly Transport[]) {
    this.#node = node
    this.#machine = node.machine
    this.transports = transports
  }

  start(): void {
    this.#state = 'running'
    this.feed({ kind: 'timer' })
  }

  accept(connection: Connection): ConnectionHandlers {
    if (this.#state !== 'running') return rejectConnection(connection)
    const link = 2 * this.#nextIncoming++ - 1
    return this.#opened(link, connection, false)
  }

  async stop(): Promise<void> {
    if (this.#state === 'running') {
      // Send queued deltas to peers before announcing the departure. A node without a disk would otherwise lose the
      // writes that it has not sent yet.
      this.#reportDrained()
      this.feed({ kind: 'leave' })
    }
    this.#state = 'stopped'
    clearTimeout(this.#timer)
    for (const dial of this.#dialling.values()) dial.abort()
    for (const connection of this.#connections.values()) connection.close()
    this.#connections.clear()
    for (const scan of this.#scans.keys()) this.#endScan(scan)
    await Promise.all(this.transports.map((transport) => transport.close()))
  }

  /**
   * Handles a write to the replica. Watchers are notified now; the machine steps once the current synchronous work is
   * done.
   */
  wrote(): void {
    this.#executeAll(this.#machine.handle(written, 0))
    if (this.#stepPlanned) return
    this.#stepPlanned = true
    queueMicrotask(() => {
      this.#stepPlanned = false
      this.feed({ kind: 'local' })
    })
  }

  feed(input: Input): void {
    if (this.#state === 'stopped') return
    const { observer } = this.#node
    const startedMs = observer.stepped === undefined ? 0 : performance.now()
    let outputs: readonly Output[]
    try {
      outputs = this.#machine.handle(input, this.#node.now())
      observer.stepped?.((performance.now() - startedMs) / 1000)
    } catch (error) {
      return this.#node.halt(error)
    }
    this.#executeAll(outputs)
    this.#planTimer()
  }

  #executeAll(outputs: readonly Output[]): void {
    if (this.#isExecuting) {
      for (const output of outputs) this.#queue.push(output)
      return
    }
    this.#isExecuting = true
    try {
      for (const output of outputs) this.#execute(output)
      for (let at = 0; at < this.#queue.length; at++) this.#execute(this.#queue[at] as Output)
    } finally {
      this.#queue.length = 0
      this.#isExecuting = false
    }
    if (this.#drained.size === 0 || this.#willReportDrained) return
    this.#willReportDrained = true
    setImmediate(this.#reportDrained)
  }

  /**
   * Tells the machine which links have empty send buffers. This runs at the end of the event loop tick, so that all
   * writes of the tick go out in one message per peer.
   */
  readonly #reportDrained = (): void => {
    this.#willReportDrained = false
    for (const link of this.#drained) {
      this.#drained.delete(link)
      this.feed({ kind: 'drained', link })
    }
  }

  #execute(output: Output): void {
    switch (output.kind) {
      case 'send':
        return this.#send(output)
      case 'persist':
        return this.#node.persist()
      case 'dial':
        return this.#dial(output.link, output.address)
      case 'close': {
        this.#dialling.get(output.link)?.abort()
        this.#dialling.delete(output.link)
        const connection = this.#connections.get(output.link)
        this.#connections.delete(output.link)
        this.#drained.delete(output.link)
        return connection?.close()
      }
      case 'scan':
        return this.#startScan(output)
      case 'more':
        return this.#continueScan(output)
      case 'end-scan':
        return this.#endScan(output.scan)
      case 'applied':
      case 'merged':
      case 'deleted':
        return this.#node.changed(output)
      case 'renew': {
        const epoch = this.#node.randomId()
        return queueMicrotask(() => this.feed({ kind: 'epoch', epoch }))
      }
      case 'member-keys':
        return this.#node.keys.receive(output.peer, output.frame)
      case 'event':
        if (output.event.kind === 'peer' && output.event.state === 'up') this.#linked(output.event.node)
        if (output.event.kind === 'rejected')
          this.lastConnectError = new SkeinError('peer_rejected', output.event.reason)
        return this.#node.event(output.event)
      case 'fault':
        this.lastConnectError = new SkeinError('peer_rejected', output.message)
        return this.#node.observer.fault?.(output)
    }
  }

  #linked(node: NodeId): void {
    const peer = this.#machine.links.peer(node)
    if (peer !== undefined) this.#node.keys.linked(peer)
  }

  #send({ link, bytes, isUrgent }: Output & { readonly kind: 'send' }): void {
    const connection = this.#connections.get(link)
    if (connection === undefined) return
    this.traffic.sentBytes += bytes.length
    this.traffic.sentMessages++
    if (connection.send(bytes, isUrgent)) this.#drained.add(link)
    else this.#drained.delete(link)
  }

  #opened(link: LinkId, connection: Connection, outgoing: boolean): ConnectionHandlers {
    this.#connections.set(link, connection)
    const { publicKey } = connection
    const node = publicKey && (nodeIdOf(publicKey) as NodeId)
    this.feed({ kind: 'opened', link, outgoing, node, publicKey })
    const isOpen = (): boolean => this.#connections.get(link) === connection
    let hasHandledHello = false
    const handle = (bytes: Uint8Array): void => {
      hasHandledHello = true
      if (isOpen()) this.feed({ kind: 'message', link, bytes })
    }
    const closed = (error: SkeinError | undefined): void => {
      if (!isOpen()) return
      this.#connections.delete(link)
      if (error?.code === 'peer_protocol' && node !== undefined) this.tampering.add(node, this.#node.now())
      if (error !== undefined) this.#linkFailed('', error)
      this.feed({ kind: 'closed', link })
    }
    return {
      message: (bytes) => {
        if (!isOpen()) return
        this.traffic.receivedBytes += bytes.length
        if (hasHandledHello && this.#inbox.isBusy && isProbePacket(bytes)) handle(bytes)
        else this.#inbox.add(bytes.length, () => handle(bytes))
      },
      drained: () => {
        if (isOpen()) this.feed({ kind: 'drained', link })
      },
      // The messages that arrived before the link closed must be handled first.
      closed: (error) => this.#inbox.add(0, () => closed(error)),
    }
  }

  #dial(link: LinkId, address: string): void {
    const transport = this.transports.find((candidate) => candidate.supports(address))
    const dialling = new AbortController()
    this.#dialling.set(link, dialling)
    const dialled =
      transport === undefined
        ? Promise.reject(
            new SkeinError(
              'invalid_argument',
              `no transport supports ${address}: list an address of that kind in \`join\` to enable its transport`,
              { address },
            ),
          )
        : transport.dial(address, (connection) => this.#opened(link, connection, true), dialling.signal)
    dialled
      .catch((error: unknown) => {
        if (this.#dialling.get(link) !== dialling) return
        const failure =
          error instanceof SkeinError
            ? error
            : new SkeinError('peer_unreachable', `connecting to ${address} failed`, { address }, error)
        this.lastConnectError = failure
        this.#linkFailed(address, failure)
        this.feed({ kind: 'closed', link, reason: failure.message, isRefused: failure.code === 'peer_rejected' })
      })
      .finally(() => {
        if (this.#dialling.get(link) === dialling) this.#dialling.delete(link)
      })
  }

  #linkFailed(address: string, error: SkeinError): void {
    this.#node.observer.linkFailed?.(address, error)
    if (error.code === 'name_taken') this.#node.halt(error)
  }

  #startScan(output: Output & { readonly kind: 'scan' }): void {
    const { scan } = output
    try {
      const snapshot = this.#node.store.snapshot()
      const pages = snapshot.range(rangeOfScan(output))[Symbol.asyncIterator]()
      this.#scans.set(scan, { snapshot, pages, next: pages.next() })
      this.#scans.get(scan)?.next.catch(() => undefined)
    } catch (error) {
      this.#scanFailed(scan, error)
    }
  }

  async #page(number: number): Promise<void> {
    const scan = this.#scans.get(number)
    if (scan === undefined) return
    try {
      const page = await scan.next
      if (this.#scans.get(number) !== scan) return
      const rows = page.done === true ? [] : page.value
      let isLast = page.done === true
      if (!isLast) {
        scan.next = scan.pages.next()
        isLast = (await scan.next).done === true
        if (this.#scans.get(number) !== scan) return
      }
      this.feed({ kind: 'page', scan: number, rows, done: isLast, snapshot: scan.snapshot })
    } catch (error) {
      if (this.#scans.get(number) === scan) this.#scanFailed(number, error)
    }
  }

  #continueScan({ scan, withoutRows, pauseMs }: Output & { readonly kind: 'more' }): void {
    const step = (): void => {
      const snapshot = this.#scans.get(scan)?.snapshot
      if (withoutRows !== true) void this.#page(scan)
      else if (snapshot !== undefined) this.feed({ kind: 'page', scan, rows: [], done: false, snapshot })
    }
    if (pauseMs !== undefined) setTimeout(step, pauseMs).unref()
    else if (withoutRows === true) setImmediate(step)
    else step()
  }

  #scanFailed(scan: number, error: unknown): void {
    if (!(error instanceof SkeinError)) return this.#node.halt(error)
    this.#endScan(scan)
    queueMicrotask(() => this.feed({ kind: 'page-failed', scan, error }))
  }

  #endScan(number: number): void {
    const scan = this.#scans.get(number)
    if (scan === undefined) return
    this.#scans.delete(number)
    // Dispose of the store snapshot only after the pending page read has finished, because that read still uses it.
    const end = (): void => scan.snapshot[Symbol.dispose]()
    scan.next.then(() => scan.pages.return?.()).then(end, end)
  }

  #planTimer(): void {
    const { wakeAt } = this.#machine
    if (wakeAt >= this.#timerAt || this.#state !== 'running') return
    clearTimeout(this.#timer)
    this.#timerAt = wakeAt
    const waitMs = Math.min(Math.max(wakeAt - this.#node.now(), 0), maxTimerMs)
    const dueMs = performance.now() + waitMs
    this.#timer = setTimeout(() => {
      this.#reportLag(performance.now() - dueMs)
      // If the timer fires early by the wall clock, the clock has been set back. Feed the machine a timer input anyway,
      // so that it learns the new time. Its timers would otherwise stall until the clock caught up.
      const isEarly = this.#node.now() < this.#timerAt - minReportedLagMs
      const isPostponed = this.#machine.wakeAt > this.#timerAt && !isEarly
      this.#timerAt = Infinity
      if (isPostponed) this.#planTimer()
      else this.feed({ kind: 'timer' })
    }, waitMs)
    this.#timer.unref()
  }

  /** Reports event loop lag to the observer and to the machine, which extends its timeouts by the lag. */
  #reportLag(ms: number): void {
    const lagMs = Math.max(0, Math.round(ms))
    this.#node.observer.eventLoopLag?.(lagMs)
    if (lagMs >= minReportedLagMs) this.feed({ kind: 'lag', lagMs })
  }
}

/** Closes a connection while the node is not ready or is stopping. The peer will dial again. */
export function rejectConnection(connection: Connection): ConnectionHandlers {
  connection.close()
  return { message: () => undefined, drained: () => undefined, closed: () => undefined }
}

/** Tampering is reported from this many failures within `windowMs`. */
const minFailures = 3
const windowMs = 3_600_000
/** The number of failures that are remembered. */
const maxFailures = 1_000

interface Tampering {
  readonly failures: number
  /** The peers at the other end of the links. */
  readonly nodes: readonly string[]
  readonly sinceMs: number
}

/**
 * Counts the authenticated links that ended because a message on them was invalid. TCP's checksum lets a rare error
 * through, so one failure means little. Several mean that a party on the path alters the traffic.
 */
class LinkTampering {
  readonly #failures: { readonly node: string; readonly atMs: number }[] = []

  add(node: string, atMs: number): void {
    if (this.#failures.push({ node, atMs }) > maxFailures) this.#failures.shift()
  }

  /** Returns the failures of the last hour, or undefined if there were too few. */
  report(nowMs: number): Tampering | undefined {
    const recent = this.#failures.filter(({ atMs }) => nowMs - atMs < windowMs)
    const [first] = recent
    if (first === undefined || recent.length < minFailures) return undefined
    return { failures: recent.length, nodes: [...new Set(recent.map(({ node }) => node))], sinceMs: first.atMs }
  }
}
