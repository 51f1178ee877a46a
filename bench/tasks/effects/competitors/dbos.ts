/** DBOS Transact: a workflow with one step, whose result is stored in Postgres. */
import { DBOS } from '@dbos-inc/dbos-sdk'
import type { OpenWorker, Order } from '../engine.ts'

const queueName = 'refunds'

export const openWorker: OpenWorker = async ({ store, concurrency, payments }) => {
  const refund = DBOS.registerWorkflow(
    (order: Order) => DBOS.runStep(() => payments.refundOnce(order, DBOS.workflowID ?? ''), { name: 'refund' }),
    { name: 'refundOrder' },
  )
  DBOS.setConfig({ name: 'refunds', systemDatabaseUrl: store, logLevel: 'error' })
  await DBOS.launch()
  await DBOS.registerQueue(queueName, { workerConcurrency: concurrency })
  return {
    submit: (orders) =>
      Promise.all(orders.map((order) => DBOS.startWorkflow(refund, { workflowID: order.id, queueName })(order))),
    run: async (order) => (await DBOS.startWorkflow(refund, { workflowID: order.id })(order)).getResult(),
    async records() {
      const workflows = await DBOS.listWorkflows({})
      return workflows.map(({ workflowID, status, output }) => ({
        id: workflowID,
        isOver: status !== 'PENDING' && status !== 'ENQUEUED',
        receipt: (output ?? undefined) as string | undefined,
      }))
    },
  }
}
