/** MCP tools for monitoring paid agents. They are read-only: agents are changed by operators and manifests. */
import { object, string } from '../../src/base/schema.ts'
import { pickFields, tool, type Tool } from '../../src/service/mcp/tool.ts'

export const agentTools: readonly Tool[] = [
  tool({
    name: 'list_agents',
    does: 'read',
    says: 'List the agents of the fleet: those that are stuck or not ready first, with the cause.',
    input: object({ 'space?': string, 'limit?': { type: 'integer', minimum: 1, maximum: 100 }, 'cursor?': string }),
    async run(door, query) {
      const { agents, cursor } = await door.ask('agents', { limit: 20, ...query })
      const visibleFields = ['agent', 'space', 'tenant', 'plan', 'phase', 'state', 'since', 'cause']
      return { agents: agents.map((agent) => pickFields(visibleFields, agent)), cursor }
    },
  }),
  tool({
    name: 'why_agent',
    does: 'read',
    says: 'Say why an agent is not ready, what happens next, and what somebody has to do.',
    input: object({ agent: string, 'space?': string }),
    run: (door, { agent, space = 'cloud' }) => door.ask('whyAgent', { space, name: agent }),
  }),
]
