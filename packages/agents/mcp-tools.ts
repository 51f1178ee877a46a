/** MCP tools for monitoring paid agents. They are read-only: agents are changed by operators and manifests. */
import { object, string } from '@skein/core/schema'
import { pickFields, tool, type Tool } from '@skein/core/plugin'

export const agentTools: readonly Tool[] = [
  tool({
    name: 'list_agents',
    access: 'read',
    description: "List the fleet's agents. Those that are stuck or not ready come first, with the cause.",
    input: object({ 'space?': string, 'limit?': { type: 'integer', minimum: 1, maximum: 100 }, 'cursor?': string }),
    async run(context, query) {
      const { agents, cursor } = await context.read('agents', { limit: 20, ...query })
      const visibleFields = ['agent', 'space', 'tenant', 'plan', 'phase', 'state', 'since', 'cause']
      return { agents: agents.map((agent) => pickFields(visibleFields, agent)), cursor }
    },
  }),
  tool({
    name: 'why_agent',
    access: 'read',
    description: 'Explain why an agent is not ready, what happens next, and any action required.',
    input: object({ agent: string, 'space?': string }),
    run: (context, { agent, space = 'cloud' }) => context.read('explainAgent', { space, name: agent }),
  }),
]
