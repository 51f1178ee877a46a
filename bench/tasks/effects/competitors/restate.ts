/** Restate: one workflow per order. Its server stores the receipt, and sends the work to this process. */
import { serve, workflow, type WorkflowContext } from '@restatedev/restate-sdk'
import type { OpenWorker, Order } from '../engine.ts'

const port = 9080
/** The default ports of the server. */
const [ingress, admin] = [8080, 9070]

interface Row {
  readonly id: string
  readonly status?: string
  readonly receipt?: string
}

async function post(url: string, body: object): Promise<Response> {
  const headers = { 'content-type': 'application/json', accept: 'application/json' }
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) })
  if (!response.ok) throw new Error(`${url}: ${await response.text()}`)
  return response
}

export const openWorker: OpenWorker = async ({ store, payments }) => {
  const refunds = workflow({
    name: 'refunds',
    handlers: {
      async run(context: WorkflowContext, order: Order) {
        // The same in every attempt.
        const key = context.rand.uuidv4()
        const receipt = await context.run('refund', () => payments.refundOnce(order, key))
        context.set('receipt', receipt)
        return receipt
      },
    },
  })
  const query = async (sql: string): Promise<readonly Row[]> => {
    const response = await post(`${store}:${admin}/query`, { query: sql })
    return ((await response.json()) as { readonly rows: Row[] }).rows
  }
  const urlOf = (order: Order): string => `${store}:${ingress}/refunds/${order.id}/run`

  await serve({ services: [refunds], port, logger: () => undefined })
  await post(`${store}:${admin}/deployments`, { uri: `${store}:${port}`, force: true })
  return {
    submit: (orders) => Promise.all(orders.map((order) => post(`${urlOf(order)}/send`, order))),
    run: async (order) => (await post(urlOf(order), order)).text(),
    async records() {
      const stored = await query("select service_key as id, value_utf8 as receipt from state where key = 'receipt'")
      const receipts = new Map(stored.map(({ id, receipt }) => [id, receipt]))
      const invocations = await query('select target_service_key as id, status from sys_invocation')
      return invocations.map(({ id, status }) => ({
        id,
        isOver: status === 'completed' || status === 'paused',
        receipt: receipts.get(id),
      }))
    },
  }
}
