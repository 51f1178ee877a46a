/** The service operations on agents: listing their activity, and managing those that have manifests. */
import { agentSchema, holdNames, holds } from './agent.ts'
import { fieldChange, revision } from './changes.ts'
import { conditionsSchema, phases } from './conditions.ts'
import { rollout } from './rollout.ts'
import { causeSchema } from './why.ts'
import { jsonOf } from '../../src/base/json.ts'
import { applyManifests } from './files.ts'
import {
  agentDetails,
  agentHistory,
  deleteAgent,
  holdAgent,
  releaseAgent,
  rollbackAgent,
  explainAgent,
} from './agent-states.ts'
import { agentStates } from './agent-view.ts'
import { listAgents } from './list.ts'
import { listCustomers } from './customers.ts'
import { taskPrefix } from '../../src/tasks/task.ts'
import { operation } from '../../src/service/operation.ts'
import { authorship, versionConditions as versions, paging } from '../../src/service/parameters.ts'
import { anything, listOf, object, oneOf, string, boolean, integer, type Schema } from '../../src/base/schema.ts'

export const agent = object({
  agent: string,
  space: { ...string, description: 'An agent that is known in several spaces has a row for each.' },
  state: oneOf(
    agentStates,
    '`working`: on a task. `idle`: present, without a task. `unknown`: it was there at the last look, and tells nothing itself.',
  ),
  'phase?': oneOf(phases, 'Of an agent that is described by a file: [how it is](../guide/agents-as-files.md).'),
  'tenant?': string,
  'plan?': string,
  'cause?': { ...string, description: 'Why it is not ready, stuck or away.' },
  'since?': { ...integer, description: 'Since when, as far as known.' },
  'task?': object(
    { id: string, title: string, since: integer },
    'The task that it has worked on for the longest time.',
  ),
  'doing?': { ...string, description: 'What it says of itself: the `doing` of its presence, or its branch and files.' },
  'tasks?': { ...integer, description: 'The number of its tasks, if it works on several.' },
  'node?': { ...string, description: 'Where it is present.' },
  'seenAt?': { ...integer, description: 'Its last sign of life.' },
})

const fields = { type: 'object', additionalProperties: true }
const inSpace = { space: string, name: { ...string, description: 'The id of the agent.' } }
const ofAgent = { right: 'checked-inside', names: { name: 'id' } } as const
const missing = ['not_found', 'invalid_key'] as const

const state = {
  phase: oneOf(phases),
  says: { ...string, description: 'Why it is so, what happens next, and what somebody has to do.' },
  'cause?': causeSchema,
  conditions: conditionsSchema,
}
export const details = object({
  ...state,
  record: fields,
  holds,
  'rollout?': { ...rollout, description: 'Of its plan, while the new one has not reached all agents.' },
  'revertsAt?': { ...integer, description: 'When it gets the plan before back, unless it works until then.' },
  owns: {
    ...listOf(object({ kind: string, system: string, thing: string })),
    description: 'The things outside that belong to it, as they were seen last.',
  },
})
const revisions = object({ revisions: listOf(revision) })

const applying = {
  'take?': { ...listOf(string), description: 'Fields that the file may take back from others, such as `runtime`.' },
  'plan?': { ...string, description: 'Only if it changes exactly what the answer with this `plan` listed.' },
  'now?': { ...boolean, description: 'A new agent starts at once, also on the first day of a keeper.' },
  'dryRun?': { ...boolean, description: 'Nothing is written.' },
  ...authorship,
}
export const applied = object({
  changes: listOf(
    object({
      kind: oneOf(['agent', 'plan']),
      id: string,
      does: oneOf(['add', 'change', 'delete', 'nothing']),
      fields: listOf(fieldChange),
      'effect?': { ...string, description: 'The consequence for things outside.' },
      left: {
        ...listOf(string),
        description: 'Fields of the file that are not applied, because somebody has changed them.',
      },
    }),
  ),
  plan: { ...string, description: 'Names these changes: see the argument `plan`.' },
})
const applyCodes = [
  'not_found',
  'version_mismatch',
  'too_large',
  'reserved_name',
  'invalid_value',
  'store_full',
  'store_failed',
] as const

/** The agent's name comes from the path. */
const ownFile: Schema = { ...agentSchema, required: ['tenant', 'plan'] }

export const applyArguments = object({
  space: string,
  files: { ...listOf(anything), maxItems: 10_000, description: 'As JSON.' },
  'from?': { ...string, description: 'Names the place of the files, for `prune`.' },
  'prune?': { ...boolean, description: 'Begins to delete agents from there that no file names any more.' },
  ...applying,
})

export const customer = object({
  customer: {
    ...string,
    description: 'The id at the payment provider, or the tenant of an agent for which nobody pays.',
  },
  'subscription?': string,
  cents: { ...integer, description: 'What the customer pays for each period.' },
  currency: string,
  'status?': { ...string, description: 'Of the subscription.' },
  'agent?': string,
  'phase?': oneOf(phases),
  'runs?': { ...boolean, description: 'Its program runs, as far as its host has seen.' },
  'hired?': { ...boolean, description: 'Skein has hired the agent for this subscription, and greets the customer.' },
  'wrote?': { ...integer, description: 'When the customer last wrote in the chat.' },
  says: { ...string, description: 'The verdict in words.' },
})

