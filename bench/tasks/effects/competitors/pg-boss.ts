/** pg-boss: a queue in Postgres. The return value of a job is stored as its output. */
import { setTimeout as sleep } from 'node:timers/promises'
import { PgBoss } from 'pg-boss'
import type { OpenWorker, Order } from '../engine.ts'

const queue = 'refunds'

interface Output {
  readonly receipt: string
}

export const openWorker: OpenWorker = async ({ store, concurrency, payments }) => {
  const boss = new PgBoss({
    connectionString: store,
    useListenNotify: true,
    monitorIntervalSeconds: 5,
    superviseIntervalSeconds: 5,
  })
  boss.on('error', () => undefined)
  await boss.start()
  // Without a heartbeat, the job of a killed worker restarts after 15 minutes. 10 s is the minimum interval.
  await boss.createQueue(queue, { heartbeatSeconds: 10, notify: true })
  const waiting = new Map<string, () => void>()
  // Retried jobs trigger no notification. With the default polling interval of 30 s, many retries would take hours.
  const options = { localConcurrency: concurrency, pollingIntervalSeconds: 0.5, notifyPollingIntervalSeconds: 0.5 }
  await boss.work<Order>(queue, options, async ([job]) => {
    if (job === undefined) return undefined
    const receipt = await payments.refundOnce(job.data, job.id)
    waiting.get(job.data.id)?.()
    return { receipt }
  })
  return {
    submit: (orders) =>
      boss.insert(
        queue,
        orders.map((order) => ({ data: order })),
      ),
    async run(order) {
      const handled = new Promise<void>((resolve) => waiting.set(order.id, resolve))
      const id = (await boss.send(queue, order)) ?? ''
      await handled
      waiting.delete(order.id)
      // The output is stored a little later.
      while ((await boss.findJobs(queue, { id }))[0]?.state !== 'completed') await sleep(2)
    },
    async records() {
      const jobs = await boss.findJobs<Order>(queue)
      return jobs.map(({ data, state, output }) => ({
        id: data.id,
        isOver: state === 'completed' || state === 'failed',
        receipt: (output as Output | null)?.receipt,
      }))
    },
  }
}
