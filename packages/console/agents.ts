/** The icon and label of each agent state. */
import type { AgentState } from '../agents/agent-view.ts'
import type { Shape } from './parts.ts'

/** In display order. */
export const agentStateMarks = [
  { state: 'stuck', shape: 'warn', says: 'Stuck' },
  { state: 'working', shape: 'run', says: 'Works' },
  { state: 'idle', shape: 'hold', says: 'Idle' },
  { state: 'unknown', shape: 'away', says: 'Unknown' },
  { state: 'away', shape: 'away', says: 'Away' },
] as const satisfies readonly { readonly state: AgentState; readonly shape: Shape; readonly says: string }[]
