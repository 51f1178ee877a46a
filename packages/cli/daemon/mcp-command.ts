import type { Command } from '../command.ts'

export const mcpCommand: Command = {
  name: 'mcp',
  summary: 'serve MCP tools to an agent over stdio',
  description:
    "Uses the local node. If none is running, it starts one in ~/.skein, which all of this user's agents share. Without --agent, the agent is named after its client.",
  options: {
    tools: {
      placeholder: 'SETS',
      help: 'Comma-separated tool sets: work, decide, memory, docs, query, wait, agents (work).',
    },
    repository: { help: 'Serve a coding agent in a git repository, as `skein init` sets it up.' },
    dir: { placeholder: 'DIR', help: 'Use the node of this data directory, starting it if necessary.' },
  },
  examples: ['skein mcp', 'skein mcp --tools work,memory --agent reviewer'],
  local: () => true,
  // Loaded on demand: no other command needs the library for MCP.
  run: async (call) =>
    call.has('repository')
      ? (await import('../commands/coding-agents/mcp.ts')).serveRepository(call)
      : (await import('./mcp-proxy.ts')).serve(call),
}
