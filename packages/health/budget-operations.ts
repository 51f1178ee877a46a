/** Service operations that report budgets. */
import { SkeinError } from '@skein/core/base'
import { describeBudget, listBudgets } from './budget-reports.ts'
import { operation } from '@skein/core/plugin'
import { integer, listOf, mapOf, object, string, type Schema } from '@skein/core/schema'
import type { BudgetValue } from '@skein/core'

const budgetValue: Schema<BudgetValue> = object({
  granted: integer,
  spent: integer,
  held: { ...integer, description: 'The amount in open reservations.' },
  revoked: integer,
  available: { ...integer, description: 'The unspent amount in the whole fleet.' },
  spendable: { ...integer, description: 'The part of `available` that is held by nodes that are up.' },
  stranded: { ...integer, description: 'The rights and reservations of nodes that are gone.' },
  overspent: { ...integer, description: 'The amount spent beyond the escrow rights.' },
  rights: mapOf(integer, 'What each origin may spend.'),
  reservations: mapOf(object({ amount: integer, origin: string }), 'The open reservations, by id.'),
  'refill?': object(
    { amount: integer, every: { ...string, description: 'A cron expression.' }, timeZone: string },
    'The schedule of a refilling budget. The amounts then describe the current period.',
  ),
  'changePendingUntil?': {
    ...integer,
    description:
      'Set while a node has yet to apply a changed amount of the refill: when the last period ends that was granted the earlier amount.',
  },
})

const fields = {
  space: string,
  key: string,
  value: budgetValue,
  'emptySince?': { ...integer, description: 'Since when the budget has been unable to satisfy a request.' },
}

export const budgetView = object(fields)

export const budgetDetail = object({
  ...fields,
  holders: listOf(object({ node: string, name: string, state: string, rights: integer })),
  spenders: {
    ...listOf(object({ agent: string, amount: integer })),
    description: 'Spending by agent in the last hour.',
  },
  waiting: { ...listOf(object({ id: string, summary: string })), description: 'Tasks blocked on this budget.' },
})

export const budgetOperations = [
  operation({
    name: 'budgets',
    http: 'GET /v1/budgets',
    summary: 'Lists the budgets that the caller may read, exhausted ones first.',
    permission: 'any',
    repeat: 'read',
    parameters: object({ 'space?': { ...string, description: 'Only this space. By default, all spaces.' } }),
    response: object({ budgets: listOf(budgetView) }),
    codes: ['not_found'],
    isLarge: true,
    run: async (service, caller, { space }) => ({ budgets: await listBudgets(service, caller, space) }),
  }),
  operation({
    name: 'budget',
    http: 'GET /v1/budgets/{space}/{key}',
    summary:
      'Returns a budget with the agents that spend from it, the tasks blocked on it, and the nodes that hold its escrow rights.',
    permission: 'read',
    repeat: 'read',
    parameters: object({ space: string, key: string }),
    response: budgetDetail,
    codes: ['not_found'],
    isLarge: true,
    async run(service, caller, { space, key }) {
      const detail = await describeBudget(service, caller, space, key)
      if (detail === undefined) throw new SkeinError('not_found', `space ${space} has no budget ${key}`, { key })
      return detail
    },
  }),
]
