/** Reads the records of paid agents and plans from a space. */
import { recordedStatePrefix } from '@skein/core/tasks'
import { parseAgent, parseHolds, type AgentRecord } from './manifest.ts'
import { runtimeKind } from './child-resources.ts'
import { currentConditions, parseConditions } from './conditions.ts'
import { observeOnlyUntil, repairsKey } from './observe-only.ts'
import type { AgentEvidence, ControllerStatus } from './diagnosis.ts'
import { asFields, type Fields } from '@skein/core/base'
import { reservedPrefix } from '@skein/core/primitives'
import type { SpaceHandle } from '@skein/core'
import type { Caller } from '@skein/core/plugin'
import { decodeRecordedState } from '@skein/worker/drift'
import { controllerHosts } from '@skein/worker/reports'

export type ManifestKind = 'agent' | 'plan'

export function desiredKey(kind: ManifestKind, id: string): string {
  return `want/${kind}/${id}`
}

/** Returns the key of the log of an agent's or a plan's revisions. */
export function revisionsKey(kind: string, id: string): string {
  return `${reservedPrefix}history/${kind}/${id}`
}

export async function listAgentRecords(handle: SpaceHandle, caller: Caller): Promise<readonly AgentRecord[]> {
  const agents: AgentRecord[] = []
  const read = ({ key }: { readonly key: string }): AgentRecord | undefined => parseAgent(recordOf(handle, key))
  for await (const agent of handle.scan(desiredKey('agent', ''), '', read, caller.id)) {
    if (agent !== undefined) agents.push(agent)
  }
  return agents
}

export function recordOf(handle: SpaceHandle | undefined, key: string): Fields {
  return handle?.has(key, 'record') === true ? asFields(handle.read(key, 'record')?.value) : {}
}

/** The controllers of a space, as this node sees them. */
export interface Controllers extends ControllerStatus {
  /** The hosts whose controllers are present. Undefined if all of them are assumed to be. */
  readonly hosts: ReadonlySet<string> | undefined
}

/**
 * Collects what is known about an agent, or returns undefined if it has no record. Everything that shows conditions
 * reads them here, so that those of an absent controller are `unknown` everywhere.
 */
export function agentEvidence(
  space: SpaceHandle,
  id: string,
  { hosts, ...status }: Controllers,
): AgentEvidence | undefined {
  const agent = parseAgent(recordOf(space, desiredKey('agent', id)))
  if (agent === undefined) return undefined
  const recorded = parseConditions(recordOf(space, `${recordedStatePrefix}agent/${id}`))
  const conditions = hosts === undefined ? recorded : currentConditions(recorded, agent.host, hosts)
  const { observed } = decodeRecordedState(
    recordOf(space, `${recordedStatePrefix}${runtimeKind(agent.host ?? '')}/${id}`),
  )
  const hasInstance = Object.values(observed).flat().length > 0
  return { agent, holds: parseHolds(recordOf(space, holdKey(id))), conditions, hasInstance, ...status }
}

/** Returns the status of the space's agent controllers. */
export function readControllerStatus(space: SpaceHandle): Controllers {
  const hosts = controllerHosts(space)
  return {
    space: space.name,
    hasController: hosts.size > 0,
    hosts,
    nowMs: space.nowMs(),
    observeOnlyUntilMs: observeOnlyUntil(recordOf(space, repairsKey)),
  }
}

export function holdKey(id: string): string {
  return `hold/agent/${id}`
}
