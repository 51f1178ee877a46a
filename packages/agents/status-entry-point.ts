/**
 * The entry point `@skein/agents/status`: the state of agents and customers, which a node computes from its records.
 */
export { desiredKey, readControllerStatus, recordOf } from './agent-records.ts'
export { isServing, type AgentPhase } from './conditions.ts'
export { listCustomers } from './list-customers.ts'
export { capitalize } from './diagnosis.ts'
export type { AgentDetails } from './agent-lifecycle.ts'
export { listManagedAgents, type ManagedAgent } from './list-agents.ts'
export { parseRollout, revertsAt } from './plan-rollout.ts'
