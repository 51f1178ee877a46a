/** The response schemas of the drift operations, from which the types of the reports are derived. */
import { conditions, userStates } from './conditions.ts'
import { difference, taskStateNames } from '@skein/core/tasks'
import { anyFields, integer, listOf, mapOf, number, object, oneOf, string } from '@skein/core/schema'

export const openTask = object({
  id: string,
  state: oneOf(taskStateNames),
  summary: string,
  'waitsUntil?': { ...integer, description: 'The earliest time at which the task can start.' },
  'postponed?': { ...string, description: 'Why this node does not start the repair until an operator requests it.' },
  'options?': { ...listOf(string), description: 'The available decisions, if the task is escalated.' },
})

const counts = mapOf(integer, 'The number of differences by class, excluding lag.')

const tasks = {
  ...string,
  description: "The prefix of the reconciler's task names: `machine` in `machine:look` and `machine:repair`.",
}

const resourceFields = {
  kind: string,
  tasks,
  id: string,
  state: oneOf(userStates, 'The state to show to users of the resource.'),
  conditions: listOf(oneOf(conditions)),
  'sinceMs?': { ...integer, description: 'When the resource last drifted or converged.' },
  differences: listOf(difference),
  repairs: { ...listOf(openTask), description: 'Unfinished and cancelled repairs, and open escalations.' },
}

export const kindReport = object({
  kind: string,
  tasks,
  'at?': { ...integer, description: 'The time of the last complete sweep.' },
  'resourceCount?': integer,
  'failed?': mapOf(string, 'The adapters that could not be listed, with the reason.'),
  'drift?': counts,
  'oldest?': { ...integer, description: 'When the oldest difference was first observed.' },
  'target?': { ...number, description: 'The target fraction of resources in their desired state.' },
  'failure?': { ...string, description: 'Why the last sweep failed.' },
  'stale?': {
    ...string,
    description:
      'Set if the controller that observes this kind is absent. The current state of its resources is unknown.',
  },
  'pause?': { ...string, description: 'The key of the flag that pauses its repairs.' },
})

export const cause = object({
  subject: { ...string, description: 'A resource with its kind, or a task: `agent billing-7`, `task mail/o-4417`.' },
  state: string,
  summary: string,
  source: {
    ...string,
    description: 'The source of the evidence: an adapter, the desired-state record (`want`), or `tasks`.',
  },
  'atMs?': integer,
})

export const resourceReport = object({
  ...resourceFields,
  'causes?': { ...listOf(string), description: 'The ids of drifted resources that its fields reference.' },
})

export const driftResponse = object({
  resources: listOf(resourceReport),
  kinds: listOf(kindReport),
  'tasks?': { ...listOf(openTask), description: 'Other open tasks whose key is the resource id.' },
  'cursor?': string,
})

export const resourceDetails = object({
  ...resourceFields,
  'desired?': { ...anyFields, description: 'The desired state. Absent if the resource should not exist.' },
  baseline: { ...anyFields, description: 'The values that all sides last agreed on.' },
  observed: mapOf(
    listOf(object({ id: string, 'desiredId?': string, fields: anyFields })),
    'The last observation of each adapter: the external id and the fields.',
  ),
  'observedAt?': { ...integer, description: 'The time of the last complete sweep of this kind.' },
  causes: {
    ...listOf(cause),
    description:
      'Its differences, those of the resources that it references, and open tasks: those that an agent is running, and their dependencies.',
  },
  next: {
    ...listOf(object({ atMs: integer, action: string })),
    description: 'Scheduled automatic actions, earliest first.',
  },
})
