/** Views of budgets: how long they will last, which agents spend them, and which nodes hold the rights. */
import { countText } from '../../base/readable.ts'
import type { ResponseOf } from '../calls.ts'
import { say, those, type Next, type AnswerPage, type Detail, type Sentence } from './page.ts'

export type Budget = ResponseOf<'budget'>

/** An agent's spending is flagged at this multiple of its usual amount. Untuned. */
const anomalyFactor = 3

/** Returns an agent's spending as a multiple of its usual amount, if that multiple is anomalous. */
export function spendingAnomaly({ amount, usual = 0 }: Budget['spenders'][number]): number | undefined {
  const times = usual > 0 ? Math.round(amount / usual) : 0
  return times >= anomalyFactor ? times : undefined
}

function baselineText(spender: Budget['spenders'][number]): Detail | Sentence {
  const times = spendingAnomaly(spender)
  if (times !== undefined) return { is: 'warn', says: `${times} × as usual` }
  return spender.usual === undefined ? undefined : say`usually ${spender.usual}`
}

export function createBudgetAction(space: string, key: string): Next {
  return { does: 'make it', command: 'budget grant --new', args: [space, key, 'AMOUNT'] }
}

export function budgetsPage({ budgets }: ResponseOf<'budgets'>): AnswerPage {
  const empty = budgets.filter(({ value }) => value.available <= 0).length
  const next = budgets.find(({ emptyAt }) => emptyAt !== undefined)
  const lasts = next?.emptyAt === undefined ? undefined : say`${next.key} lasts until about ${{ time: next.emptyAt }}`
  const others = lasts && say`, and ${lasts}`
  const rows = budgets.map((budget) => ({
    space: budget.space,
    budget: { name: budget.key, at: ['budgets', budget.space, budget.key] },
    granted: budget.value.granted,
    spent: budget.value.spent,
    reserved: budget.value.held,
    available: availableDetail(budget),
    'an hour': budget.hourly,
    empty: emptyText(budget),
  }))
  return {
    title:
      empty > 0
        ? say`${empty} of ${countText(budgets.length, 'budget')} ${empty === 1 ? 'is' : 'are'} empty${others}`
        : (lasts ?? [budgets.length === 0 ? 'There are no budgets' : 'No budget runs out soon']),
    lists: [{ rows, minor: ['granted', 'spent', 'reserved'], none: newBudget }],
  }
}

const newBudget = {
  says: 'A budget limits what all agents spend together',
  does: 'make one',
  command: 'budget grant --new',
  args: ['SPACE', 'BUDGET', 'AMOUNT'],
}

export function budgetPage(budget: Budget): AnswerPage {
  const { space, key, value, hourly, usual, emptyAt, emptySince, spenders, waiting, holders } = budget
  const { granted, revoked, spent, held, available, overspent, refill, reservations } = value
  const rightsOf = (matches: (state: string) => boolean): number =>
    holders.reduce((sum, { state, rights }) => sum + (matches(state) ? rights : 0), 0)
  const forgotten = rightsOf((state) => state === 'forgotten')
  const unreachable = rightsOf((state) => isUnreachable(state) && state !== 'forgotten')
  const next = (change: string, does: string, argument: string): Next => {
    return { does, command: `budget ${change}`, args: [space, key, argument] }
  }
  const spentLately = spenders.reduce((sum, { amount }) => sum + amount, 0)
  const worst = spenders.find(spendingAnomaly)
  const open = Object.entries(reservations)
  return {
    title:
      available > 0
        ? emptyAt === undefined
          ? say`The budget ${key} has ${available} left`
          : say`The budget ${key} lasts until about ${{ time: emptyAt }}`
        : emptySince === undefined
          ? say`The budget ${key} is empty`
          : say`The budget ${key} ran out at ${{ time: emptySince }}`,
    says: those(
      waiting.length > 0 &&
        say`${countText(waiting.length, 'task')} ${waiting.length === 1 ? 'waits' : 'wait'} for it.`,
      worst && say`${worst.agent} has spent ${spendingAnomaly(worst)} times as much as usual in the last hour.`,
      hourly !== undefined && say`${hourly} are spent in an hour${usual === undefined ? '' : say`, usually ${usual}`}.`,
      refill && say`It has ${refill.amount} again at the times ${refill.every} in ${refill.timeZone}.`,
      unreachable > 0 && say`${unreachable} cannot be spent until the nodes that hold them are back.`,
      forgotten > 0 && say`${forgotten} are at nodes that were forgotten, and come back only with them.`,
      overspent > 0 && say`A node wrote with an identity that had ended, and overspent: see ${'`skein doctor`'}.`,
    ),
    facts: {
      granted,
      revoked: revoked || undefined,
      spent,
      reserved: held,
      available: availableDetail(budget),
      overspent: overspent || undefined,
    },
    lists: [
      {
        name: 'Spent in the last hour',
        rows: spenders.map((spender) => ({
          agent: { name: spender.agent, at: ['agent', spender.agent], space },
          amount: {
            amount: spender.amount,
            of: spentLately,
            is: spendingAnomaly(spender) === undefined ? undefined : 'warn',
          },
          usually: baselineText(spender),
        })),
      },
      {
        name: 'Waits for it',
        rows: waiting.map(({ id, says }) => ({ task: { name: id, at: ['work', space, id] }, says })),
      },
      {
        name: 'Which nodes may spend it',
        rows: holders.map(({ node, name, state, rights }) => ({
          node: { name, at: ['node', node] },
          amount: rights,
          state: { is: isUnreachable(state) ? 'away' : 'ok', says: state },
          id: node,
        })),
        minor: ['id'],
      },
      {
        name: 'Reserved',
        rows: open.map(([id, { amount, origin }]) => ({
          id,
          amount,
          node: say`at ${origin.slice(0, 16)}`,
          ends: expiryText(id),
        })),
      },
    ],
    next: [
      ...(available - forgotten > 0 ? [] : [next('grant', 'grant more', 'AMOUNT')]),
      // Reservations made by tasks end with their tasks.
      ...(open.length === 0 ? [] : [next('refund', 'give back a reservation whose program has died', 'ID')]),
    ],
  }
}

function availableDetail({ value: { available, granted }, emptyAt }: Pick<Budget, 'value' | 'emptyAt'>): Detail {
  return { amount: available, of: granted, is: available <= 0 ? 'danger' : emptyAt === undefined ? undefined : 'warn' }
}

function emptyText({
  value,
  emptyAt,
  emptySince,
}: Pick<Budget, 'value' | 'emptyAt' | 'emptySince'>): Sentence | undefined {
  if (emptyAt !== undefined) return say`about ${{ time: emptyAt }}`
  return emptySince === undefined || value.available > 0 ? undefined : say`since ${{ time: emptySince }}`
}

const isUnreachable = (state: string): boolean => !['here', 'alive', 'suspect', 'restarted'].includes(state)

/** Formats the expiry of a reservation, which is encoded in its id if it has one. */
function expiryText(id: string) {
  const time = Number(id.split('@')[0]?.split('.')[1] ?? Number.NaN)
  return Number.isNaN(time) ? undefined : say`ends at ${{ time }}`
}
