/**
 * Measures convergence lag from inside one node, on that node's monotonic clock alone.
 *
 * The probe writes to a temporary space, and asks each peer to acknowledge the writes once they are on its disk. The
 * time until an acknowledgement arrives includes its way back. The probe estimates that as half the round trip of a
 * ping on the same link, as NTP does, and subtracts it:
 *
 *     lag = acknowledged − due − round trip / 2
 *
 * Pings and acknowledgements are part of the replication protocol, so peers need no support for benchmarks.
 */
import { randomBytes } from 'node:crypto'
import { setImmediate as nextTick, setTimeout as sleep } from 'node:timers/promises'
import { countText, durationText, SkeinError } from '@skein/core/base'
import type { Dot, NodeId, Service, Space } from '@skein/core/plugin'
import { LagRecorder } from './lag-recorder.ts'
import { maxWrites, maxWrittenBytes, type BenchProgress, type BenchResult, type BenchSettings } from './result.ts'

/** The space's name ends with the id of the node, so that benchmarks on different nodes do not interfere. */
const spacePrefix = 'skein-bench-'

/** Writes cycle through this many keys, which bounds the size of the space. */
const keyCount = 1_000
/** The unmeasured writes before a run last this long at most. They let V8 compile the write path. */
const maxWarmUpMs = 1_000
/**
 * Each peer is pinged `maxPings` times, or fewer if that takes longer than `maxCalibrationMs`. A peer announces the new
 * space before its second answer at the latest, so `minPings` must be at least 2.
 */
const minPings = 3
const maxPings = 20
const maxCalibrationMs = 1_000
/** Without a fixed rate, at most this many writes are unconverged at any time. */
const maxUnconverged = 1_000
/** The writer yields to the event loop after this long. */
const writeSliceMs = 2
const pollIntervalMs = 5
/** A request is lost if its link closes, so the last one is repeated at this interval. */
const retryIntervalMs = 300

type Node = Service['node']
type Member = ReturnType<Node['peers']['list']>[number]

interface Measurement {
  readonly recorder: LagRecorder
  readonly startMs: number
  /** The dot of each write that was made. */
  readonly dots: Dot[]
}

export class LagProbe {
  readonly #service: Service
  readonly #node: Node
  readonly #settings: BenchSettings
  /** Aborts when the caller has disconnected or the node is closing. No result is needed then. */
  readonly #abandoned: AbortSignal | undefined
  readonly #stopped = new AbortController()
  /** Aborts when the run is stopped or abandoned. */
  readonly #ended: AbortSignal
  /** The round-trip time of each peer that is measured. */
  readonly #roundTripsMs = new Map<NodeId, number>()
  #measurement: Measurement | undefined

  constructor(service: Service, settings: BenchSettings, abandoned: AbortSignal | undefined) {
    this.#service = service
    this.#node = service.node
    this.#settings = settings
    this.#abandoned = abandoned
    this.#ended = AbortSignal.any([this.#stopped.signal, ...(abandoned === undefined ? [] : [abandoned])])
  }

