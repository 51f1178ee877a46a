/** An agent's token allowance: the budget `tokens/<id>`, from which the agent spends. */
import type { FullAgent } from '../agent.ts'
import { isEqual } from '../../../src/tasks/drift/difference.ts'
import { fieldsIn } from '../../../src/tasks/drift/known.ts'
import type { ControllerWrite } from './agent-now.ts'
import type { SpaceEntries } from './entries.ts'

export const tokensPrefix = 'tokens/'
const schedules = { day: '0 0 * * *', month: '0 0 1 * *' }

/**
 * Returns the agent's remaining tokens. Undefined if it has no limit, or until the budget for the current day or month
 * exists.
 */
export function tokensLeft({ read }: SpaceEntries, { agent, models }: FullAgent, nowMs: number): number | undefined {
  const every = models?.tokens?.every
  if (every === undefined) return undefined
  const today = new Date(nowMs).toISOString().slice(0, 10)
  const begin = every === 'day' ? today : `${today.slice(0, 8)}01`
  const { available } = fieldsIn(read(`${tokensPrefix}${agent}@${begin}T00:00Z`))
  return typeof available === 'number' ? available : undefined
}

/** Returns the writes that set the budget's refill schedule to what the agent and its plan specify. */
export function tokenWrites({ read }: SpaceEntries, { agent, models }: FullAgent): readonly ControllerWrite[] {
  const { amount = 0, every = 'month' } = models?.tokens ?? {}
  const key = tokensPrefix + agent
  const { refill } = fieldsIn(read(key))
  const desired = { amount, every: schedules[every], timeZone: 'UTC' }
  return (refill === undefined && amount === 0) || isEqual(refill, desired) ? [] : [[key, 'refill', desired]]
}
