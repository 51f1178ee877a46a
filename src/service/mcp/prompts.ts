/** Prompts that users pick in their client. Each includes the relevant data. */
import type { McpServer, fromJsonSchema } from '@modelcontextprotocol/server'
import { object, string, type Schema } from '../../base/schema.ts'
import { defaultToolSpace, type ToolInput } from './tool.ts'

interface Prompt {
  readonly name: string
  readonly says: string
  readonly input: Schema
  readonly operation: string
  readonly argumentsOf: (input: ToolInput) => ToolInput
  readonly asks: string
}

const prompts: readonly Prompt[] = [
  {
    name: 'settle_conflict',
    says: 'Look into a conflict, and propose a decision',
    input: object({ id: string }),
    operation: 'conflict',
    argumentsOf: ({ id }) => ({ conflict: id }),
    asks: 'Agents disagree, as described below. Find out what really happened: read the history of the entries, and look at the systems outside. Then propose one decision with its reason. Do not overwrite anything yourself.',
  },
  {
    name: 'hand_over',
    says: 'Hand the task that you work on to the next agent',
    input: object({ task: string, 'space?': string }),
    operation: 'task',
    argumentsOf: ({ task, space = defaultToolSpace }) => ({ task, space }),
    asks: 'Hand over the task below. Write a note with keep_task: the things that are done, those that are not, and anything that you changed outside. Then call finish_task with laterMs 0, so that another agent can take it. If you may have changed something outside and cannot tell, use isUnknown instead.',
  },
]

export function addPrompts(
  server: McpServer,
  ask: (operation: string, args: ToolInput, signal: AbortSignal) => Promise<unknown>,
  schemaOf: (schema: Schema) => ReturnType<typeof fromJsonSchema<ToolInput>>,
): void {
  for (const { name, says, input, operation, argumentsOf, asks } of prompts) {
    const about = { description: says, argsSchema: schemaOf(input) }
    server.registerPrompt(name, about, async (promptArgs, { mcpReq }) => {
      const facts = await ask(operation, argumentsOf(promptArgs), mcpReq.signal)
      const content = { type: 'text', text: `${asks}\n\n${JSON.stringify(facts)}` } as const
      return { messages: [{ role: 'user', content }] }
    })
  }
}
