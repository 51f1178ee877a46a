/** Tools for tasks, their effects and escalations, and history. */
import type { ResponseOf } from '../../service/operation-types.ts'
import { anything, listOf, object, oneOf, string, boolean, type Schema } from '../../base/schema.ts'
import { entryOfTask } from '../task-record.ts'
import { taskStateNames } from '../task-view.ts'
import { decideTaskTool } from './decide-task-tool.ts'
import { explainEmptyResponse } from './no-task-reasons.ts'
import {
  unlessNotFound,
  pickFields,
  tool,
  toolOf,
  defaultToolSpace,
  retryKey,
  maxToolWaitMs,
} from '../../service/mcp/tool.ts'
import type { ToolContext, ToolInput, OperationTool, Tool } from '../../service/mcp/tool.ts'
import { keyOfTask, isSystemTaskId } from '../../base/reserved-keys.ts'
import { SkeinError } from '../../base/errors.ts'

/**
 * The lease of a task taken through MCP. It is longer than that of an ordinary worker, because models seldom call
 * `heartbeat_task`.
 */
const leaseMs = 600_000
const defaultHistoryItems = 20

const task = { ...string, description: 'NAME/ID, such as review/40' }
const limit: Schema<number> = { type: 'integer', minimum: 1, maximum: 100 }

/** Tools that wrap one operation, with fewer arguments. */
export const taskTools: readonly OperationTool[] = [
  {
    name: 'add_task',
    operation: 'addTask',
    access: 'add',
    description: 'Add a task for an agent, or a question for an operator. Idempotent.',
    fields: {
      task,
      input: anything,
      'after?': { ...listOf(string), description: 'Tasks that must be done first' },
      'effect?': { type: 'object', description: '{} if it has an external side effect, such as a payment' },
      'approve?': { ...boolean, description: 'Require approval first' },
      'ask?': object({ question: string, 'options?': listOf(string) }),
    },
    complete: async (_context, _args, response) => pickFields(['task', 'added'], response),
  },
  {
    name: 'next_task',
    operation: 'nextTask',
    access: 'add',
    isIdempotent: false,
    description:
      'Lease a task for 10 minutes. Pass its idempotencyKey to external calls. isDoubtful: an earlier attempt may have acted, so check first.',
    fields: {
      names: { ...listOf(string), description: 'Such as ["review"]' },
      'waitMs?': { type: 'integer', minimum: 0, maximum: maxToolWaitMs },
      'request?': retryKey,
    },
    defaults: { leaseMs },
    complete: explainEmptyResponse,
  },
  {
    name: 'heartbeat_task',
    operation: 'heartbeatTask',
    access: 'add',
    description: 'Renew a lease for 10 minutes, with a note for the next agent.',
    fields: { task: string, attempt: string, 'note?': anything },
  },
  {
    name: 'finish_task',
    operation: 'finishTask',
    access: 'add',
    description:
      'End an attempt with a result or an error. isRejected: no external effect. isNonRetryable: a retry would fail too. isUnknown: unknown outcome. laterMs: you did nothing, requeue. After stale_fence, stop: another agent has the task.',
    fields: {
      task: string,
      attempt: string,
      'result?': anything,
      'receipt?': { ...string, description: "The provider's id for the resource" },
      'error?': string,
      'isRejected?': boolean,
      'isNonRetryable?': boolean,
      'isUnknown?': boolean,
      'laterMs?': { type: 'integer', minimum: 0 },
    },
    complete: async (_context, _args, response) => pickFields(['finished'], response),
  },
]

/**
 * Prevents agents from adding or working on Skein's own system tasks, because an agent can be manipulated by any text
 * that it reads (prompt injection). This applies even to agents that need no token.
 */
function rejectSystemTasks({ task, names = [] }: ToolInput): void {
  const ids = [task, ...(names as readonly unknown[]).map((name) => `${String(name)}/`)]
  const systemId = ids.find((id): id is string => typeof id === 'string' && isSystemTaskId(id))
  if (systemId !== undefined) throw new SkeinError('forbidden', `${systemId} is a task of Skein itself`)
}

function guarded({ check, ...definition }: OperationTool): OperationTool {
  return {
    ...definition,
    async check(context, args) {
      if (definition.access !== 'read') rejectSystemTasks(args)
      await check?.(context, args)
    },
  }
}

export const workTools: readonly Tool[] = [
  ...taskTools.map(guarded).map(toolOf),
  decideTaskTool,
  tool({
    name: 'list_tasks',
    access: 'read',
    description: 'List tasks, or show one with its attempts and escalation.',
    input: object({
      'task?': string,
      'name?': string,
      'state?': oneOf(taskStateNames),
      'limit?': limit,
      'cursor?': string,
      'space?': string,
    }),
    async run(context, { space = defaultToolSpace, task: id, ...query }) {
      if (id !== undefined) return context.read('task', { space, task: id })
      const page = await unlessNotFound(context.read('listTasks', { space, limit: 20, ...query }))
      const fields = ['id', 'state', 'summary', 'input', 'escalation', 'result']
      return { tasks: (page?.tasks ?? []).map((item) => pickFields(fields, item)), cursor: page?.cursor }
    },
  }),
  tool({
    name: 'history',
    access: 'read',
    description: 'Show who changed an entry or a task, when, why and from what: the newest changes, in order.',
    input: object({ key: string, 'limit?': limit, 'space?': string }),
    async run(context, { key, space = defaultToolSpace, limit: maxItems = defaultHistoryItems }) {
      const items = await newestChanges(context, { space, key }, maxItems)
      if (items.length > 0 || entryOfTask(key) === undefined) return { items }
      return { items: await newestChanges(context, { space, key: keyOfTask(key) }, maxItems) }
    },
  }),
]

/**
 * Returns the newest `count` changes of an entry. The node lists history oldest first, so this has to read all pages.
 * The log's retention bounds their number.
 */
async function newestChanges(context: ToolContext, entry: ToolInput, count: number): Promise<readonly unknown[]> {
  let items: readonly unknown[] = []
  let cursor: string | undefined
  do {
    const args = { ...entry, limit: 1_000, ...(cursor !== undefined && { cursor }) }
    const page: ResponseOf<'history'> = await context.read('history', args)
    items = [...items, ...page.items].slice(-count)
    ;({ cursor } = page)
  } while (cursor !== undefined)
  return items
}
