/** Tools for logs, in which agents leave each other messages. Appends never conflict, so they need no earlier read. */
import { anything, object, string } from '../../base/schema.ts'
import { defaultToolSpace, dependsOn, tool, unlessNotFound, type Tool } from './tool.ts'

export const defaultLogItems = 20

export const logTools: readonly Tool[] = [
  tool({
    name: 'append_log',
    access: 'add',
    isIdempotent: false,
    description: 'Append an item, such as a message, to a shared log.',
    input: object({ key: string, item: anything, 'dependsOn?': dependsOn, 'space?': string }),
    async run(context, { key, item, space = defaultToolSpace }) {
      await context.write('op', { space, key, operation: { type: 'log', op: 'append', values: [item] } })
      return { appended: true }
    },
  }),
  tool({
    name: 'read_log',
    access: 'read',
    description: 'Read the newest items of a log, oldest first.',
    input: object({ key: string, 'limit?': { type: 'integer', minimum: 1, maximum: 100 }, 'space?': string }),
    async run(context, { key, limit = defaultLogItems, space = defaultToolSpace }) {
      const log = await unlessNotFound(context.read('get', { space, key, type: 'log', newest: limit }))
      return { items: log?.value ?? [] }
    },
  }),
]
