/** The service operations on agents: listing their activity, and managing those that have manifests. */
import { agentSchema, holdNames, holds } from './manifest.ts'
import { fieldChange, revision } from './three-way-merge.ts'
import { conditionsSchema, phases } from './conditions.ts'
import { rollout } from './plan-rollout.ts'
import { causeSchema } from './diagnosis.ts'
import { applyManifests, turnToApply } from './apply.ts'
import {
  agentDetails,
  agentHistory,
  deleteAgent,
  holdAgent,
  releaseAgent,
  rollbackAgent,
  explainAgent,
} from './agent-lifecycle.ts'
import { listAgents } from './list-agents.ts'
import { listCustomers } from './list-customers.ts'
import { authorship, basedOnVersion, operation } from '@skein/core/plugin'
import { activityFields, agentPageFields, agentQuerySchema } from '@skein/health/activity'
import {
  anything,
  boolean,
  integer,
  listOf,
  object,
  oneOf,
  string,
  type Schema,
  type ValueOf,
} from '@skein/core/schema'

const agent = object({
  ...activityFields,
  'phase?': oneOf(phases, 'The phase of an agent that has a manifest.'),
  'tenant?': string,
  'plan?': string,
})
export type AgentView = ValueOf<typeof agent>

const fields = { type: 'object', additionalProperties: true }
const inSpace = { space: string, name: { ...string, description: 'The id of the agent.' } }
const ofAgent = { permission: 'checked-inside', names: { name: 'id' } } as const
const missing = ['not_found', 'invalid_argument'] as const

const state = {
  phase: oneOf(phases),
  summary: { ...string, description: 'The cause, what happens next, and any action required.' },
  'cause?': causeSchema,
  conditions: conditionsSchema,
}
export const details = object({
  ...state,
  record: fields,
  holds,
  'rollout?': { ...rollout, description: 'The rollout of its plan, while one is in progress or stopped.' },
  'revertsAt?': { ...integer, description: 'When the agent reverts to the previous plan, unless it recovers first.' },
  resources: {
    ...listOf(object({ kind: string, adapter: string, id: string })),
    description: 'The external resources that the agent owns, as last observed.',
  },
})
const revisions = object({ revisions: listOf(revision) })

const applying = {
  'overwrite?': {
    ...listOf(string),
    description: "Fields in which the manifest overrides other writers' changes, such as `runtime`.",
  },
  'fingerprint?': {
    ...string,
    description: 'Apply only if the changes are those of the dry run that returned this fingerprint.',
  },
  'now?': { ...boolean, description: 'Make these changes even if the controllers only observe.' },
  'dryRun?': { ...boolean, description: 'Report the changes without writing them.' },
  ...authorship,
}
export const applied = object({
  changes: listOf(
    object({
      kind: oneOf(['agent', 'plan']),
      id: string,
      action: oneOf(['add', 'change', 'delete', 'nothing']),
      fields: listOf(fieldChange),
      'effect?': { ...string, description: 'The effect on external resources.' },
      skipped: {
        ...listOf(string),
        description: 'Why fields of the manifest were not applied: another writer has changed them.',
      },
    }),
  ),
  fingerprint: { ...string, description: 'Identifies these changes: see the parameter `fingerprint`.' },
})
const applyCodes = [
  'not_found',
  'version_mismatch',
  'invalid_token',
  'replica_behind',
  'too_large',
  'invalid_argument',
  'store_full',
  'store_failed',
] as const

/** The schema of a manifest that is sent for one agent. `agent` is optional, because the URL path supplies the name. */
const ownManifest: Schema = { ...agentSchema, required: ['tenant', 'plan'] }

export const applyArguments = object({
  space: string,
  manifests: { ...listOf(anything), maxItems: 10_000, description: 'Agent and plan manifests, as JSON.' },
  'from?': { ...string, description: 'Identifies the source of the manifests, for `prune`.' },
  'prune?': { ...boolean, description: 'Delete the agents from this source that no longer have a manifest.' },
  ...applying,
})

export const customer = object({
  customer: {
    ...string,
    description: 'The id at the payment provider, or the tenant of an agent that has no subscription.',
  },
  'subscription?': string,
  cents: { ...integer, description: 'The amount per billing period.' },
  currency: string,
  'status?': { ...string, description: 'The status of the subscription.' },
  'agent?': string,
  'phase?': oneOf(phases),
  'running?': {
    ...boolean,
    description: 'Whether the agent is running, as last observed by its host. Absent if that is unknown.',
  },
  'provisioned?': { ...boolean, description: 'Whether Skein provisioned the agent for this subscription.' },
  summary: { ...string, description: 'A human-readable assessment.' },
})

