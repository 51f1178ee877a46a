/**
 * A workflow of eight steps, from an order to an agent that welcomes its customer. Eight customers order concurrently,
 * and each one's worker dies after a different step. Nothing is lost, and nothing is created twice.
 */
import { openNode } from 'skein'
import { createWorker } from 'skein/worker'

interface Order {
  readonly tenant: string
  readonly plan: string
}

const node = await openNode({ memory: true, agent: 'worker' })
const space = node.space('cloud')
const worker = createWorker(space)

/** A fake provider that creates resources, and deduplicates them by idempotency key. */
const created: string[] = []
const provider = (kind: string) =>
  worker.task(kind, {
    key: ({ tenant }: Order) => tenant,
    run: ({ tenant }, { idempotencyKey }) => {
      if (!created.includes(`${kind} ${tenant} ${idempotencyKey}`)) created.push(`${kind} ${tenant} ${idempotencyKey}`)
      return { id: `${kind}-${tenant}` }
    },
    undo: ({ receipt }) => console.log('removed', receipt),
    once: { receipt: ({ id }) => id, idempotencyWindowMs: Infinity },
  })
const [entitlement, machine, address, credential, program, welcome] = [
  provider('entitlement'),
  provider('machine'),
  provider('address'),
  provider('credential'),
  provider('program'),
  provider('welcome'),
]

const deaths = new Map(Array.from({ length: 8 }, (_, at) => [`tenant-${at + 1}`, at + 1]))

const hire = worker.task('hire', {
  key: ({ tenant }: Order) => tenant,
  leaseMs: 1_000, // 30 s by default: the task is reassigned after this long without a heartbeat
  run: async (order, attempt) => {
    let step = 0
    const survives = async (): Promise<void> => {
      if (++step !== deaths.get(order.tenant)) return
      deaths.delete(order.tenant)
      attempt.leave() // as if the power had failed
      await new Promise(() => undefined)
    }
    await attempt.write((tx) => tx.record(`want/machine/${order.tenant}`).set({ plan: order.plan }))
    await survives()
    await attempt.do(entitlement, order)
    await survives()
    const { receipt = '' } = await attempt.do(machine, order)
    await survives()
    await attempt.write((tx) => tx.record(`tenant/${order.tenant}`).set({ machine: receipt }))
    await survives()
    for (const next of [address, credential, program, welcome]) {
      await attempt.do(next, order)
      await survives()
    }
    return receipt
  },
})

const stop = new AbortController()
const working = worker.work({ concurrency: 8, signal: stop.signal })
const orders = [...deaths.keys()].map((tenant) => ({ tenant, plan: 'team' }))
for (const order of orders) await hire.add(order)
const tasks = await Promise.all(orders.map(({ tenant }) => space.tasks.get(`hire/${tenant}`, { waitMs: 60_000 })))
console.log(tasks.filter((task) => task?.state === 'done').length, 'orders are done')
console.log(tasks.filter((task) => task?.attempts.some(({ end }) => end === 'lost')).length, 'of them lost a worker')
console.log(created.length, 'resources were created, six per order')
stop.abort()
await working
await node.close()

// prints:
// 8 orders are done
// 8 of them lost a worker
// 48 resources were created, six per order
