/** Skein: a task with the option `once`, on a node embedded in the worker. */
import { openNode, type OpenOptions, type Transaction } from '../../../src/index.ts'
import { createWorker } from '../../../packages/worker/index.ts'
import type { Callable, EffectResult, EffectPolicy, TaskPage, TaskView } from '../../../packages/worker/index.ts'
import type { Account, OpenWorker, Order, WorkerConfig, OrderRecord, Worker } from './engine.ts'

const space = 'shop'

function recordOf({ input, state, receipt, escalation }: TaskView): OrderRecord {
  return {
    id: (input as unknown as Order).id,
    isOver: state === 'done' || state === 'cancelled',
    receipt,
    // A task is also escalated when its attempts are exhausted. The outcome of the last attempt is then unknown.
    ...(escalation && { escalated: escalation.reason === 'duplicate_effect' ? 'twice' : 'unknown' }),
  }
}

export const openWorker: OpenWorker = ({ store, ...config }) => openShop({ dir: store, agent: 'shop' }, config)

/** With an arbiter, its refunds are exclusive. */
export async function openShop(
  options: OpenOptions,
  { concurrency, payments }: Omit<WorkerConfig, 'store'>,
): Promise<Worker> {
  const node = await openNode(options)
  const { tasks } = node.space(space)
  const worker = createWorker(node.space(space))
  const define = (
    account: Account,
    once: Omit<EffectPolicy<Order, string, Transaction>, 'receipt'>,
  ): Callable<Order, EffectResult<string>> =>
    worker.task(`refund-${account}`, {
      key: ({ id }: Order) => id,
      run: (order, { idempotencyKey }) => payments.refund(order, idempotencyKey),
      once: { receipt: (id) => id, ...once },
      ...(options.arbiter !== undefined && { exclusive: true }),
    })
  const refunds: Readonly<Record<Account, Callable<Order, EffectResult<string>>>> = {
    blind: define('blind', {}),
    keys: define('keys', { idempotencyWindowMs: 24 * 3_600_000 }),
    // A request from the killed worker may still be in flight when the next worker queries the provider.
    asked: define('asked', { find: (order) => payments.find(order), visibilityDelayMs: 1_000 }),
  }
  void worker.work({ concurrency: concurrency })
  return {
    submit: (orders) => Promise.all(orders.map((order) => refunds[order.account].add(order))),
    run: (order) => refunds[order.account](order),
    async records() {
      const records: OrderRecord[] = []
      let page: TaskPage | undefined
      do {
        page = await tasks.list(page?.next === undefined ? {} : { after: page.next })
        records.push(...page.tasks.map(recordOf))
      } while (page.next !== undefined)
      return records
    },
  }
}