export const agentOperations = [
  operation({
    name: 'agents',
    http: 'GET /v1/agents',
    says: 'Lists the agents of all spaces with what they are doing, stuck ones first. Sources are presence, tasks, reconcilers of kinds that begin with `agent`, and applied files.',
    right: 'checked-inside',
    parameters: object({
      'space?': { ...string, description: 'Only in this space. By default, in all spaces that the caller may read.' },
      'state?': oneOf(agentStates),
      'name?': { ...string, description: 'Only the agent with this name.' },
      ...paging,
    }),
    answer: object({
      agents: listOf(agent),
      counts: object(
        Object.fromEntries(agentStates.map((state) => [state, integer])),
        'All agents by state, whatever `state` was asked for.',
      ),
      'cursor?': string,
    }),
    past: taskPrefix,
    codes: ['not_found', 'invalid_key', 'invalid_token'],
    isLong: true,
    run: (service, caller, query) => listAgents(service, caller, query),
  }),
  operation({
    name: 'applyAgents',
    http: 'POST /v1/agents/{space}',
    body: ['files', 'from', 'prune', 'take', 'plan', 'now', 'dryRun'],
    says: 'Applies files of agents and plans. All are checked before anything is written.',
    right: 'checked-inside',
    parameters: applyArguments,
    answer: applied,
    codes: applyCodes,
    run: (service, caller, query) => applyManifests(service, caller, query),
  }),
  operation({
    name: 'applyAgent',
    http: 'PUT /v1/agents/{space}/{id}',
    ...ofAgent,
    body: 'file',
    says: 'Applies the file of one agent.',
    parameters: object({ ...inSpace, file: ownFile, 'ifMatch?': versions['ifMatch?'], ...applying }),
    answer: applied,
    codes: applyCodes,
    run(service, caller, { file, name, ...query }) {
      return applyManifests(service, caller, { ...query, files: [{ ...Object(file), agent: name }] })
    },
  }),
  operation({
    name: 'agent',
    http: 'GET /v1/agents/{space}/{id}',
    ...ofAgent,
    says: 'Returns an agent that is on record, with its conditions and the things that it owns.',
    parameters: object(inSpace),
    answer: details,
    codes: missing,
    isLong: true,
    run: async (service, caller, query) => jsonOf(await agentDetails(service, caller, query)),
  }),
  operation({
    name: 'whyAgent',
    http: 'GET /v1/agents/{space}/{id}/why',
    ...ofAgent,
    says: 'Says why an agent is as it is: the first cause, what happens next, and what somebody has to do.',
    parameters: object(inSpace),
    answer: object(state),
    codes: missing,
    isLong: true,
    run: (service, caller, query) => explainAgent(service, caller, query),
  }),
  operation({
    name: 'agentHistory',
    http: 'GET /v1/agents/{space}/{id}/history',
    ...ofAgent,
    says: 'Returns the newest 50 revisions of an agent, the oldest first.',
    parameters: object(inSpace),
    answer: revisions,
    codes: missing,
    run: (service, caller, query) => jsonOf({ revisions: agentHistory(service, caller, query) }),
  }),
  operation({
    name: 'rollbackAgent',
    http: 'POST /v1/agents/{space}/{id}/rollback',
    ...ofAgent,
    body: ['to', 'reason'],
    says: 'Writes an old revision as a new one. It touches neither payment nor holds.',
    parameters: object({
      ...inSpace,
      'to?': { ...integer, description: 'Its number. By default the one before.' },
      ...authorship,
    }),
    answer: revisions,
    codes: missing,
    run: async (service, caller, query) => jsonOf({ revisions: await rollbackAgent(service, caller, query) }),
  }),
  operation({
    name: 'holdAgent',
    http: 'PUT /v1/agents/{space}/{id}/holds/{hold}',
    ...ofAgent,
    body: ['reason'],
    says: 'Stops an agent, or pauses what Skein does for it. This outranks its file.',
    parameters: object({ ...inSpace, hold: oneOf(holdNames), ...authorship }),
    answer: holds,
    codes: missing,
    run: (service, caller, query) => holdAgent(service, caller, query),
  }),
  operation({
    name: 'releaseAgent',
    http: 'DELETE /v1/agents/{space}/{id}/holds/{hold}',
    ...ofAgent,
    says: 'Ends a hold. To end `stop` also ends a deletion that is not over.',
    parameters: object({ ...inSpace, hold: oneOf(holdNames), ...authorship }),
    answer: holds,
    codes: missing,
    run: (service, caller, query) => releaseAgent(service, caller, query),
  }),
  operation({
    name: 'deleteAgent',
    http: 'DELETE /v1/agents/{space}/{id}',
    ...ofAgent,
    says: 'Begins to delete an agent and the things that it owns. Its record stays until they are gone.',
    parameters: object({ ...inSpace, ...authorship }),
    answer: details,
    codes: missing,
    isLong: true,
    run: async (service, caller, query) => jsonOf(await deleteAgent(service, caller, query)),
  }),
  operation({
    name: 'customers',
    http: 'GET /v1/customers/{space}',
    says: 'Lists who pays, and which agent they have for it. First come those who pay and have nothing.',
    right: 'checked-inside',
    parameters: object({ space: string }),
    answer: object({
      customers: listOf(customer),
      without: { ...integer, description: 'The number of those who pay and have nothing.' },
    }),
    codes: ['not_found', 'invalid_key'],
    isLong: true,
    run: (service, caller, query) => listCustomers(service, caller, query),
  }),
]
