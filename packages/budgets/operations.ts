/** Service operations that report budgets with their history and burn rate. */
import { SkeinError } from '../../src/base/errors.ts'
import { describeBudget, listBudgets } from './budgets.ts'
import { operation } from '../../src/service/operation.ts'
import { anything, listOf, number, object, string, integer, type Schema } from '../../src/base/schema.ts'
import type { BudgetState } from '../../src/crdt/types/budget.ts'
import type { Course } from '../health/tonight.ts'

const fields = {
  space: string,
  key: string,
  value: {
    ...anything,
    description:
      'The same as that of the entry: `granted`, `spent`, `held`, `revoked`, `available`, `rights` and `reservations`.',
  } as Schema<BudgetState>,
  'hourly?': { ...integer, description: 'How much is spent in an hour, at the rate of the last 30 minutes.' },
  'emptyAt?': { ...integer, description: 'When it will be empty at this rate.' },
  'emptySince?': { ...integer, description: 'Since when somebody could not get anything out of it.' },
}

export const budgetView = object(fields)

export const budgetDetail = object({
  ...fields,
  left: {
    type: 'array',
    items: listOf(number),
    description: 'Of the last day: pairs of a time and what was left from then on.',
  } as Schema<Course>,
  'usual?': {
    ...integer,
    description: 'The amount that is spent in a usual hour: the median of the last 7 days, once there is a whole day.',
  },
  holders: listOf(object({ node: string, name: string, state: string, rights: integer })),
  spenders: {
    ...listOf(object({ agent: string, amount: integer, 'usual?': integer })),
    description: 'In the last hour. `usual`: the median of the hours before, as far as the log has them.',
  },
  waiting: { ...listOf(object({ id: string, says: string })), description: 'Tasks.' },
})

export const budgetOperations = [
  operation({
    name: 'budgets',
    http: 'GET /v1/budgets',
    says: 'Lists the budgets that the caller may read, those first that are empty or will be soon.',
    right: 'any',
    parameters: object({ 'space?': { ...string, description: 'Only this space. By default, all spaces.' } }),
    answer: object({ budgets: listOf(budgetView) }),
    past: '',
    codes: ['not_found'],
    isLong: true,
    run: async (service, caller, { space }) => ({ budgets: await listBudgets(service, caller, space) }),
  }),
  operation({
    name: 'budget',
    http: 'GET /v1/budgets/{space}/{key}',
    says: 'Returns a budget with its course, the agents that spend from it, the tasks that wait for it, and the nodes that may spend it.',
    right: 'read',
    parameters: object({ space: string, key: string }),
    answer: budgetDetail,
    past: '',
    codes: ['not_found'],
    isLong: true,
    async run(service, caller, { space, key }) {
      const detail = await describeBudget(service, caller, space, key)
      if (detail === undefined) throw new SkeinError('not_found', `space ${space} has no budget ${key}`, { key })
      return detail
    },
  }),
]
