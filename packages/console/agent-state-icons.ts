/** The icon and label of each agent state. */
import type { AgentState } from '@skein/health/activity'
import type { Shape } from './components.ts'

/** The agent states in display order, each with its icon and label. */
export const agentStateMarks = [
  { state: 'stuck', shape: 'warn', label: 'Stuck' },
  { state: 'working', shape: 'run', label: 'Working' },
  { state: 'idle', shape: 'hold', label: 'Idle' },
  { state: 'unknown', shape: 'away', label: 'Unknown' },
  { state: 'offline', shape: 'away', label: 'Offline' },
] as const satisfies readonly { readonly state: AgentState; readonly shape: Shape; readonly label: string }[]
