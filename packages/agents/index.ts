/** The entry point `@skein/agents`: the types that the console needs to show managed agents. */
export type { AgentDetails } from './agent-lifecycle.ts'
export type { AgentView } from './operations.ts'
