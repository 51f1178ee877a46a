/** Reads the records of paid agents and plans from a space. */
import { agentIn, holdsIn, type AgentRecord } from './agent.ts'
import { conditionsIn } from './conditions.ts'
import { observeOnlyUntil, repairsKey } from './first-day.ts'
import type { AgentEvidence, ControllerStatus } from './why.ts'
import type { Fields } from '../../src/base/value.ts'
import { fieldsIn } from '../../src/tasks/drift/known.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import type { Caller } from '../../src/service/access-rights.ts'

export type ManifestKind = 'agent' | 'plan'

export function desiredKey(kind: ManifestKind, id: string): string {
  return `want/${kind}/${id}`
}

export async function listAgentRecords(handle: SpaceHandle, caller: Caller): Promise<readonly AgentRecord[]> {
  const agents: AgentRecord[] = []
  const read = ({ key }: { readonly key: string }): AgentRecord | undefined => agentIn(recordOf(handle, key))
  for await (const agent of handle.scan(desiredKey('agent', ''), '', read, caller.id)) {
    if (agent !== undefined) agents.push(agent)
  }
  return agents
}

export function recordOf(handle: SpaceHandle | undefined, key: string): Fields {
  return handle?.has(key, 'record') === true ? fieldsIn(handle.read(key, 'record')?.value) : {}
}

/** Collects what is recorded about an agent, or returns undefined if it has no record. */
export function agentEvidence(space: SpaceHandle, id: string, controller: ControllerStatus): AgentEvidence | undefined {
  const agent = agentIn(recordOf(space, desiredKey('agent', id)))
  return (
    agent && {
      agent,
      holds: holdsIn(recordOf(space, holdKey(id))),
      conditions: conditionsIn(recordOf(space, `seen/agent/${id}`)),
      ...controller,
    }
  )
}

/**
 * Returns the controller status of the space. Presence published by a managed agent is ignored, since it could be
 * posing as a controller.
 */
export function readControllerStatus(space: SpaceHandle): ControllerStatus {
  const isKept = space.presence
    .list()
    .some(({ agent, value }) => 'host' in fieldsIn(fieldsIn(value)['keeper']) && !space.has(desiredKey('agent', agent)))
  return { space: space.name, isKept, nowMs: space.nowMs(), looksUntil: observeOnlyUntil(recordOf(space, repairsKey)) }
}

export function holdKey(id: string): string {
  return `hold/agent/${id}`
}
