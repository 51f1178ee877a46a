/** Views of budgets: how much is left, which agents spend them, and which nodes hold the rights. */
import { countText } from '../base/text/format.ts'
import type { ResponseOf } from '../service/operation-types.ts'
import {
  sentence,
  sentencesOf,
  type NextAction,
  type ResultPage,
  type Detail,
  type Sentence,
} from '../service/views/presentation-model.ts'

export type Budget = ResponseOf<'budget'>

export function createBudgetAction(space: string, key: string): NextAction {
  return { label: 'create it', command: 'budget grant --once', args: [space, key, 'AMOUNT'] }
}

export function reclaimBudgetAction(space: string, key: string): NextAction {
  return { label: 'reclaim', command: 'budget reclaim', args: [space, key] }
}

export function budgetsPage({ budgets }: ResponseOf<'budgets'>): ResultPage {
  const empty = budgets.filter(({ value }) => value.available <= 0).length
  const rows = budgets.map((budget) => ({
    space: budget.space,
    budget: { name: budget.key, at: ['budgets', budget.space, budget.key] },
    granted: budget.value.granted,
    spent: budget.value.spent,
    reserved: budget.value.held,
    available: availableDetail(budget),
    spendable: budget.value.spendable,
    exhausted: emptyText(budget),
  }))
  return {
    title:
      empty > 0
        ? sentence`${empty} of ${countText(budgets.length, 'budget')} ${empty === 1 ? 'is' : 'are'} exhausted`
        : [budgets.length === 0 ? 'There are no budgets' : 'No budget is exhausted'],
    lists: [{ rows, minor: ['granted', 'spent', 'reserved'], empty: newBudget }],
  }
}

const newBudget = {
  message: 'A budget limits the combined spending of all agents',
  label: 'create one',
  command: 'budget grant --once',
  args: ['SPACE', 'BUDGET', 'AMOUNT'],
}

export function budgetPage(budget: Budget): ResultPage {
  const { space, key, value, emptySince, spenders, waiting, holders } = budget
  const { granted, revoked, spent, held, available, spendable, stranded, overspent, refill, reservations } = value
  const unreachable = holders
    .filter(({ state, rights }) => rights > 0 && isUnreachable(state) && state !== 'gone')
    .reduce((sum, { rights }) => sum + rights, 0)
  const next = (change: string, label: string, argument: string): NextAction => {
    return { label, command: `budget ${change}`, args: [space, key, argument] }
  }
  const spentLately = spenders.reduce((sum, { amount }) => sum + amount, 0)
  const open = Object.entries(reservations)
  return {
    title:
      available > 0
        ? sentence`Budget ${key} has ${available} left`
        : emptySince === undefined
          ? sentence`Budget ${key} is exhausted`
          : sentence`Budget ${key} was exhausted at ${{ time: emptySince }}`,
    summary: sentencesOf(
      waiting.length > 0 &&
        sentence`${countText(waiting.length, 'task')} ${waiting.length === 1 ? 'is' : 'are'} blocked on it.`,
      refill && sentence`It refills to ${refill.amount} on the schedule ${refill.every} (${refill.timeZone}).`,
      pendingChangeText(value),
      unreachable > 0 && sentence`${unreachable} cannot be spent until the nodes that hold the rights are reachable.`,
      stranded > 0 && sentence`${stranded} are stranded on nodes that are gone.`,
      overspent > 0 && sentence`It is overspent by ${overspent}: see ${'`skein health`'}.`,
    ),
    facts: {
      granted,
      revoked: revoked || undefined,
      spent,
      reserved: held,
      available: availableDetail(budget),
      spendable,
      stranded: stranded || undefined,
      overspent: overspent || undefined,
    },
    lists: [
      {
        name: 'Spent in the last hour',
        rows: spenders.map((spender) => ({
          agent: { name: spender.agent, at: ['agent', spender.agent], space },
          amount: { amount: spender.amount, of: spentLately },
        })),
      },
      {
        name: 'Blocked tasks',
        rows: waiting.map(({ id, summary }) => ({ task: { name: id, at: ['tasks', space, id] }, summary })),
      },
      {
        name: 'Rights holders',
        rows: holders.map(({ node, name, state, rights }) => ({
          node: { name, at: ['node', node] },
          amount: rights,
          state: { is: isUnreachable(state) ? 'away' : 'ok', label: state },
          id: node,
        })),
        minor: ['id'],
      },
      {
        name: 'Reservations',
        rows: open.map(([id, { amount, origin }]) => ({
          id,
          amount,
          node: sentence`at ${origin.slice(0, 16)}`,
          expires: expiryText(id),
        })),
      },
    ],
    next: [
      ...(stranded > 0 ? [reclaimBudgetAction(space, key)] : []),
      ...(available > 0 ? [] : [next('grant', 'grant more', 'AMOUNT')]),
      // If reservations are open, suggest a refund. The suggestion is meant for reservations made outside tasks,
      // because a task's reservation is released automatically when the task ends.
      // It does not help with a reservation of a node that is gone, so a reclaim comes first.
      ...(open.length === 0 || stranded > 0
        ? []
        : [next('refund', 'release a reservation whose process has died', 'ID')]),
    ],
  }
}

/** Says for how long an earlier amount of the refill can remain in force, if a node has yet to apply the current one. */
export function pendingChangeText({ changePendingUntil: time }: Budget['value']): Sentence | undefined {
  if (time === undefined) return undefined
  return sentence`Not every node has applied the new amount. While one is away, the earlier amount can stay in force, at the latest until ${{ time }}.`
}

function availableDetail({ value: { available, granted } }: Pick<Budget, 'value'>): Detail {
  return { amount: available, of: granted, is: available <= 0 ? 'danger' : undefined }
}

function emptyText({ value, emptySince }: Pick<Budget, 'value' | 'emptySince'>): Sentence | undefined {
  return emptySince === undefined || value.available > 0 ? undefined : sentence`since ${{ time: emptySince }}`
}

const isUnreachable = (state: string): boolean => !['local', 'alive', 'suspect', 'restarted'].includes(state)

/** Formats the expiry of a reservation, which is encoded in its id if it has one. */
function expiryText(id: string) {
  const time = Number(id.split('@')[0]?.split('.')[1] ?? Number.NaN)
  return Number.isNaN(time) ? undefined : sentence`expires at ${{ time }}`
}
