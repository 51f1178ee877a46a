/** Operations on the records of paid agents: their state and its cause, their holds, and their revisions. */
import { SkeinError } from '../../src/base/errors.ts'
import { durationText, valueText } from '../../src/base/readable.ts'
import { holdsIn, planIn, type AgentRecord, type Holds } from './agent.ts'
import { manifestFieldsOf, parseRevisions, type Revision } from './changes.ts'
import { agentPhase } from './conditions.ts'
import { chatPrefix } from './payment.ts'
import { revertsAt, parseRollout } from './rollout.ts'
import { causeOf, formatDiagnosis, type AgentEvidence } from './why.ts'
import type { Fields } from '../../src/base/value.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { hasPermission, requirePermission, type Caller } from '../../src/service/access-rights.ts'
import { authorOf, writeAll, writesOf, type Authored } from './files.ts'
import { agentEvidence, holdKey, readControllerStatus, recordOf, desiredKey } from './agent-records.ts'
import { DriftReport } from '../world/report.ts'
import { describeResource } from '../world/thing.ts'
import type { details } from './operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'
import type { Service } from '../../src/service/service.ts'
import type { KeyedOperation } from '../../src/service/writes.ts'

interface AgentQuery {
  readonly space: string
  readonly name: string
}

function requireAgent(service: Service, caller: Caller, { space, name: id }: AgentQuery): AgentEvidence {
  requirePermission(caller, 'read', space, desiredKey('agent', id))
  const handle = service.known(space)
  const evidence = agentEvidence(handle, id, readControllerStatus(handle))
  if (evidence !== undefined) return evidence
  throw new SkeinError('not_found', `there is no agent ${id} on record in space ${space}`, { agent: id })
}

export type AgentDetails = ValueOf<typeof details>
export type AgentReason = Omit<AgentDetails, 'record' | 'holds' | 'owns' | 'rollout' | 'revertsAt'>

export async function explainAgent(service: Service, caller: Caller, query: AgentQuery): Promise<AgentReason> {
  const evidence = requireAgent(service, caller, query)
  const cause = causeOf(evidence)
  const part = { space: query.space, kind: cause?.part ?? '', id: query.name }
  const planned = part.kind === '' ? undefined : await plannedFor(service, caller, part)
  return {
    phase: agentPhase(evidence),
    says: formatDiagnosis(evidence, cause, planned) + chatAdvice(service.known(query.space), evidence.agent),
    ...(cause !== undefined && { cause }),
    conditions: evidence.conditions,
  }
}

/** Returns advice on how to give the agent's customer a chat link, if they have none. */
function chatAdvice(space: SpaceHandle, { agent, plan, billing }: AgentRecord): string {
  if (billing?.subscription === undefined) return ''
  const [{ link }, { hire }] = [
    recordOf(space, chatPrefix + agent),
    planIn(recordOf(space, desiredKey('plan', plan))) ?? {},
  ]
  const send = `\`skein agents link ${agent}\` sends one.`
  if (hire?.chat === undefined)
    return ` Its customer has no link to a chat: set \`hire.chat.address\` in the plan ${plan}, and ${send}`
  return link === '' ? ` The link to its chat was taken back: ${send}` : ''
}

/** Describes the next planned step for a child resource, and when it is due. */
async function plannedFor(
  service: Service,
  caller: Caller,
  query: { readonly space: string; readonly kind: string; readonly id: string },
): Promise<string | undefined> {
  if (!hasPermission(caller, 'read', query.space, `seen/${query.kind}/${query.id}`)) return undefined
  try {
    const { repairs, next } = await describeResource(service, caller, query)
    const leftText = (atMs: number): string => durationText(Math.max(0, atMs - service.node.now()))
    if (repairs.some(({ state }) => state === 'running')) return 'An attempt is under way'
    const [retryAtMs] = repairs.flatMap(({ waitsUntil }) => waitsUntil ?? [])
    if (retryAtMs !== undefined) return `The next attempt is in ${leftText(retryAtMs)}`
    return next[0] && `Skein looks again in ${leftText(next[0].atMs)} at the latest`
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'not_found') return undefined
    throw error
  }
}

