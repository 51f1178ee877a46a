/** The tools that every agent gets: tasks, effects, escalations, budgets and history. */
import type { ResponseOf } from '../calls.ts'
import { SkeinError } from '../../base/errors.ts'
import { anything, listOf, object, oneOf, string, boolean, type Schema } from '../../base/schema.ts'
import { entryOfTask, keyOfTask } from '../../tasks/task.ts'
import { taskStateNames } from '../../tasks/view.ts'
import { createBudgetAction } from '../words/budgets.ts'
import { commandText } from '../words/page.ts'
import { answerTool } from './answer.ts'
import { explainEmptyResponse } from './next.ts'
import { unlessNotFound, pickFields, tool, toolOf, defaultToolSpace } from './tool.ts'
import type { ToolContext, ToolInput, OperationTool, Tool } from './tool.ts'

/** Models seldom call `keep_task`, so their lease is longer than that of an ordinary worker. */
const leaseMs = 600_000
/** Many clients give up on a call after 60 s. */
export const maxToolWaitMs = 25_000
const defaultHistoryItems = 20

const task = { ...string, description: 'NAME/ID, such as review/40' }
const limit: Schema<number> = { type: 'integer', minimum: 1, maximum: 100 }
const idempotencyKey = { ...string, description: 'Repeat it if you repeat the call' }

/** Tools that wrap one operation, with fewer arguments. */
export const taskTools: readonly OperationTool[] = [
  {
    name: 'add_task',
    operation: 'addTask',
    does: 'add',
    says: 'Add work for any agent, or a question for people. Repeating it changes nothing.',
    fields: {
      task,
      input: anything,
      'after?': { ...listOf(string), description: 'Tasks to be done first' },
      'effect?': { type: 'object', description: '{} if it changes something outside, such as a payment' },
      'approve?': { ...boolean, description: 'Somebody must agree first' },
      'ask?': object({ question: string, 'options?': listOf(string) }),
    },
  },
  {
    name: 'next_task',
    operation: 'nextTask',
    does: 'add',
    isIdempotent: false,
    says: 'Take a task for 10 minutes. Pass its idempotencyKey to whatever you change outside. isDoubtful: an earlier attempt may have acted, so look first.',
    fields: {
      names: { ...listOf(string), description: 'Such as ["review"]' },
      'waitMs?': { type: 'integer', minimum: 0, maximum: maxToolWaitMs },
      'request?': idempotencyKey,
    },
    usual: { leaseMs },
    complete: explainEmptyResponse,
  },
  {
    name: 'keep_task',
    operation: 'keepTask',
    does: 'add',
    says: 'Keep a task for 10 more minutes, with a note for the next agent.',
    fields: { task: string, attempt: string, 'note?': anything },
  },
  {
    name: 'finish_task',
    operation: 'finishTask',
    does: 'add',
    says: 'End an attempt with a result or an error. isNotDone: nothing happened outside. isForGood: it would be refused again. isUnknown: you cannot tell. laterMs: you did nothing, others may try. After stale_fence, stop: another agent has the task.',
    fields: {
      task: string,
      attempt: string,
      'result?': anything,
      'receipt?': { ...string, description: 'The id that the provider gave' },
      'error?': string,
      'isNotDone?': boolean,
      'isForGood?': boolean,
      'isUnknown?': boolean,
      'laterMs?': { type: 'integer', minimum: 0 },
    },
  },
]

export const workTools: readonly Tool[] = [
  ...taskTools.map(toolOf),
  answerTool,
  tool({
    name: 'list_tasks',
    does: 'read',
    says: 'List tasks, or show one with its attempts and question.',
    input: object({
      'task?': string,
      'name?': string,
      'state?': oneOf(taskStateNames),
      'limit?': limit,
      'cursor?': string,
      'space?': string,
    }),
    async run(context, { space = defaultToolSpace, task: id, ...query }) {
      if (id !== undefined) return context.ask('task', { space, task: id })
      const page = await unlessNotFound(context.ask('listTasks', { space, limit: 20, ...query }))
      const fields = ['id', 'state', 'says', 'input', 'question', 'result']
      return { tasks: (page?.tasks ?? []).map((item) => pickFields(fields, item)), cursor: page?.cursor }
    },
  }),
  tool({
    name: 'spend_budget',
    does: 'add',
    isIdempotent: false,
    says: 'Spend from a shared budget before you act. It fails rather than overspend.',
    input: object({
      budget: string,
      amount: { type: 'integer', minimum: 1 },
      'idempotencyKey?': idempotencyKey,
      'space?': string,
    }),
    async run(context, { budget: key, amount, space = defaultToolSpace, idempotencyKey: name = crypto.randomUUID() }) {
      const operation = { type: 'budget', op: 'spend', amount }
      try {
        await context.change('op', { space, key, operation, idempotencyKey: name })
      } catch (error) {
        const isGranted = error instanceof SkeinError && error.details['inFleet'] !== undefined
        if (isGranted || !(error instanceof SkeinError) || error.code !== 'budget_exceeded') throw error
        const grant = `A person grants it with: ${commandText(createBudgetAction(space, key))}`
        throw new SkeinError('not_found', `there is no budget ${key} in space ${space}. ${grant}`, { key })
      }
      return { spent: amount }
    },
  }),
  tool({
    name: 'history',
    does: 'read',
    says: 'See who changed an entry or a task, when and why: the newest changes, in order.',
    input: object({ key: string, 'limit?': limit, 'space?': string }),
    async run(context, { key, space = defaultToolSpace, limit: maxItems = defaultHistoryItems }) {
      const items = await newestChanges(context, { space, key }, maxItems)
      if (items.length > 0 || entryOfTask(key) === undefined) return { items }
      return { items: await newestChanges(context, { space, key: keyOfTask(key) }, maxItems) }
    },
  }),
  tool({
    name: 'list_conflicts',
    does: 'read',
    says: 'List what agents did that cannot both be right.',
    input: object({ 'limit?': limit, 'cursor?': string, 'space?': string }),
    async run(context, query) {
      const { conflicts, cursor } = await context.ask('conflicts', { limit: 10, ...query })
      const fields = ['id', 'space', 'severity', 'summary', 'keys', 'advice']
      return { conflicts: conflicts.map((conflict) => pickFields(fields, conflict)), cursor }
    },
  }),
]

/**
 * Returns the newest changes of an entry. The node pages from the oldest change, so this reads all pages, whose number
 * is bounded by the log.
 */
async function newestChanges(context: ToolContext, entry: ToolInput, count: number): Promise<readonly unknown[]> {
  let items: readonly unknown[] = []
  let cursor: string | undefined
  do {
    const args = { ...entry, limit: 1_000, ...(cursor !== undefined && { cursor }) }
    const page: ResponseOf<'history'> = await context.ask('history', args)
    items = [...items, ...page.items].slice(-count)
    ;({ cursor } = page)
  } while (cursor !== undefined)
  return items
}
