/** The entry point `@skein/core/mcp`: the MCP server over standard input and output. */
export { features } from '../open/features.ts'
export { serveJsonLines } from '../service/mcp/stdio.ts'
export { loadMcpOffer, type McpOffer } from '../service/mcp/tool-sets.ts'
