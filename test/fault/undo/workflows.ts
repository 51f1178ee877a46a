/**
 * The rogue as the worker of honest workflows. The promise: the undo lists each workflow that a good worker does not end
 * with the result that it would have had without the rogue.
 */
import { createWorker, RejectedError } from '../../../packages/worker/index.ts'
import type { Prng } from '../../../src/base/prng.ts'
import { keyOfTask } from '../../../src/base/reserved-keys.ts'
import type { UndoReport } from '../../../src/index.ts'
import type { AnySpace } from './ledger.ts'

interface Parcel {
  readonly id: string
  readonly amount: number
  /** The workflow calls its steps through another. */
  readonly isNested: boolean
  /** It waits for an answer between its steps and its end. */
  readonly asks: boolean
  /** The bad release rejects its first step, instead of returning a wrong amount. */
  readonly isRejected: boolean
}

const workflowsPerIncident = 3
const fee = 2
const waitMs = 60_000

/** The second step takes the result of the first as its input. */
function define(space: AnySpace, isBad: boolean) {
  const worker = createWorker(space)
  const key = ({ id }: Parcel): string => id
  const assess = worker.task('assess', {
    key,
    run({ amount, isRejected }: Parcel) {
      if (isBad && isRejected) throw new RejectedError('no such parcel', { nonRetryable: true })
      return isBad ? 100 * amount : amount
    },
  })
  const deduct = worker.task('deduct', { key, run: ({ amount }: Parcel) => amount - fee })
  const price = worker.task<Parcel, number>('price', {
    key,
    run: async (parcel, attempt) => attempt.do(deduct, { ...parcel, amount: await attempt.do(assess, parcel) }),
  })
  worker.task<Parcel, number>('return', {
    key,
    async run(parcel, attempt) {
      const amount = await (parcel.isNested
        ? attempt.do(price, parcel)
        : attempt.do(deduct, { ...parcel, amount: await attempt.do(assess, parcel) }))
      if (parcel.asks) await attempt.ask('complete', 'Is the parcel complete?', ['yes'])
      return amount
    },
  })
  return worker
}

export class HonestWorkflows {
  readonly #rogue: string
  readonly #parcels: readonly Parcel[]

  constructor(rogue: string, random: Prng) {
    this.#rogue = rogue
    this.#parcels = Array.from({ length: workflowsPerIncident }, (_, at) => ({
      id: String(at),
      amount: 10 + random.below(90),
      isNested: random.chance(0.5),
      asks: random.chance(0.5),
      isRejected: random.chance(0.3),
    }))
  }

  /** Adds the workflows, and lets the rogue run each to its end or its question. */
  async start(space: AnySpace): Promise<void> {
    for (const parcel of this.#parcels)
      await space.as({ agent: 'front' }).tasks.add(`return/${parcel.id}`, { input: { ...parcel } })
    await working(define(space.as({ agent: this.#rogue }), true), async () => {
      for (const parcel of this.#parcels) {
        if (parcel.asks && !parcel.isRejected) await awaitQuestion(space, parcel)
        else await space.tasks.get(`return/${parcel.id}`, { waitMs })
      }
    })
  }

  /** Runs a good worker, and answers the questions. Returns the violations. */
  async audit(space: AnySpace, { review }: UndoReport): Promise<string[]> {
    const violations: string[] = []
    await working(define(space.as({ agent: 'good-worker' }), false), async () => {
      for (const parcel of this.#parcels) {
        if (parcel.asks && (await awaitQuestion(space, parcel))) await space.tasks.decide(questionOf(parcel), 'yes')
        const { result, summary } = (await space.tasks.get(`return/${parcel.id}`, { waitMs })) ?? {}
        if (result !== parcel.amount - fee && !review.some(({ key }) => key === keyOfTask(`return/${parcel.id}`)))
          violations.push(
            `the workflow of ${JSON.stringify(parcel)} is not listed, and has returned ${JSON.stringify(result)}: ${summary}`,
          )
      }
    })
    return violations
  }
}

const questionOf = ({ id }: Parcel): string => `skein:question/return/${id}/complete`

/** Returns false if the workflow has ended or stalled instead of asking. */
async function awaitQuestion(space: AnySpace, parcel: Parcel): Promise<boolean> {
  for (const endMs = Date.now() + waitMs; Date.now() < endMs;) {
    const { state = '' } = (await space.tasks.get(`return/${parcel.id}`, { waitMs: 100 })) ?? {}
    if (['done', 'cancelled'].includes(state)) return false
    if ((await space.tasks.get(questionOf(parcel)))?.state === 'escalated') return true
  }
  return false
}

async function working(worker: ReturnType<typeof define>, body: () => Promise<void>): Promise<void> {
  const stop = new AbortController()
  const work = worker.work({ concurrency: workflowsPerIncident, signal: stop.signal })
  await Promise.all([work, body().finally(() => stop.abort())])
}
