/** An engine's overhead per refund, measured inside the worker against a provider that responds immediately. */
import { percentile } from '../../harness/measure.ts'
import type { Order, Worker } from './engine.ts'
import type { Payments } from './payments.ts'

export interface Sample {
  /** The number of sequential refunds, each paired with a direct call to the provider. */
  readonly refunds: number
  /** The duration of the concurrent phase that follows. */
  readonly forMs: number
  readonly concurrency: number
}

export interface Cost {
  /** The median latency of a refund through the engine, minus that of a direct call. */
  readonly addedMs: number
  /** Refunds per second in the concurrent phase. */
  readonly perSecond: number
  /** Arbiter requests per refund, if there is an arbiter. */
  readonly requests?: number
}

let lastId = 0

function newOrder(): Order {
  return { id: `c-${++lastId}`, account: 'keys' }
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work()
  return performance.now() - startMs
}

export async function costOf(worker: Worker, payments: Payments, sample: Sample): Promise<Cost> {
  const before = worker.requests?.()
  const [bareMs, engineMs]: [number[], number[]] = [[], []]
  for (let at = 0; at < sample.refunds; at++) {
    const [bare, order] = [newOrder(), newOrder()]
    bareMs.push(await timed(() => payments.refund(bare, bare.id)))
    engineMs.push(await timed(() => worker.run(order)))
  }
  const endMs = performance.now() + sample.forMs
  let refunds = 0
  const loop = async (): Promise<void> => {
    for (; performance.now() < endMs; refunds++) await worker.run(newOrder())
  }
  const tookMs = await timed(() => Promise.all(Array.from({ length: sample.concurrency }, loop)))
  const requests = before !== undefined && (worker.requests?.() ?? 0) - before
  return {
    addedMs: percentile(engineMs, 0.5) - percentile(bareMs, 0.5),
    perSecond: (1_000 * refunds) / tookMs,
    ...(requests !== false && { requests: requests / (refunds + sample.refunds) }),
  }
}
