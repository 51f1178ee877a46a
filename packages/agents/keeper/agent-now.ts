/** Assembles the current recorded state of one agent, and computes the writes that update its child resources. */
import * as agents from '../agent.ts'
import type { AgentRecord, Holds, AgentPlan } from '../agent.ts'
import * as states from '../conditions.ts'
import type { Conditions, SeenPart } from '../conditions.ts'
import type { AgentPart } from '../parts.ts'
import { planFor, parseRollout } from '../rollout.ts'
import { isEqual } from '../../../src/tasks/drift/difference.ts'
import type { Fields } from '../../../src/base/value.ts'
import * as drift from '../../../src/tasks/drift/known.ts'
import { seenPrefix, wantFields, wantIn, wantPrefix } from '../../../src/tasks/drift/known.ts'
import { memoizeByIdentity, type SpaceEntries } from './entries.ts'

export const agentPrefix: string = `${wantPrefix}agent/`
export const planPrefix: string = `${wantPrefix}plan/`
export const conditionsPrefix: string = `${seenPrefix}agent/`
export const holdPrefix = 'hold/agent/'

// The parsers are memoized, because every decision reads all of these records.
const agentIn = memoizeByIdentity(agents.agentIn)
const holdsIn = memoizeByIdentity(agents.holdsIn)
const conditionsIn = memoizeByIdentity(states.conditionsIn)
const knownIn = memoizeByIdentity(drift.knownIn)
const sweepIn = memoizeByIdentity(drift.sweepIn)
const planIn = memoizeByIdentity((record) => {
  const plan = agents.planIn(record)
  return (id: string) => (parseRollout(record) === undefined ? plan : planFor(id, record))
})

export interface AgentSnapshot {
  readonly agent: AgentRecord
  readonly plan: AgentPlan | undefined
  readonly holds: Holds
  /** The recorded conditions. */
  readonly before: Conditions
  readonly parts: readonly AgentPart[]
  /** The kinds of its child resources. */
  readonly begun: readonly string[]
  readonly seen: Readonly<Record<string, SeenPart>>
  /** The kinds for which external resources may still exist. */
  readonly left: readonly string[]
}

/** Reads an agent's state. `host` supplies the agent's host if that is not recorded yet. */
export function readAgentSnapshot({ read, kinds }: SpaceEntries, id: string, host?: string): AgentSnapshot | undefined {
  const record = agentIn(read(agentPrefix + id))
  // Reject a record whose contents name a different agent than its key.
  if (record?.agent !== id) return undefined
  const agent = host === undefined ? record : { ...record, host }
  const plan = planIn(read(planPrefix + agent.plan))(id)
  const parts: AgentPart[] = []
  const seen: Record<string, SeenPart> = {}
  const left: string[] = []
  for (const kind of kinds) {
    // Agents share the keys of a pool.
    const isShared = kind === 'key'
    const childId = isShared ? (agent.models?.pool ?? plan?.models?.pool ?? '') : id
    const desired = read(`${wantPrefix}${kind}/${childId}`)
    if (desired !== undefined) parts.push({ kind, id: childId, fields: wantIn(desired) })
    const recorded = read(`${seenPrefix}${kind}/${childId}`)
    const sweep = sweepIn(read(seenPrefix + kind))
    const [failed] = Object.entries(sweep?.failed ?? {}).filter(
      ([where]) => !where.includes('/') || where.endsWith(`/${childId}`),
    )
    if (recorded !== undefined || sweep !== undefined) {
      seen[kind] = { known: knownIn(recorded), ...(failed !== undefined && { failed: `${failed[0]}: ${failed[1]}` }) }
    }
    // A reconciler deletes the record of an undesired resource once a complete observation has found nothing.
    if (recorded !== undefined && !isShared) left.push(kind)
  }
  const holds = holdsIn(read(holdPrefix + id))
  const before = conditionsIn(read(conditionsPrefix + id))
  return { agent, plan, holds, before, parts, begun: parts.map(({ kind }) => kind), seen, left }
}

export type ControllerWrite = readonly [
  key: string,
  operation: 'set' | 'replace' | 'delete' | 'refill',
  fields?: Fields,
]

/** Returns the writes that replace the desired child resources `before` with `parts`. */
export function childResourceWrites(
  parts: readonly AgentPart[],
  before: readonly AgentPart[],
): readonly ControllerWrite[] {
  const keyOf = ({ kind, id }: AgentPart): string => `${wantPrefix}${kind}/${id}`
  const desiredKeys = new Set(parts.map(keyOf))
  const gone = before.filter((part) => part.kind !== 'key' && !desiredKeys.has(keyOf(part)))
  const changed = parts.flatMap((part): ControllerWrite[] => {
    const existing = before.find((candidate) => keyOf(candidate) === keyOf(part))
    // A pool's record follows its provider. Only add the fields that earlier versions did not write.
    if (part.kind === 'key' && existing !== undefined) {
      const added = Object.entries(part.fields).filter(([name]) => !(name in existing.fields))
      return added.length === 0 ? [] : [[keyOf(part), 'set', Object.fromEntries(added)]]
    }
    // Set removed fields to null, because an absent field would not count as a difference.
    const none = Object.keys(existing?.fields ?? {}).map((name) => [name, null] as const)
    const fields = { ...Object.fromEntries(none), ...part.fields }
    return existing !== undefined && isEqual(fields, existing.fields)
      ? []
      : [[keyOf(part), 'replace', wantFields(fields)]]
  })
  return [...gone.map((part): ControllerWrite => [keyOf(part), 'delete']), ...changed]
}
