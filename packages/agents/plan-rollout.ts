/**
 * Staged rollout of a changed plan: first to one agent, then to a tenth of them, then to the rest. If an agent that was
 * ready becomes degraded, all agents roll back to the previous plan. The controller calls `advanceRollout` periodically
 * and writes the result to the plan's record:
 *
 *     want/plan/<id>  { …the manifest, earlier: [previous plan], rollout: [{ stage, first, at, stopped? }] }
 */
import { digestOf } from '@skein/core/codecs'
import { asFields, type Fields } from '@skein/core/base'
import { integer, object, oneOf, parseLenient, string, type ValueOf } from '@skein/core/schema'
import { parsePlan, type AgentPlan } from './manifest.ts'
import { wrapInCell, manifestFieldsOf, unwrapCell } from './three-way-merge.ts'
import { rolledBackText, type Conditions } from './conditions.ts'

/**
 * `first` is the canary agent, `at` the wall-clock start of the stage, and `stopped` the reason why the plan was rolled
 * back. A new version of the plan starts a new rollout.
 */
export const rollout = object({ stage: oneOf(['one', 'tenth']), first: string, at: integer, 'stopped?': string })
type Rollout = ValueOf<typeof rollout>

/**
 * How long each stage of a rollout lasts, and how long an agent may be degraded before the plan is rolled back. It must
 * exceed the time to replace a container, because the agent is degraded meanwhile.
 */
const soakTimeMs = 300_000

export function parseRollout(record: unknown): Rollout | undefined {
  return parseLenient(rollout, unwrapCell(asFields(record)['rollout']))
}

/** Returns the plan in effect for an agent: the previous plan until the rollout reaches it. */
export function planFor(agent: string, record: unknown): AgentPlan | undefined {
  const current = parseRollout(record)
  return parsePlan(current === undefined || reaches(current, agent) ? record : unwrapCell(asFields(record)['earlier']))
}

function reaches({ stage, first, stopped }: Rollout, agent: string): boolean {
  if (stopped !== undefined) return false
  return agent === first || (stage === 'tenth' && Number.parseInt(digestOf(agent).slice(0, 4), 16) % 10 === 0)
}

/**
 * Returns the fields to set in the plan's record to advance or stop its rollout, or undefined if no step is due.
 * `startedMs` is when the controller started. Earlier time does not count toward a stage, because nobody may have been
 * watching.
 */
export function advanceRollout(
  record: unknown,
  agents: readonly { readonly agent: string; readonly conditions: Conditions }[],
  nowMs: number,
  startedMs: number = 0,
): Fields | undefined {
  const current = parseRollout(record)
  if (current === undefined || current.stopped !== undefined) return undefined
  for (const { agent, conditions } of agents) {
    const atMs = revertsAt(agent, record, conditions)
    if (atMs === undefined) continue
    if (nowMs < atMs) return undefined
    return {
      rollout: wrapInCell({
        ...current,
        stopped: `${agent} became degraded on the new plan: ${conditions.Ready?.says}`,
      }),
    }
  }
  // A canary whose state is unknown says nothing about the new plan.
  if (agents.some(({ agent, conditions }) => agent === current.first && conditions.Ready?.is === 'unknown'))
    return undefined
  if (nowMs - Math.max(current.at, startedMs) < soakTimeMs) return undefined
  return current.stage === 'one'
    ? { rollout: wrapInCell({ ...current, stage: 'tenth', at: nowMs }) }
    : { rollout: null, earlier: null }
}

/** Returns the time at which this agent reverts to the previous plan unless it recovers. */
export function revertsAt(agent: string, record: unknown, conditions: Conditions): number | undefined {
  const current = parseRollout(record)
  const { Ready } = conditions
  // The reason `asks`, which means that an escalation is open, also counts as unhealthy. An agent in a crash loop gets
  // that reason, because it is escalated after its third exit.
  const isUnhealthy = (Ready?.reason === 'degraded' && !isOnlyOutOfTokens(conditions)) || Ready?.reason === 'asks'
  return current !== undefined && isUnhealthy && Ready.since >= current.at && reaches(current, agent)
    ? Ready.since + soakTimeMs
    : undefined
}

/** An agent that has spent its allowance shows no fault of the plan, which may have lowered it on purpose. */
function isOnlyOutOfTokens({ Running, ModelReady, Reachable, Ready }: Conditions): boolean {
  const hasOtherFault = Running?.is === 'no' || Reachable?.is === 'no' || Ready?.says === rolledBackText
  return ModelReady?.reason === 'no_tokens' && !hasOtherFault
}

/**
 * Returns the record fields that start the rollout of a changed plan. If no agent is ready there is nothing to break,
 * and all agents get the plan at once.
 */
export function beginRollout(before: Fields, first: string | undefined, nowMs: number): Fields {
  if (first === undefined) return { earlier: null, rollout: null }
  // Choose the plan to roll back to. Normally this is the plan being replaced. If that plan's own rollout is unfinished
  // or was stopped, keep the plan before it, which most agents still run.
  const earlier = parseRollout(before) === undefined ? manifestFieldsOf(before) : unwrapCell(before['earlier'])
  return { earlier: wrapInCell(earlier), rollout: wrapInCell({ stage: 'one', first, at: nowMs }) }
}
