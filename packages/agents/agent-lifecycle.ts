/**
 * Operations on paid agents: explaining their state, placing and releasing holds (an operator's `stop` or `pause`),
 * deleting them, and rolling back their revisions.
 */
import { recordedStatePrefix } from '@skein/core/tasks'
import { durationText, SkeinError, valueText, type Fields } from '@skein/core/base'
import { parseHolds, type Holds } from './manifest.ts'
import { followsSubscription, manifestFieldsOf, parseRevisions, type Revision } from './three-way-merge.ts'
import { agentPhase } from './conditions.ts'
import { revertsAt, parseRollout } from './plan-rollout.ts'
import { causeOf, formatDiagnosis, type AgentEvidence } from './diagnosis.ts'
import { hasPermission, requirePermission, type Caller, type KeyedOperation, type Service } from '@skein/core/plugin'
import { authorOf, writeAll, writesOf, type Authored } from './apply.ts'
import { agentEvidence, holdKey, readControllerStatus, recordOf, desiredKey, revisionsKey } from './agent-records.ts'
import { describeResource, DriftReport } from '@skein/worker/reports'
import type { details } from './operations.ts'
import type { ValueOf } from '@skein/core/schema'

interface AgentQuery {
  readonly space: string
  readonly name: string
}

function requireAgent(service: Service, caller: Caller, { space, name: id }: AgentQuery): AgentEvidence {
  requirePermission(caller, 'read', space, desiredKey('agent', id))
  const handle = service.requireSpace(space)
  const evidence = agentEvidence(handle, id, readControllerStatus(handle))
  if (evidence !== undefined) return evidence
  throw new SkeinError('not_found', `agent ${id} not found in space ${space}`, { agent: id })
}

export type AgentDetails = ValueOf<typeof details>
export type AgentExplanation = Omit<AgentDetails, 'record' | 'holds' | 'resources' | 'rollout' | 'revertsAt'>

export async function explainAgent(service: Service, caller: Caller, query: AgentQuery): Promise<AgentExplanation> {
  const evidence = requireAgent(service, caller, query)
  const cause = causeOf(evidence)
  const child = { space: query.space, kind: cause?.kind ?? '', id: query.name }
  const planned = child.kind === '' ? undefined : await plannedFor(service, caller, child)
  return {
    phase: agentPhase(evidence),
    summary: formatDiagnosis(evidence, cause, planned),
    ...(cause !== undefined && { cause }),
    conditions: evidence.conditions,
  }
}

/** Describes the next planned step for a child resource, and when it is due. */
async function plannedFor(
  service: Service,
  caller: Caller,
  query: { readonly space: string; readonly kind: string; readonly id: string },
): Promise<string | undefined> {
  if (!hasPermission(caller, 'read', query.space, `${recordedStatePrefix}${query.kind}/${query.id}`)) return undefined
  try {
    const { repairs, next } = await describeResource(service, caller, query)
    const leftText = (atMs: number): string => durationText(Math.max(0, atMs - service.node.now()))
    if (repairs.some(({ state }) => state === 'running')) return 'A repair is in progress'
    const [retryAtMs] = repairs.flatMap(({ waitsUntil }) => waitsUntil ?? [])
    if (retryAtMs !== undefined) return `The next attempt is in ${leftText(retryAtMs)}`
    return next[0] && `The next check is within ${leftText(next[0].atMs)}`
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'not_found') return undefined
    throw error
  }
}

export async function agentDetails(service: Service, caller: Caller, query: AgentQuery): Promise<AgentDetails> {
  const explanation = await explainAgent(service, caller, query)
  const { space: inSpace, name: id } = query
  const space = service.requireSpace(inSpace)
  const report = new DriftReport(space, caller, service.node)
  const kinds = (await report.kinds()).filter((kind) =>
    hasPermission(caller, 'read', inSpace, `${recordedStatePrefix}${kind}/${id}`),
  )
  const record = recordOf(space, desiredKey('agent', id))
  const plan = recordOf(space, desiredKey('plan', valueText(record['plan'])))
  const [rollout, atMs] = [parseRollout(plan), revertsAt(id, plan, explanation.conditions)]
  return {
    ...explanation,
    record,
    ...(rollout && { rollout }),
    ...(atMs !== undefined && { revertsAt: atMs }),
    holds: parseHolds(recordOf(space, holdKey(id))),
    resources: kinds.flatMap((kind) =>
      Object.entries(report.recorded(kind, id)?.observed ?? {}).flatMap(([adapter, resources]) =>
        resources.map((resource) => ({ kind, adapter, id: resource.id })),
      ),
    ),
  }
}

export function agentHistory(service: Service, caller: Caller, { space, name: id }: AgentQuery): readonly Revision[] {
  const key = revisionsKey('agent', id)
  requirePermission(caller, 'read', space, key)
  const handle = service.requireSpace(space)
  if (handle.has(key, 'log')) return parseRevisions(handle.read(key, 'log')?.value)
  throw new SkeinError('not_found', `agent ${id} not found in space ${space}`, { agent: id })
}

type HoldQuery = AgentQuery & Authored & { readonly hold: keyof Holds }

export async function holdAgent(service: Service, caller: Caller, query: HoldQuery): Promise<Holds> {
  const { name: id, hold } = query
  requireAgent(service, caller, query)
  const fields = { [hold]: authorOf(service, caller, query) }
  return writeHold(service, caller, query, { key: holdKey(id), type: 'record', op: 'set', fields })
}

/**
 * Releases an operator's hold (`stop` or `pause`) on an agent. Releasing `stop` also cancels a pending deletion, as
 * long as the agent's record still exists.
 */
export async function releaseAgent(service: Service, caller: Caller, query: HoldQuery): Promise<Holds> {
  const { name: id, hold } = query
  const { agent } = requireAgent(service, caller, query)
  if (hold === 'stop' && agent.deleting !== undefined) {
    const reason = query.reason ?? 'deletion cancelled'
    await editAgent(service, caller, { ...query, reason }, ({ deleting: _deleting, ...rest }) => rest)
  }
  return writeHold(service, caller, query, { key: holdKey(id), type: 'record', op: 'unset', paths: [hold] })
}

async function writeHold(service: Service, caller: Caller, query: HoldQuery, write: KeyedOperation): Promise<Holds> {
  requirePermission(caller, 'write', query.space, write.key)
  await writeAll(service, caller, query, [write])
  return parseHolds(recordOf(service.requireSpace(query.space), write.key))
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

/**
 * Restores an old revision of the agent's manifest as a new revision. The agent's host, its billing, what follows its
 * subscription, and any `stop` or `pause` by an operator are not affected.
 */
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
    const revision = to === undefined ? 'previous revision' : `revision ${to}`
    throw new SkeinError('not_found', `agent ${id} has no ${revision}; its revisions are ${numbers}`)
  }
  const reason = query.reason ?? `rollback to revision ${old.number}`
  await editAgent(service, caller, { ...query, reason }, (record) => {
    const retained = Object.entries(record).filter(
      ([name]) => name === 'billing' || followsSubscription(record, name) || !(name in manifestFieldsOf(record)),
    )
    return { ...old.fields, ...Object.fromEntries(retained) }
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
  const handle = service.requireSpace(query.space)
  const before = recordOf(handle, key)
  const edited = { kind: 'agent', id: query.name, action: 'change', before, after: edit(before) } as const
  await writeAll(service, caller, query, writesOf(handle, edited, authorOf(service, caller, query)))
}
