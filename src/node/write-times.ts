/** Measures how long recent writes took to become durable on this node, and on all other nodes. */
import { SkeinError } from '../base/errors.ts'
import type { Dot } from '../crdt/dot.ts'
import type { AppliedDelta } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import type { SkeinNode } from './node.ts'
import type { NodeHooks } from './part.ts'
import type { Commit } from './storage/commits.ts'
import { number, object, integer, type ValueOf } from '../base/schema.ts'

const latency = object({
  medianMs: number,
  p99Ms: number,
  count: { ...integer, description: 'The number of writes that were measured.' },
})
type Latency = ValueOf<typeof latency>

export const latencies = object(
  {
    'disk?': { ...latency, description: 'Until a batch of writes was on this disk.' },
    'fleet?': {
      ...latency,
      description:
        'Until all living nodes had a write on their disks. Each status request has the next write measured.',
    },
  },
  'Of the last writes, at most ten minutes old.',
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

export class WriteTimes implements NodeHooks {
  readonly #node: SkeinNode
  readonly #disk = new LatencyWindow()
  readonly #fleet = new LatencyWindow()
  /**
   * Whether to measure the replication of the next write. That costs a request to every node, so it is done once per
   * `read`.
   */
  #shouldMeasureNext = false

  constructor(node: SkeinNode) {
    this.#node = node
  }

  committed({ durability, tookMs }: Commit): void {
    if (durability === 'disk') this.#disk.add(tookMs)
  }

  applied({ own, space, delta }: AppliedDelta): void {
    if (!own || !this.#shouldMeasureNext || this.#node.machine.holders.of(space).length === 0) return
    this.#shouldMeasureNext = false
    void this.#measureReplication(space, delta, this.#node.replica.batch)
  }

  async #measureReplication(space: Space, dot: Dot, batch: number): Promise<void> {
    const startedMs = performance.now()
    try {
      // The transaction is still being applied.
      await Promise.resolve()
      await this.#node.whenStored(batch)
      await this.#node.fleet.reached(space, [dot], { timeoutMs: replicationTimeoutMs })
    } catch (error) {
      // A timeout is recorded as a sample with the full timeout duration.
      if (!(error instanceof SkeinError) || error.code !== 'not_reached') return
    }
    this.#fleet.add(performance.now() - startedMs)
  }

  read(): Latencies {
    this.#shouldMeasureNext = true
    const [disk, fleet] = [this.#disk.latency, this.#fleet.latency]
    return { ...(disk && { disk }), ...(fleet && { fleet }) }
  }
}