  get progress(): BenchProgress | undefined {
    if (this.#measurement === undefined) return undefined
    const { recorder, startMs } = this.#measurement
    const { writes, converged, lag } = recorder
    return { elapsedMs: performance.now() - startMs, writes, converged, ...(lag && { lag }) }
  }

  /** Stops writing. `run` then returns the result of the writes so far. */
  stop(): void {
    this.#stopped.abort()
  }

  /** Runs the benchmark. Its space is deleted on all nodes afterwards, whatever the outcome. */
  async run(): Promise<BenchResult> {
    checkVolume(this.#settings)
    await this.#deleteLeftovers()
    const members = this.#selectMembers()
    const name = spacePrefix + this.#node.id
    this.#node.space(name)
    try {
      return await this.#measure(this.#node.replica.find(name) as Space, members)
    } finally {
      if (this.#node.isOpen) await this.#node.deleteSpace(name)
    }
  }

  /** Deletes the spaces of runs that ended in a crash: this node's, and those of nodes that are no longer members. */
  async #deleteLeftovers(): Promise<void> {
    for (const name of await this.#node.spaceNames()) {
      const owner = name.slice(spacePrefix.length)
      if (!name.startsWith(spacePrefix) || !/^[0-9a-f]{16}$/.test(owner)) continue
      if (owner === this.#node.id || !this.#node.peers.isMember(owner)) await this.#node.deleteSpace(name)
    }
  }

  #selectMembers(): Member[] {
    const members = this.#node.peers.list().filter(({ state }) => state !== 'left')
    if (members.length === 0) throw new SkeinError('peer_unreachable', 'this node has no peers to measure')
    const { peers: selected = [] } = this.#settings
    const isNamed = ({ node }: Member, name: string): boolean => node === name || this.#service.nameOf(node) === name
    const unknown = selected.find((name) => !members.some((member) => isNamed(member, name)))
    if (unknown !== undefined) throw new SkeinError('invalid_argument', `no peer has the name or id ${unknown}`)
    return members.filter((member) => selected.length === 0 || selected.some((name) => isNamed(member, name)))
  }

  async #measure(space: Space, members: readonly Member[]): Promise<BenchResult> {
    const identify = (node: string) => ({ node, name: this.#service.nameOf(node) })
    const byName = members.toSorted((a, b) => identify(a.node).name.localeCompare(identify(b.node).name))
    const reasons = await Promise.all(byName.map((member) => this.#calibrate(space, member)))
    const unreachable = byName.flatMap(({ node }, at) => {
      const reason = reasons[at]
      return reason === undefined ? [] : [{ ...identify(node), reason }]
    })
    if (this.#roundTripsMs.size === 0) {
      const list = unreachable.map(({ name, reason }) => `${name}: ${reason}`).join('; ')
      throw new SkeinError('peer_unreachable', `no peer can be measured. ${list}`, { unreachable })
    }

    const { durationMs } = this.#settings
    const warmUpMs = Math.min(maxWarmUpMs, durationMs / 4)
    await this.#applyLoad(space, this.#newMeasurement(warmUpMs), warmUpMs)
    if (this.#ended.aborted) throw new SkeinError('aborted', 'the benchmark was stopped during its warm-up')
    this.#measurement = this.#newMeasurement(durationMs)
    await this.#applyLoad(space, this.#measurement, durationMs)

    const { recorder } = this.#measurement
    const totals = recorder.finish(performance.now())
    const peers = byName.flatMap(({ node, version }) => {
      const roundTripMs = this.#roundTripsMs.get(node as NodeId)
      return roundTripMs === undefined ? [] : [{ ...identify(node), version, roundTripMs, ...recorder.resultOf(node) }]
    })
    const settings = this.#settings
    return { ...identify(this.#node.id), settings, interrupted: this.#ended.aborted, ...totals, peers, unreachable }
  }

  /** Links to a member and measures the round trip. Returns the reason if the member cannot be measured. */
  async #calibrate(space: Space, { node: id, state, address, aheadMs, linked }: Member): Promise<string | undefined> {
    if (aheadMs !== undefined && !linked) {
      const skew = `${durationText(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead' : 'behind'}`
      return `its clock is ${skew}, so the nodes reject each other`
    }
    if (state === 'dead' || state === 'unknown') return 'down, or behind a partition'
    if (!linked && address === '') return 'it has no link to this node, and no address to dial'
    const node = id as NodeId
    const { timeoutMs } = this.#settings
    const samples: number[] = []
    const untilMs = performance.now() + maxCalibrationMs
    while (samples.length < (performance.now() < untilMs ? maxPings : minPings)) {
      const roundTripMs = await this.#node.fleet.roundTripMs(node, timeoutMs, this.#ended)
      if (roundTripMs === undefined) return `no response within ${durationText(timeoutMs)}: down, or behind a partition`
      samples.push(roundTripMs)
    }
    if (this.#node.machine.replicaSets.holds(space, node) !== true) {
      return `it does not replicate the benchmark's space: add ${spacePrefix}* to its --spaces`
    }
    // The minimum has the least queueing delay, so the lag errs on the high side.
    this.#roundTripsMs.set(node, Math.min(...samples))
    return undefined
  }

  #newMeasurement(durationMs: number): Measurement {
    const startMs = performance.now()
    return { recorder: new LagRecorder(this.#roundTripsMs, startMs, durationMs), startMs, dots: [] }
  }

  /** Writes for `durationMs`, and then waits until all peers have acknowledged everything or the timeout expires. */
  async #applyLoad(space: Space, measurement: Measurement, durationMs: number): Promise<void> {
    const { recorder, dots } = measurement
    const { frontier } = this.#node.replica
    const unsubscribe = this.#node.fleet.subscribe((event) => {
      if (event.kind !== 'peer-report' || event.report.space !== space) return
      const { peer } = event.report
      if (!this.#roundTripsMs.has(peer)) return
      const isStored = (dot?: Dot): boolean =>
        dot !== undefined && frontier.storedBy(space.id, peer, dot.origin) >= dot.seq
      let count = recorder.acknowledgedBy(peer)
      while (isStored(dots[count])) count++
      recorder.acknowledge(peer, count, performance.now())
    })
    try {
      const { rate, timeoutMs } = this.#settings
      if (rate === undefined) await this.#writeUnthrottled(space, measurement, durationMs)
      else await this.#writeOnSchedule(space, measurement, durationMs, rate)
      const deadlineMs = performance.now() + timeoutMs
      let retryMs = performance.now() + retryIntervalMs
      while (recorder.converged < dots.length && performance.now() < deadlineMs) {
        await this.#pause(pollIntervalMs)
        if (performance.now() < retryMs) continue
        retryMs += retryIntervalMs
        this.#requestReports(space, dots.slice(-1))
      }
    } finally {
      unsubscribe()
    }
  }

  /**
   * Writes on a fixed schedule that does not wait for acknowledgements. Lag counts from the time when a write was due,
   * so a stall shows in every write that it delays. This avoids coordinated omission.
   */
  async #writeOnSchedule(space: Space, measurement: Measurement, durationMs: number, rate: number): Promise<void> {
    const { recorder, startMs } = measurement
    const count = Math.ceil((rate * durationMs) / 1000)
    const nextDueMs = (): number => startMs + (1000 * recorder.writes) / rate
    const deadlineMs = startMs + durationMs + this.#settings.timeoutMs
    while (recorder.writes < count && !this.#ended.aborted && performance.now() < deadlineMs) {
      // Timers have a resolution of 1 ms. A write may be that much early, or the timer's error would count as lag.
      await this.#writeSlice(space, measurement, (nowMs) =>
        recorder.writes < count && nextDueMs() < nowMs + 1 ? Math.min(nextDueMs(), nowMs) : undefined,
      )
      const waitMs = Math.floor(nextDueMs() - performance.now())
      if (waitMs > 0 && recorder.writes < count) await this.#pause(waitMs)
    }
    // If the node could not keep up, the remaining writes were due but never made. They count as unconfirmed.
    if (!this.#ended.aborted) while (recorder.writes < count) recorder.add(nextDueMs())
  }

  /** Writes as fast as the fleet converges. The lag is then that of a full queue. */
  async #writeUnthrottled(space: Space, measurement: Measurement, durationMs: number): Promise<void> {
    const { recorder, startMs } = measurement
    const count = Math.min(maxWrites, Math.floor(maxWrittenBytes / this.#settings.valueBytes))
    const hasRoom = (): boolean => recorder.writes < Math.min(count, recorder.converged + maxUnconverged)
    while (recorder.writes < count && !this.#ended.aborted && performance.now() < startMs + durationMs) {
      await this.#writeSlice(space, measurement, (nowMs) => (hasRoom() ? nowMs : undefined))
      if (!hasRoom()) await this.#pause(1)
    }
  }

  /**
   * Writes for up to `writeSliceMs`, and then yields. `nextDueMs` returns the time from which the lag of the next write
   * counts, or undefined if no write is due.
   */
  async #writeSlice(
    space: Space,
    { recorder, dots }: Measurement,
    nextDueMs: (nowMs: number) => number | undefined,
  ): Promise<void> {
    const { valueBytes } = this.#settings
    const handle = this.#node.handleOf(space)
    const untilMs = performance.now() + writeSliceMs
    let durable: Promise<void> | undefined
    let isBusy = false
    try {
      for (let nowMs = performance.now(); nowMs < untilMs; nowMs = performance.now()) {
        const dueMs = nextDueMs(nowMs)
        if (dueMs === undefined) break
        // Random values keep compression from shrinking them to nothing.
        const value = randomBytes(valueBytes).toString('base64').slice(0, valueBytes)
        const receipt = handle.register(`key-${dots.length % keyCount}`).set(value)
        const { origin, seq } = receipt.dot as Dot
        dots.push({ origin, seq })
        recorder.add(dueMs)
        durable = receipt.durable
        durable.catch(() => undefined)
      }
    } catch (error) {
      // `busy` is backpressure from the disk. The write remains due, so the wait counts as lag.
      if (!(error instanceof SkeinError) || error.code !== 'busy') throw error
      isBusy = true
    }
    // A node sends a delta once it has stored it, so the request follows the delta. A store failure is not handled
    // here, because it also fails the next write.
    const last = dots.slice(-1)
    void durable?.then(() => this.#requestReports(space, last)).catch(() => undefined)
    await this.#pause(isBusy ? pollIntervalMs : 0)
  }

  /** Asks the measured peers to acknowledge these dots once they have stored them. */
  #requestReports(space: Space, dots: readonly Dot[]): void {
    const { driver } = this.#node
    const frame = { kind: 'stored-request', space: space.id, vector: dots } as const
    for (const peer of this.#roundTripsMs.keys()) driver.feed({ kind: 'send', to: peer, frame })
  }

  /** Sleeps, or with 0 yields to the event loop. Throws if the run has been abandoned. */
  async #pause(ms: number): Promise<void> {
    await (ms === 0 ? nextTick() : sleep(ms))
    if (this.#abandoned?.aborted === true) throw new SkeinError('aborted', 'the benchmark was aborted')
  }
}

function checkVolume({ rate, durationMs, valueBytes }: BenchSettings): void {
  const writes = Math.ceil(((rate ?? 0) * durationMs) / 1000)
  if (writes <= maxWrites && writes * valueBytes <= maxWrittenBytes) return
  const limit = `${maxWrites.toLocaleString('en')} writes and ${maxWrittenBytes / 1e9} GB`
  const message = `${countText(writes, 'write')} of ${valueBytes} bytes are too many: a run must stay within ${limit}`
  throw new SkeinError('invalid_argument', message)
}