export const agentOperations = [
  operation({
    name: 'agents',
    http: 'GET /v1/agents',
    summary:
      'Lists the agents of all spaces and their activity, stuck agents first. The sources are presence, tasks, manifests, and reconcilers whose kind starts with `agent`.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: agentQuerySchema,
    response: object({ agents: listOf(agent), ...agentPageFields }),
    codes: ['not_found', 'invalid_argument', 'invalid_token'],
    isLarge: true,
    run: (service, caller, query) => listAgents(service, caller, query),
  }),
  operation({
    name: 'applyAgents',
    http: 'POST /v1/agents/{space}',
    body: ['manifests', 'from', 'prune', 'overwrite', 'fingerprint', 'now', 'dryRun'],
    summary: 'Applies agent and plan manifests. All are validated before anything is written.',
    permission: 'checked-inside',
    repeat: 'never',
    parameters: applyArguments,
    response: applied,
    codes: applyCodes,
    run: (service, caller, query) => applyManifests(service, caller, query),
  }),
  operation({
    name: 'applyAgent',
    http: 'PUT /v1/agents/{space}/{id}',
    ...ofAgent,
    body: 'manifest',
    summary: 'Applies the manifest of one agent.',
    repeat: 'never',
    parameters: object({ ...inSpace, manifest: ownManifest, 'basedOn?': basedOnVersion, ...applying }),
    response: applied,
    codes: applyCodes,
    turn: (service, caller, query) => turnToApply(service, caller, query),
    run(service, caller, { manifest, name, ...query }) {
      return applyManifests(service, caller, { ...query, manifests: [{ ...Object(manifest), agent: name }] })
    },
  }),
  operation({
    name: 'agent',
    http: 'GET /v1/agents/{space}/{id}',
    ...ofAgent,
    summary: 'Returns a managed agent with its conditions and the resources that it owns.',
    repeat: 'read',
    parameters: object(inSpace),
    response: details,
    codes: missing,
    isLarge: true,
    run: (service, caller, query) => agentDetails(service, caller, query),
  }),
  operation({
    name: 'explainAgent',
    http: 'GET /v1/agents/{space}/{id}/why',
    ...ofAgent,
    summary: "Explains an agent's phase: the root cause, what happens next, and any action required.",
    repeat: 'read',
    parameters: object(inSpace),
    response: object(state),
    codes: missing,
    isLarge: true,
    run: (service, caller, query) => explainAgent(service, caller, query),
  }),
  operation({
    name: 'agentHistory',
    http: 'GET /v1/agents/{space}/{id}/history',
    ...ofAgent,
    summary: 'Returns the latest 50 revisions of an agent, oldest first.',
    repeat: 'read',
    parameters: object(inSpace),
    response: revisions,
    codes: missing,
    run: (service, caller, query) => ({ revisions: agentHistory(service, caller, query) }),
  }),
  operation({
    name: 'rollbackAgent',
    http: 'POST /v1/agents/{space}/{id}/rollback',
    ...ofAgent,
    body: ['to', 'reason'],
    summary: 'Restores an earlier revision as a new one. Billing and holds are not affected.',
    repeat: 'never',
    parameters: object({
      ...inSpace,
      'to?': { ...integer, description: 'The revision number. The default is the previous revision.' },
      ...authorship,
    }),
    response: revisions,
    codes: missing,
    run: async (service, caller, query) => ({ revisions: await rollbackAgent(service, caller, query) }),
  }),
  operation({
    name: 'holdAgent',
    http: 'PUT /v1/agents/{space}/{id}/holds/{hold}',
    ...ofAgent,
    body: ['reason'],
    summary: 'Places a hold that stops an agent or pauses its reconciliation. A hold overrides the manifest.',
    // The node cannot recognize a resent request, which would undo a later release.
    repeat: 'never',
    parameters: object({ ...inSpace, hold: oneOf(holdNames), ...authorship }),
    response: holds,
    codes: missing,
    run: (service, caller, query) => holdAgent(service, caller, query),
  }),
  operation({
    name: 'releaseAgent',
    http: 'DELETE /v1/agents/{space}/{id}/holds/{hold}',
    ...ofAgent,
    summary: 'Releases a hold. Releasing `stop` also cancels a deletion in progress.',
    repeat: 'never',
    parameters: object({ ...inSpace, hold: oneOf(holdNames), ...authorship }),
    response: holds,
    codes: missing,
    run: (service, caller, query) => releaseAgent(service, caller, query),
  }),
  operation({
    name: 'deleteAgent',
    http: 'DELETE /v1/agents/{space}/{id}',
    ...ofAgent,
    summary: 'Starts deleting an agent and its resources. The record remains until they are gone.',
    repeat: 'never',
    parameters: object({ ...inSpace, ...authorship }),
    response: details,
    codes: missing,
    isLarge: true,
    run: (service, caller, query) => deleteAgent(service, caller, query),
  }),
  operation({
    name: 'customers',
    http: 'GET /v1/customers/{space}',
    summary: 'Lists subscriptions with their agents. Paying customers without an agent come first.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: object({ space: string }),
    response: object({
      customers: listOf(customer),
      unprovisioned: { ...integer, description: 'The number of paying customers without an agent.' },
    }),
    codes: ['not_found', 'invalid_argument'],
    isLarge: true,
    run: (service, caller, query) => listCustomers(service, caller, query),
  }),
]
