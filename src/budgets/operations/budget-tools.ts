/** The tool with which an agent spends from a budget. */
import { SkeinError } from '../../base/errors.ts'
import { object, string } from '../../base/schema.ts'
import { createBudgetAction } from '../views.ts'
import { commandText } from '../../service/views/presentation-model.ts'
import { defaultToolSpace, dependsOn, retryKey, tool, type Tool } from '../../service/mcp/tool.ts'

export const budgetTools: readonly Tool[] = [
  tool({
    name: 'spend_budget',
    access: 'add',
    isIdempotent: false,
    description: 'Spend from a shared budget before you act. Fails if too little is left.',
    input: object({
      budget: string,
      amount: { type: 'integer', minimum: 1 },
      'idempotencyKey?': retryKey,
      'dependsOn?': dependsOn,
      'space?': string,
    }),
    async run(context, { budget: key, amount, space = defaultToolSpace, idempotencyKey: name = crypto.randomUUID() }) {
      const operation = { type: 'budget', op: 'spend', amount }
      try {
        await context.write('op', { space, key, operation, idempotencyKey: name })
      } catch (error) {
        const isGranted = error instanceof SkeinError && error.details['inFleet'] !== undefined
        if (isGranted || !(error instanceof SkeinError) || error.code !== 'budget_exceeded') throw error
        const grant = `An operator can grant it with: ${commandText(createBudgetAction(space, key))}`
        throw new SkeinError('not_found', `budget ${key} not found in space ${space}. ${grant}`, { key })
      }
      return { spent: amount }
    },
  }),
]
