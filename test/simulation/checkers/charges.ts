/** Compares the charges of tasks with the resources that exist, and with the budget. */
import { budget } from '../../../src/crdt/types/budget/budget.ts'
import { phaseOf, receiptsOf } from '../../../src/tasks/task-state.ts'
import { spend, type Resource } from '../provider.ts'
import { isUndoUnknown, taskOf } from '../entries.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Order } from './effects.ts'

export function compareCharges(context: CheckerContext, book: readonly Resource[], orders: readonly Order[]): void {
  for (const name of context.spaceNames) {
    const hosts = context.holders(name)
    const space = hosts[0]?.replica?.find(name)
    if (space === undefined) continue
    let charges = 0
    for (const { key } of orders.filter((order) => order.space === name)) {
      const task = taskOf(space, key)
      if (task === undefined) continue
      const paid = task.attempts.filter((one) => one.paid !== undefined).length
      charges += paid
      const isPayerGone = task.attempts.some(({ payer }) => !hosts.some(({ node }) => node === payer))
      const { kind } = phaseOf(task)
      if (isPayerGone || isUndoUnknown(space, key, task) || (kind !== 'done' && kind !== 'cancelled')) continue
      const named = new Set([...receiptsOf(task), task.decision?.receipt])
      const resources = book.filter((one) => one.removals.length === 0 && named.has(one.receipt))
      const isMarked = resources.length > 0 ? 'a resource was paid for' : 'nothing was to pay'
      context.count(`effect: ${isMarked}`)
      if (paid === resources.length) continue
      context.violate('effects', `${name} ${key}: ${resources.length} resources exist, and ${paid} were paid for`)
    }
    const { spent } = budget.read(space.entry(spend.budget).cells(budget.id)).value
    if (spent === charges * spend.amount) continue
    context.violate('effects', `${name}: ${charges} charges stand, and the budget shows ${spent} as spent`)
  }
}
