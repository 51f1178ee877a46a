/**
 * Workflows that create a machine, and a schedule that ticks every minute. The workers of both versions continue each
 * other's workflows, and each declares the schedule when it starts. Both are judged by what the workers really did.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { RejectedError, createWorker } from '../../../packages/worker/index.ts'
import { eventually, type Requester } from './api.ts'

const minuteMs = 60_000

/** A `cancelled` order waits until an operator cancels it, after the last upgrade. */
const fates = ['cancelled', 'kept', 'rejected'] as const

interface Order {
  readonly id: string
  readonly fate: (typeof fates)[number]
}

export class Orders {
  readonly #space: string
  /** The orders that were confirmed to an application. */
  readonly #placed: Order[] = []
  /** The ids of the orders for which the provider has created a machine, with the idempotency keys of its calls. */
  readonly #created = new Map<string, Set<string | undefined>>()
  readonly #deleted = new Set<string>()
  /** The times of the schedule's runs. */
  readonly #ticks = new Set<number>()
  #scheduledMs = Infinity

  constructor(space: string) {
    this.#space = space
  }

  /** Defines the tasks. Returns functions that declare the schedule, and that place an application's nth order. */
  define(
    worker: ReturnType<typeof createWorker>,
    Rejection: typeof RejectedError,
    leaseMs: number,
  ): { schedule: () => Promise<void>; place: (id: string, number: number) => Promise<void> } {
    const key = ({ id }: Order): string => id
    const machine = worker.task<Order, string>('machine', {
      key,
      leaseMs,
      run: async ({ id }, { idempotencyKey }) => {
        await sleep(20)
        this.#created.getOrInsert(id, new Set()).add(idempotencyKey)
        return id
      },
      once: { receipt: (id) => id, idempotencyWindowMs: 3_600_000 },
      undo: { run: ({ input }) => void this.#deleted.add(input.id), repeat: true },
    })
    const workflow = worker.task<Order, void>('order', {
      key,
      leaseMs,
      run: async (order, attempt) => {
        await attempt.do(machine, order)
        await attempt.sleep('trial', order.fate === 'cancelled' ? 60 * minuteMs : 2_000)
        if (order.fate === 'rejected') throw new Rejection('the card was declined')
      },
    })
    const tick = worker.task<null, void>('tick', {
      key: () => 'all',
      leaseMs,
      run: (_, { id }) => void this.#ticks.add(Date.parse(id.slice(-'2027-01-01T00:00Z'.length))),
    })
    return {
      schedule: async () => {
        this.#scheduledMs = Math.min(this.#scheduledMs, Date.now())
        await worker.every('* * * * *', { missed: 'all' }, tick, null)
      },
      place: async (id, number) => {
        const order = { id, fate: fates[number % fates.length] as Order['fate'] }
        await workflow.add(order)
        this.#placed.push(order)
      },
    }
  }

  /** Cancels the orders that wait for it, once they have their machines. */
  async cancel(request: Requester): Promise<void> {
    const tasks = `/v1/tasks/${this.#space}`
    for (const { id } of this.#placed.filter(({ fate }) => fate === 'cancelled')) {
      await eventually(() => request('GET', `${tasks}/${encodeURIComponent(`machine/${id}`)}`), { state: 'done' })
      await request('POST', `${tasks}/decide`, { task: `order/${id}`, choice: 'drop' })
    }
  }

  findings(): readonly string[] {
    const unplaced = fates.filter((fate) => !this.#placed.some((order) => order.fate === fate))
    const findings = unplaced.map((fate) => `no order was ${fate}`)
    for (const { id, fate } of this.#placed) {
      const machines = this.#created.get(id)?.size ?? 0
      if (machines !== 1) findings.push(`the provider has created ${machines} machines for the order ${id}`)
      if (this.#deleted.has(id) === (fate === 'kept'))
        findings.push(`the machine of the ${fate} order ${id} ${fate === 'kept' ? 'was deleted' : 'still stands'}`)
    }
    const ticks = [...this.#ticks].sort((a, b) => a - b)
    const [first = NaN, last = NaN] = [ticks[0], ticks.at(-1)]
    const isComplete = ticks.length === 1 + (last - first) / minuteMs && last > Date.now() - minuteMs
    if (!isComplete || first < this.#scheduledMs || first > this.#scheduledMs + 2 * minuteMs)
      findings.push(`the schedule has run at ${ticks.map((ms) => new Date(ms).toJSON()).join(', ')}`)
    return findings
  }

  get summary(): string {
    return `${this.#placed.length} workflows, ${this.#deleted.size} compensations, ${this.#ticks.size} scheduled runs`
  }
}
