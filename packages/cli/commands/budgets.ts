/** Commands that show and change budgets: the remaining amount, the nodes that may spend it, and open reservations. */
import { countText, didYouMean, oneLine } from '@skein/core/common'
import type { BudgetState } from '@skein/core'
import { budgetPage, budgetsPage, createBudgetAction } from '@skein/core/views'
import { ifFound, type Client } from '../http-client.ts'
import {
  CommandRejectedError,
  UsageError,
  reasonOption,
  parseIntegerArgument,
  type CommandResult,
  type Call,
  type Command,
} from '../command.ts'
import { adviceText, renderResultPage } from '../render-result-page.ts'
import { applyEntryOperation } from './entries.ts'

const space = { name: 'SPACE' } as const
const budget = { name: 'BUDGET' } as const
const amount = { name: 'AMOUNT' } as const

export const budgetCommands: readonly Command[] = [
  {
    name: 'budget',
    summary: 'show remaining budgets and the nodes that hold their escrow rights',
    description:
      'With BUDGET, also shows the nodes that hold spending rights, and the open reservations. Nodes transfer rights to each other on demand; the rights of an unreachable node are unavailable until it returns.',
    args: [
      { name: 'SPACE', optional: true },
      { name: 'BUDGET', optional: true },
    ],
    examples: ['skein budget', 'skein budget shop refunds', 'skein budget shop refunds --json'],
    async run(call) {
      const [inSpace, key] = call.args
      const client = call.client()
      if (inSpace === undefined || key === undefined) {
        const response = await client.call('budgets', { space: inSpace })
        return renderResultPage(call, response.budgets, budgetsPage(response))
      }
      const detail = await ifFound(client.call('budget', { space: inSpace, key }))
      if (detail === undefined) throw await budgetNotFound(client, inSpace, key)
      const { value, ...more } = detail
      return renderResultPage(call, { ...value, ...more }, budgetPage(detail))
    },
  },
  {
    name: 'budget grant',
    summary: 'add an amount to a budget',
    description:
      'The node that handles the request receives the spending rights; other nodes request their share from it.',
    args: [space, budget, amount],
    options: { new: { help: 'Create the budget if it does not exist.' }, ...reasonOption },
    examples: [
      'skein budget grant shop refunds 500 --reason "more returns than usual"',
      'skein budget grant shop eur 100 --new',
    ],
    run: (call) => change(call, 'grant'),
  },
  {
    name: 'budget refill',
    summary: 'refill a budget on a schedule',
    description:
      'Each occurrence of the cron expression starts a new period; the remainder of the previous period expires. The node that handles the request grants the refills, so repeat the command on another node only if that one is permanently gone. An AMOUNT of 0 stops the refills.',
    args: [space, budget, amount],
    options: {
      every: { placeholder: 'CRON', help: 'Minute, hour, day of month, month and day of week ("0 0 1 * *").' },
      zone: { placeholder: 'NAME', help: 'The time zone, such as Europe/Berlin (UTC).' },
      ...reasonOption,
    },
    examples: ['skein budget refill shop refunds 50000 --every "0 0 1 * *" --zone Europe/Berlin'],
    async run(call) {
      const [, , text = ''] = call.args
      const [every = '0 0 1 * *', timeZone = 'UTC'] = [call.text('every'), call.text('zone')]
      const done = text === '0' ? 'refills stopped' : 'refills scheduled, the first within a second'
      return applyAndReport(call, { op: 'refill', amount: parseIntegerArgument(text, 'AMOUNT'), every, timeZone }, done)
    },
  },
  {
    name: 'budget revoke',
    summary: 'remove an unspent amount from a budget',
    description:
      'A node can revoke only the amount for which it holds the rights. `budget SPACE BUDGET` shows which nodes hold the rest; address them with --node.',
    args: [space, budget, amount],
    options: reasonOption,
    examples: ['skein budget revoke shop refunds 200'],
    run: (call) => change(call, 'revoke'),
  },
  {
    name: 'budget refund',
    summary: 'release a reservation whose process has died',
    description:
      'ID is the reservation id shown by `budget SPACE BUDGET`. Send the command to the node that made the reservation. Do not refund the reservations of tasks: they are settled when their tasks finish.',
    args: [space, budget, { name: 'ID' }],
    options: reasonOption,
    examples: ['skein budget refund shop refunds 3f2a0c0b51d2e6f4-7'],
    async run(call) {
      const [, , id = ''] = call.args
      return applyAndReport(call, { op: 'refund', id }, `released ${id}`)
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
  if (quantity < 1) throw new UsageError(`AMOUNT must be at least 1, got ${text}`)
  const client = call.client()
  if (op === 'grant' && !call.has('new') && (await ifFound(read(client, inSpace, key))) === undefined)
    throw await budgetNotFound(client, inSpace, key)
  return applyAndReport(call, { op, amount: quantity }, op === 'grant' ? `granted ${quantity}` : `revoked ${quantity}`)
}

/** Applies an operation to the budget named on the command line, and reports the amount available afterwards. */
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
