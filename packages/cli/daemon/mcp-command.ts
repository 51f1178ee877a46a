import { rejectDirWithNode, type Command } from '../command.ts'

export const mcpCommand: Command = {
  name: 'mcp',
  summary: 'serve MCP tools to an agent over stdio',
  description:
    'Uses the same node as other commands, and moves on within a list of nodes. If you run no node with `skein up`, it starts one in ~/.skein, which all of your agents share. Without --agent, the agent is named after its client.',
  options: {
    tools: {
      placeholder: 'SETS',
      help: 'Comma-separated tool sets: records, claims, counter, budget, log, docs, work, decide, memory or memory:SPACE (records).',
    },
    dir: { placeholder: 'DIR', help: 'Use the node of this data directory, starting it if necessary.' },
  },
  examples: ['skein mcp', 'skein mcp --tools records,work --agent reviewer'],
  local: () => true,
  async run(call) {
    rejectDirWithNode(call)
    // Loaded on demand: no other command needs the library for MCP.
    return (await import('./mcp-proxy.ts')).serve(call)
  },
}
