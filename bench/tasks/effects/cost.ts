/** What an engine adds to a refund. It is measured within the worker, with a provider that answers at once. */
import { percentile } from '../../harness/measure.ts'
import type { Order, Worker } from './engine.ts'
import type { Payments } from './payments.ts'

export interface Sample {
  /** Refunds that are made one after another, each beside a bare call to the provider. */
  readonly refunds: number
  /** For how long refunds are then made at the same time. */
  readonly forMs: number
  readonly atOnce: number
}

export interface Cost {
  /** The median time of a refund with the engine, less that of a bare call. */
  readonly addedMs: number
  /** Refunds in a second, many at once. */
  readonly perSecond: number
  /** Requests to the arbiter for each refund, where there is one. */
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
  const tookMs = await timed(() => Promise.all(Array.from({ length: sample.atOnce }, loop)))
  const asked = before !== undefined && (worker.requests?.() ?? 0) - before
  return {
    addedMs: percentile(engineMs, 0.5) - percentile(bareMs, 0.5),
    perSecond: (1_000 * refunds) / tookMs,
    ...(asked !== false && { requests: asked / (refunds + sample.refunds) }),
  }
}
