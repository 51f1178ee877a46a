/** Skein: a task with the option `once`, on a node within the worker. */
import { openNode, type OpenOptions, type Transaction } from '../../../src/index.ts'
import { openWorld } from '../../../packages/world/index.ts'
import type { Callable, Made, Once, TaskPage, TaskView } from '../../../packages/world/index.ts'
import type { Account, OpenWorker, Order, Place, Shown, Worker } from './engine.ts'

const space = 'shop'

function shownOf({ input, state, receipt, question }: TaskView): Shown {
  return {
    id: (input as unknown as Order).id,
    isOver: state === 'done' || state === 'dropped',
    receipt,
    // After its last attempt, a task asks too. Nobody knows then whether that attempt made a refund.
    ...(question && { raised: question.why === 'twice' ? 'twice' : 'unknown' }),
  }
}

export const openWorker: OpenWorker = ({ store, ...place }) => openShop({ dir: store, agent: 'shop' }, place)

/** With an arbiter, its refunds are exclusive. */
export async function openShop(options: OpenOptions, { atOnce, payments }: Omit<Place, 'store'>): Promise<Worker> {
  const node = await openNode(options)
  const { tasks } = node.space(space)
  const world = openWorld(node.space(space))
  const define = (
    account: Account,
    once: Omit<Once<Order, string, Transaction>, 'receipt'>,
  ): Callable<Order, Made<string>> =>
    world.task(`refund-${account}`, {
      key: ({ id }: Order) => id,
      run: (order, { idempotencyKey }) => payments.refund(order, idempotencyKey),
      once: { receipt: (id) => id, ...once },
      ...(options.arbiter !== undefined && { exclusive: true }),
    })
  const refunds: Readonly<Record<Account, Callable<Order, Made<string>>>> = {
    blind: define('blind', {}),
    keys: define('keys', { keyForMs: 24 * 3_600_000 }),
    // A request that the killed worker sent may still be on its way when the next one looks.
    asked: define('asked', { find: (order) => payments.find(order), findAfterMs: 1_000 }),
  }
  void world.work({ atOnce })
  return {
    submit: (orders) => Promise.all(orders.map((order) => refunds[order.account].add(order))),
    run: (order) => refunds[order.account](order),
    async shown() {
      const shown: Shown[] = []
      let page: TaskPage | undefined
      do {
        page = await tasks.list(page?.next === undefined ? {} : { after: page.next })
        shown.push(...page.tasks.map(shownOf))
      } while (page.next !== undefined)
      return shown
    },
  }
}
