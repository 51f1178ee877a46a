/** BullMQ: a queue in Redis. The return value of a job is the receipt. */
import { Queue, QueueEvents, Worker, type Job, type JobType } from 'bullmq'
import type { OpenWorker, Order } from '../engine.ts'

const name = 'refunds'
const states: readonly JobType[] = ['completed', 'failed', 'active', 'waiting', 'delayed']

export const openWorker: OpenWorker = async ({ store, concurrency, payments }) => {
  const connection = { url: store }
  const queue = new Queue<Order, string>(name, { connection })
  const events = new QueueEvents(name, { connection })
  // Each call of `run` listens to both.
  for (const emitter of [queue, events]) emitter.setMaxListeners(0)
  const refund = (job: Job<Order, string>): Promise<string> => payments.refundOnce(job.data, job.id ?? '')
  const worker = new Worker<Order, string>(name, refund, { connection, concurrency: concurrency })
  await Promise.all([worker.waitUntilReady(), events.waitUntilReady()])
  return {
    submit: (orders) => queue.addBulk(orders.map((order) => ({ name, data: order, opts: { jobId: order.id } }))),
    run: async (order) => (await queue.add(name, order, { jobId: order.id })).waitUntilFinished(events),
    async records() {
      const records = states.map(async (state) => {
        const isOver = state === 'completed' || state === 'failed'
        const jobs = await queue.getJobs([state])
        return jobs.map(({ data, returnvalue }) => ({ id: data.id, isOver, receipt: returnvalue ?? undefined }))
      })
      return (await Promise.all(records)).flat()
    },
  }
}
