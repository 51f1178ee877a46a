/** Measures how long recent writes took to become durable on this node, and on all other nodes. */
import { SkeinError } from '../../base/errors.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeCore } from '../node-core-interface.ts'
import type { Fleet } from '../fleet/replication-progress.ts'
import type { NodeHooks } from '../lifecycle-hooks.ts'
import type { Commit } from '../driver/group-commit.ts'
import { number, object, integer, type ValueOf } from '../../base/schema.ts'

const latency = object({
  medianMs: number,
  p99Ms: number,
  count: { ...integer, description: 'The number of measured writes.' },
})
type Latency = ValueOf<typeof latency>

export const latencies = object(
  {
    'disk?': { ...latency, description: "Time until a batch of writes was on this node's disk." },
    'fleet?': {
      ...latency,
      description: 'Time until a write was on the disks of all live nodes. Each status request samples the next write.',
    },
  },
  'Latencies of the writes in the last ten minutes.',
)
export interface Latencies extends ValueOf<typeof latencies> {}

/** Number of samples retained. Untuned; enough for a 99th percentile. */
const maxSamples = 500
/** Older samples no longer reflect current conditions. */
const maxSampleAgeMs = 600_000
const replicationTimeoutMs = 10_000

class LatencyWindow {
  readonly #samples: { readonly atMs: number; readonly tookMs: number }[] = []
  #next = 0

  add(tookMs: number): void {
    this.#samples[this.#next++ % maxSamples] = { atMs: performance.now(), tookMs }
  }

  get latency(): Latency | undefined {
    const sinceMs = performance.now() - maxSampleAgeMs
    const times = this.#samples.flatMap(({ atMs, tookMs }) => (atMs < sinceMs ? [] : [tookMs])).sort((a, b) => a - b)
    const percentile = (fraction: number): number =>
      Math.round((times[Math.ceil(fraction * times.length) - 1] ?? 0) * 100) / 100
    return times.length === 0 ? undefined : { medianMs: percentile(0.5), p99Ms: percentile(0.99), count: times.length }
  }
}

interface WriteLatencyHost extends Pick<NodeCore, 'replica' | 'machine' | 'whenStored'> {
  readonly fleet: Pick<Fleet, 'reached'>
}

export class WriteLatency implements NodeHooks {
  readonly #node: WriteLatencyHost
  readonly #disk = new LatencyWindow()
  readonly #fleet = new LatencyWindow()
  /**
   * Whether to measure the replication latency of the next write. A measurement costs a request to every node, so only
   * one write is measured per call of `read`.
   */
  #shouldMeasureNext = false

  constructor(node: WriteLatencyHost) {
    this.#node = node
  }

  committed({ durability, tookMs }: Commit): void {
    if (durability === 'disk') this.#disk.add(tookMs)
  }

  applied({ own, space, delta }: AppliedDelta): void {
    if (!own || !this.#shouldMeasureNext || this.#node.machine.replicaSets.of(space).length === 0) return
    this.#shouldMeasureNext = false
    void this.#measureReplication(space, delta, this.#node.replica.batch)
  }

  async #measureReplication(space: Space, dot: Dot, batch: number): Promise<void> {
    const startedMs = performance.now()
    try {
      // This method is called while the transaction is still being applied, so wait for that to finish.
      await Promise.resolve()
      await this.#node.whenStored(batch)
      await this.#node.fleet.reached(space, [dot], { timeoutMs: replicationTimeoutMs })
    } catch (error) {
      // A timeout is recorded as a sample with the full timeout duration.
      if (!(error instanceof SkeinError) || error.code !== 'replication_timeout') return
    }
    this.#fleet.add(performance.now() - startedMs)
  }

  read(): Latencies {
    this.#shouldMeasureNext = true
    const [disk, fleet] = [this.#disk.latency, this.#fleet.latency]
    return { ...(disk && { disk }), ...(fleet && { fleet }) }
  }
}