export async function agentDetails(service: Service, caller: Caller, query: AgentQuery): Promise<AgentDetails> {
  const explanation = await explainAgent(service, caller, query)
  const { space: inSpace, name: id } = query
  const space = service.known(inSpace)
  const report = new DriftReport(space, caller, () => service.node.tasks.names(inSpace))
  const kinds = (await report.kinds()).filter((kind) => hasPermission(caller, 'read', inSpace, `seen/${kind}/${id}`))
  const record = recordOf(space, desiredKey('agent', id))
  const plan = recordOf(space, desiredKey('plan', valueText(record['plan'])))
  const [rollout, atMs] = [parseRollout(plan), revertsAt(id, plan, explanation.conditions)]
  return {
    ...explanation,
    record,
    ...(rollout && { rollout }),
    ...(atMs !== undefined && { revertsAt: atMs }),
    holds: holdsIn(recordOf(space, holdKey(id))),
    owns: kinds.flatMap((kind) =>
      Object.entries(report.known(kind, id)?.looks ?? {}).flatMap(([system, resources]) =>
        resources.map((resource) => ({ kind, system, thing: resource.id })),
      ),
    ),
  }
}

export function agentHistory(service: Service, caller: Caller, { space, name: id }: AgentQuery): readonly Revision[] {
  const key = `history/agent/${id}`
  requirePermission(caller, 'read', space, key)
  const handle = service.known(space)
  if (handle.has(key, 'log')) return parseRevisions(handle.read(key, 'log')?.value)
  throw new SkeinError('not_found', `there is no agent ${id} on record in space ${space}`, { agent: id })
}

type HoldQuery = AgentQuery & Authored & { readonly hold: keyof Holds }

export async function holdAgent(service: Service, caller: Caller, query: HoldQuery): Promise<Holds> {
  const { name: id, hold } = query
  requireAgent(service, caller, query)
  const fields = { [hold]: authorOf(service, caller, query) }
  return writeHold(service, caller, query, { key: holdKey(id), type: 'record', op: 'set', fields })
}

/** Releases a hold. Starting an agent also cancels its deletion, as long as its record still exists. */
export async function releaseAgent(service: Service, caller: Caller, query: HoldQuery): Promise<Holds> {
  const { name: id, hold } = query
  const { agent } = requireAgent(service, caller, query)
  if (hold === 'stop' && agent.deleting !== undefined) {
    const reason = query.reason ?? 'not deleted after all'
    await editAgent(service, caller, { ...query, reason }, ({ deleting: _deleting, ...rest }) => rest)
  }
  return writeHold(service, caller, query, { key: holdKey(id), type: 'record', op: 'unset', paths: [hold] })
}

async function writeHold(service: Service, caller: Caller, query: HoldQuery, write: KeyedOperation): Promise<Holds> {
  requirePermission(caller, 'write', query.space, write.key)
  await writeAll(service, caller, query, [write])
  return holdsIn(recordOf(service.known(query.space), write.key))
}

export async function deleteAgent(
  service: Service,
  caller: Caller,
  query: AgentQuery & Authored,
): Promise<AgentDetails> {
  const { agent } = requireAgent(service, caller, query)
  const { by, at } = authorOf(service, caller, query)
  if (agent.deleting === undefined) {
    const reason = query.reason ?? 'deleted'
    await editAgent(service, caller, { ...query, reason }, (record) => ({ ...record, deleting: { by, at } }))
  }
  return agentDetails(service, caller, query)
}

/** Restores an old revision as a new one. The host, billing and holds are not affected. */
export async function rollbackAgent(
  service: Service,
  caller: Caller,
  query: AgentQuery & Authored & { readonly to?: number },
): Promise<readonly Revision[]> {
  requireAgent(service, caller, query)
  const { name: id, to } = query
  const revisions = agentHistory(service, caller, query)
  const old = to === undefined ? revisions.at(-2) : revisions.findLast(({ number }) => number === to)
  if (old === undefined) {
    const numbers = revisions.map(({ number }) => number).join(', ')
    throw new SkeinError('not_found', `${id} has no revision ${to ?? 'before this one'}. There are ${numbers}`)
  }
  const reason = query.reason ?? `back to revision ${old.number}`
  await editAgent(service, caller, { ...query, reason }, (record) => {
    const notes = Object.entries(record).filter(([name]) => name === 'billing' || !(name in manifestFieldsOf(record)))
    return { ...old.fields, ...Object.fromEntries(notes) }
  })
  return agentHistory(service, caller, query)
}

async function editAgent(
  service: Service,
  caller: Caller,
  query: AgentQuery & Authored,
  edit: (record: Fields) => Fields,
): Promise<void> {
  const key = desiredKey('agent', query.name)
  requirePermission(caller, 'write', query.space, key)
  const handle = service.known(query.space)
  const before = recordOf(handle, key)
  const edited = { kind: 'agent', id: query.name, does: 'change', before, after: edit(before) } as const
  await writeAll(service, caller, query, writesOf(handle, edited, authorOf(service, caller, query)))
}
