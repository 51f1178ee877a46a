/** Measures how long writes take to reach this node's disk, to arrive from other nodes, and to reach its peers. */
import { timeToMs } from '../../../crdt/hybrid-clock.ts'
import type { Dot } from '../../../crdt/version-vector.ts'
import type { AppliedDelta } from '../../../replica/replica.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { Fleet } from '../replication/replication-progress.ts'
import type { NodeHooks } from '../../hooks.ts'
import type { Commit } from '../../driver/group-commit.ts'
import { object, type ValueOf } from '../../../base/schema.ts'
import { latency, LatencySeries } from '../journal/time-series.ts'

export const latencies = object(
  { 'disk?': { ...latency, description: "Time until a batch of writes was on this node's disk." } },
  'Latencies of the writes in the last ten minutes. `GET /v1/replication` reports the replication lag.',
)
export interface Latencies extends ValueOf<typeof latencies> {}

// A sample of `acknowledged` costs a request to every linked replica and a disk sync there.

/** Sampling continues for this long after a call of `startSampling`. */
const samplingMs = 30_000
/** The minimum time between two samples, for each replica that is asked: 20 requests a second in all. */
const gapPerReplicaMs = 50
const maxSamplesInFlight = 8
const replicationTimeoutMs = 10_000

interface WriteLatencyHost extends Pick<NodeCore, 'replica' | 'machine' | 'whenStored' | 'now'> {
  readonly fleet: Pick<Fleet, 'awaitLinked'>
}

export class WriteLatency implements NodeHooks {
  /** From a write on another node until it is applied here. Every delta is a sample. Includes clock skew. */
  readonly arrival: LatencySeries = new LatencySeries()
  /** From a write on this node until every linked replica has confirmed that it is on disk. See `startSampling`. */
  readonly acknowledged: LatencySeries = new LatencySeries()
  readonly #node: WriteLatencyHost
  readonly #disk = new LatencySeries()
  #samplingEndsMs = -Infinity
  #nextSampleMs = -Infinity
  #samplesInFlight = 0

  constructor(node: WriteLatencyHost) {
    this.#node = node
  }

  /** Samples `acknowledged` for a while. A node that no operator is watching sends no requests for it. */
  startSampling(): void {
    this.#samplingEndsMs = performance.now() + samplingMs
  }

  committed({ durability, tookMs }: Commit): void {
    if (durability === 'disk') this.#disk.add(tookMs, this.#node.now())
  }

  applied({ own, source, space, delta, nowMs }: AppliedDelta): void {
    if (source?.from !== undefined) this.arrival.add(nowMs - timeToMs(delta.time), nowMs)
    else if (own && this.#samplingEndsMs !== -Infinity) this.#sampleIfDue(space, delta)
  }

  #sampleIfDue(space: Space, dot: Dot): void {
    const startedMs = performance.now()
    if (startedMs > this.#samplingEndsMs) this.#samplingEndsMs = -Infinity
    else if (startedMs >= this.#nextSampleMs && this.#samplesInFlight < maxSamplesInFlight) {
      const { replicaSets, links } = this.#node.machine
      const replicas = replicaSets.of(space).filter(({ node }) => links.peer(node) !== undefined).length
      this.#nextSampleMs = startedMs + gapPerReplicaMs * Math.max(1, replicas)
      if (replicas > 0) void this.#sample(space, dot, this.#node.replica.batch, startedMs)
    }
  }

  async #sample(space: Space, dot: Dot, batch: number, startedMs: number): Promise<void> {
    this.#samplesInFlight++
    try {
      // This method is called while the transaction is still being applied, so wait for that to finish.
      await Promise.resolve()
      await this.#node.whenStored(batch)
      // A timeout is recorded as a sample with the full timeout duration.
      await this.#node.fleet.awaitLinked(space, [dot], replicationTimeoutMs)
    } catch {
      return
    } finally {
      this.#samplesInFlight--
    }
    this.acknowledged.add(performance.now() - startedMs, this.#node.now())
  }

  read(): Latencies {
    const disk = this.#disk.total(this.#node.now())
    return { ...(disk && { disk }) }
  }
}
