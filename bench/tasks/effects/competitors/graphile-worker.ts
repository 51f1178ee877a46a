/**
 * Graphile Worker: a queue in Postgres. It deletes finished jobs, so the task stores the receipt in a separate table.
 */
import { EventEmitter } from 'node:events'
import { Logger, makeWorkerUtils, run, type WorkerEvents } from 'graphile-worker'
import type { OpenWorker, Order } from '../engine.ts'

const logger = new Logger(() => () => undefined)

interface Row {
  readonly id: string
  readonly receipt: string | null
}

export const openWorker: OpenWorker = async ({ store, concurrency, payments }) => {
  const utils = await makeWorkerUtils({ connectionString: store, logger })
  await utils.migrate()
  const query = (text: string): Promise<Row[]> =>
    utils.withPgClient(async (client) => (await client.query<Row>(text)).rows)
  await query('create table if not exists receipts (id text primary key, receipt text not null)')
  // The jobs of a killed worker stay locked for four hours. The documentation gives this call for workers that are
  // known to be dead.
  const locked = await query('select distinct locked_by as id from graphile_worker.jobs where locked_by is not null')
  if (locked.length > 0) await utils.forceUnlockWorkers(locked.map(({ id }) => id))
  const waiting = new Map<string, () => void>()
  const events: WorkerEvents = new EventEmitter()
  events.on('job:complete', ({ job }) => waiting.get(job.key ?? '')?.())
  await run({
    connectionString: store,
    concurrency: concurrency,
    logger,
    events,
    noHandleSignals: true,
    taskList: {
      async refund(payload, helpers) {
        const order = payload as Order
        const receipt = await payments.refundOnce(order, `refund-${helpers.job.id}`)
        await helpers.query('insert into receipts values ($1, $2) on conflict do nothing', [order.id, receipt])
      },
    },
  })
  return {
    submit: (orders) =>
      utils.addJobs(orders.map((order) => ({ identifier: 'refund', payload: order, jobKey: order.id }))),
    async run(order) {
      const done = new Promise<void>((resolve) => waiting.set(order.id, resolve))
      await utils.addJob('refund', order, { jobKey: order.id })
      await done
      waiting.delete(order.id)
    },
    async records() {
      const open = await query(
        'select key as id, null as receipt from graphile_worker.jobs where attempts < max_attempts',
      )
      const done = await query('select id, receipt from receipts')
      const isOpen = new Set(open.map(({ id }) => id))
      return [
        ...open.map(({ id }) => ({ id, isOver: false })),
        ...done
          .filter(({ id }) => !isOpen.has(id))
          .map(({ id, receipt }) => ({ id, isOver: true, receipt: receipt ?? undefined })),
      ]
    },
  }
}
