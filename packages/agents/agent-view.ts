/** The public view of agents. */
import type { agent } from './operations.ts'
import type { ValueOf } from '@skein/core/schema'

/** The states of an agent, in the order in which listings sort them. */
export const agentStates = ['stuck', 'working', 'idle', 'unknown', 'offline'] as const
export type AgentState = (typeof agentStates)[number]

export type AgentView = ValueOf<typeof agent>

export interface AgentPage {
  readonly agents: readonly AgentView[]
  /** Counts over all agents, regardless of the state filter. */
  readonly counts: Readonly<Record<AgentState, number>>
  readonly cursor: string | undefined
}
