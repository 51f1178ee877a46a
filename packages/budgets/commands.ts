/** Commands that show and change budgets: the remaining amount, the nodes that may spend it, and open reservations. */
import { didYouMean } from '../../src/base/nearest.ts'
import { countText, oneLine } from '../../src/base/readable.ts'
import type { BudgetState } from '../../src/crdt/types/budget.ts'
import { budgetPage, budgetsPage, createBudgetAction } from '../../src/service/words/budgets.ts'
import { ifFound, type Client } from '../cli/client.ts'
import {
  CommandRejectedError,
  UsageError,
  reasonOption,
  parseIntegerArgument,
  type CommandResult,
  type Call,
  type Command,
} from '../cli/command.ts'
import { adviceText, renderResultPage } from '../cli/told.ts'
import { applyEntryOperation } from '../cli/commands/entries.ts'

const space = { name: 'SPACE' } as const
const budget = { name: 'BUDGET' } as const
const amount = { name: 'AMOUNT' } as const

export const budgetCommands: readonly Command[] = [
  {
    name: 'budget',
    says: 'show what is left of budgets, and which nodes may spend it',
    more: 'With BUDGET it also shows the nodes that hold the rights to spend, and the open reservations. Nodes give each other rights as they need them; those of a node that is away come back with it.',
    args: [
      { name: 'SPACE', optional: true },
      { name: 'BUDGET', optional: true },
    ],
    examples: ['skein budget', 'skein budget shop refunds', 'skein budget shop refunds --json'],
    async run(call) {
      const [inSpace, key] = call.args
      const client = call.client()
      if (inSpace === undefined || key === undefined) {
        const answer = await client.call('budgets', { space: inSpace })
        return renderResultPage(call, answer.budgets, budgetsPage(answer))
      }
      const detail = await ifFound(client.call('budget', { space: inSpace, key }))
      if (detail === undefined) throw await budgetNotFound(client, inSpace, key)
      const { value, ...more } = detail
      return renderResultPage(call, { ...value, ...more }, budgetPage(detail))
    },
  },
  {
    name: 'budget grant',
    says: 'add an amount to a budget',
    more: 'The node that is asked gets the rights to spend it, and others ask for their part.',
    args: [space, budget, amount],
    options: { new: { help: 'Make the budget if it does not exist.' }, ...reasonOption },
    examples: [
      'skein budget grant shop refunds 500 --reason "more returns than usual"',
      'skein budget grant shop eur 100 --new',
    ],
    run: (call) => change(call, 'grant'),
  },
  {
    name: 'budget refill',
    says: 'give a budget the same amount again and again',
    more: 'Each time of the cron expression begins a period, and what is left of the one before is gone. The node that is asked grants the amounts: ask another one only if it will not return. An AMOUNT of 0 ends that.',
    args: [space, budget, amount],
    options: {
      every: { takes: 'CRON', help: 'Minute, hour, day of the month, month and day of the week ("0 0 1 * *").' },
      zone: { takes: 'NAME', help: 'The time zone, such as Europe/Berlin (UTC).' },
      ...reasonOption,
    },
    examples: ['skein budget refill shop refunds 50000 --every "0 0 1 * *" --zone Europe/Berlin'],
    async run(call) {
      const [, , text = ''] = call.args
      const [every = '0 0 1 * *', timeZone = 'UTC'] = [call.text('every'), call.text('zone')]
      const done = text === '0' ? 'no more refills' : 'it refills, the first time within a second'
      return applyAndReport(call, { op: 'refill', amount: parseIntegerArgument(text, 'AMOUNT'), every, timeZone }, done)
    },
  },
  {
    name: 'budget revoke',
    says: 'take an unspent amount out of a budget',
    more: 'Only what the node that is asked may spend itself. `budget SPACE BUDGET` shows who holds the rest: ask that node, with --node.',
    args: [space, budget, amount],
    options: reasonOption,
    examples: ['skein budget revoke shop refunds 200'],
    run: (call) => change(call, 'revoke'),
  },
  {
    name: 'budget refund',
    says: 'give back a reservation whose program has died',
    more: 'ID is that of the reservation, as `budget SPACE BUDGET` shows it. Ask the node that made it. Leave the reservations of tasks alone: they end with their tasks.',
    args: [space, budget, { name: 'ID' }],
    options: reasonOption,
    examples: ['skein budget refund shop refunds 3f2a0c0b51d2e6f4-7'],
    async run(call) {
      const [, , id = ''] = call.args
      return applyAndReport(call, { op: 'refund', id }, `${id} is free again`)
    },
  },
]

async function read(client: Client, inSpace: string, key: string): Promise<BudgetState> {
  return (await client.call('get', { space: inSpace, key, type: 'budget' })).value as BudgetState
}

async function budgetNotFound(client: Client, inSpace: string, key: string): Promise<CommandRejectedError> {
  const { budgets = [] } = (await ifFound(client.call('budgets', { space: inSpace }))) ?? {}
  const keys = budgets.map((view) => view.key)
  const others = keys.length === 0 ? '' : ` It has ${countText(keys.length, 'budget')}.`
  const hint = adviceText(createBudgetAction(inSpace, key))
  return new CommandRejectedError(
    'not_found',
    `space ${inSpace} has no budget ${key}.${didYouMean(key, keys)}${others}`,
    hint,
  )
}

async function change(call: Call, op: 'grant' | 'revoke'): Promise<CommandResult> {
  const [inSpace = '', key = '', text = ''] = call.args
  const quantity = parseIntegerArgument(text, 'AMOUNT')
  if (quantity < 1) throw new UsageError(`AMOUNT is 1 or more, not ${text}`)
  const client = call.client()
  if (op === 'grant' && !call.has('new') && (await ifFound(read(client, inSpace, key))) === undefined)
    throw await budgetNotFound(client, inSpace, key)
  return applyAndReport(call, { op, amount: quantity }, op === 'grant' ? `granted ${quantity}` : `revoked ${quantity}`)
}

/** Applies the operation and reports the amount available afterwards. */
async function applyAndReport(
  call: Call,
  operation: Readonly<Record<string, unknown>> & { readonly op: string },
  done: string,
): Promise<CommandResult> {
  const [inSpace = '', key = ''] = call.args
  await applyEntryOperation(call, { type: 'budget', ...operation })
  const value = await read(call.client(), inSpace, key)
  return { data: { space: inSpace, key, ...value }, text: oneLine(`${done}: ${key} has ${value.available} available`) }
}
