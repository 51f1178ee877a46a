/** Reads the records of paid agents and plans from a space. */
import { parseAgent, parseHolds, type AgentRecord } from './manifest.ts'
import { parseConditions } from './conditions.ts'
import { observeOnlyUntil, repairsKey } from './observe-only.ts'
import type { AgentEvidence, ControllerStatus } from './diagnosis.ts'
import { asFields, type Fields } from '@skein/core/common'
import type { SpaceHandle } from '@skein/core'
import type { Caller } from '@skein/core/plugin'

export type ManifestKind = 'agent' | 'plan'

export function desiredKey(kind: ManifestKind, id: string): string {
  return `want/${kind}/${id}`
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

/** Collects what is recorded about an agent, or returns undefined if it has no record. */
export function agentEvidence(space: SpaceHandle, id: string, controller: ControllerStatus): AgentEvidence | undefined {
  const agent = parseAgent(recordOf(space, desiredKey('agent', id)))
  return (
    agent && {
      agent,
      holds: parseHolds(recordOf(space, holdKey(id))),
      conditions: parseConditions(recordOf(space, `seen/agent/${id}`)),
      ...controller,
    }
  )
}

/**
 * Returns the status of the space's agent controllers, which announce themselves through presence. Presence published
 * by a managed agent is ignored, since that agent could be posing as a controller.
 */
export function readControllerStatus(space: SpaceHandle): ControllerStatus {
  const hasController = space.presence
    .list()
    .some(({ agent, value }) => 'host' in asFields(asFields(value)['keeper']) && !space.has(desiredKey('agent', agent)))
  return {
    space: space.name,
    hasController,
    nowMs: space.nowMs(),
    observeOnlyUntilMs: observeOnlyUntil(recordOf(space, repairsKey)),
  }
}

export function holdKey(id: string): string {
  return `hold/agent/${id}`
}
