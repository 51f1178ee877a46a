/** Operations on drift: external resources that differ from their desired state. */
import { conditions, userStates } from './conditions.ts'
import { taskStateNames, taskView } from '../../src/tasks/view.ts'
import { listDrift } from './report.ts'
import { describeResource } from './thing.ts'
import { lookAtTask } from './task-look.ts'
import { jsonOf } from '../../src/base/json.ts'
import { difference } from '../../src/tasks/drift/difference.ts'
import { seenPrefix } from '../../src/tasks/drift/known.ts'
import { taskId } from '../../src/tasks/new-task.ts'
import { operation } from '../../src/service/operation.ts'
import { paging } from '../../src/service/parameters.ts'
import { anyFields, listOf, mapOf, number, object, oneOf, string, boolean, integer } from '../../src/base/schema.ts'

export const openTask = object({
  id: string,
  state: oneOf(taskStateNames),
  says: string,
  'waitsUntil?': { ...integer, description: 'When it can be taken.' },
  'options?': { ...listOf(string), description: 'The answers that it waits for.' },
})

const counts = mapOf(integer, 'Differences by class, without lag.')

const tasks = {
  ...string,
  description: 'The beginning of the names of its tasks: `machine` of `machine:look` and `machine:repair`.',
}

const resourceFields = {
  kind: string,
  tasks,
  id: string,
  state: oneOf(userStates, 'For users of the thing.'),
  conditions: listOf(oneOf(conditions)),
  'sinceMs?': { ...integer, description: 'Since when it is as wanted, or differs.' },
  differences: listOf(difference),
  repairs: { ...listOf(openTask), description: 'Repairs that are not over, or were dropped, and questions to people.' },
}

export const kindReport = object({
  kind: string,
  tasks,
  'at?': { ...integer, description: 'When all things were last looked at.' },
  'looked?': integer,
  'failed?': mapOf(string, 'Systems that could not be asked.'),
  'drift?': counts,
  'oldest?': { ...integer, description: 'When the oldest of them was first seen.' },
  'target?': { ...number, description: 'The part of the things that should be as wanted, on average.' },
  'failure?': { ...string, description: 'Why the last sweep did not come to its end.' },
  'pause?': { ...string, description: 'The flag that stops its repairs.' },
})

export const cause = object({
  what: { ...string, description: 'A thing with its kind, or a task: `agent billing-7`, `task mail/o-4417`.' },
  state: string,
  says: string,
  source: { ...string, description: 'Where that is known: in a system, in the record (`want`), or in `tasks`.' },
  'atMs?': integer,
})

export const resourceReport = object({
  ...resourceFields,
  'causes?': { ...listOf(string), description: 'Ids in its fields, of things that differ as well.' },
})

export const driftResponse = object({
  things: listOf(resourceReport),
  kinds: listOf(kindReport),
  'tasks?': { ...listOf(openTask), description: 'Other open tasks with the id as their key.' },
  'cursor?': string,
})

export const resourceDetails = object({
  ...resourceFields,
  'wanted?': { ...anyFields, description: 'Absent if it is not wanted.' },
  agreed: { ...anyFields, description: 'The values that all sides last agreed on.' },
  seen: mapOf(
    listOf(object({ id: string, 'of?': string, fields: anyFields })),
    'What each system showed last: its name for the thing, and the fields.',
  ),
  'seenAt?': { ...integer, description: 'When all things of the kind were last looked at.' },
  causes: {
    ...listOf(cause),
    description:
      'Its differences, those of things that it names, and open tasks: those that an agent works on, and what they wait for.',
  },
  next: {
    ...listOf(object({ atMs: integer, does: string })),
    description: 'What happens by itself, the earliest first.',
  },
})

export const driftOperations = [
  operation({
    name: 'drift',
    http: 'GET /v1/drift/{space}',
    names: { thing: 'id' },
    says: 'Lists things outside that differ from what is wanted, as they were seen last.',
    right: 'checked-inside',
    parameters: object({
      space: string,
      'kind?': { ...string, description: 'Only things of this kind.' },
      'thing?': {
        ...string,
        minLength: 1,
        description: 'Only the thing with this id, in every kind, and those that it names and that differ as well.',
      },
      'all?': { ...boolean, description: 'Also things that are as they should be.' },
      ...paging,
    }),
    answer: driftResponse,
    past: seenPrefix,
    codes: ['not_found', 'invalid_token', 'invalid_key'],
    isLong: true,
    run: async (service, caller, { space, thing, ...query }) =>
      jsonOf(await listDrift(service, caller, space, { ...query, ...(thing !== undefined && { id: thing }) })),
  }),
  operation({
    name: 'driftThing',
    http: 'GET /v1/drift/{space}/{kind}/{id}',
    names: { thing: 'id' },
    says: 'Returns a thing outside with its values on all sides, what holds it up, and what follows by itself.',
    right: 'checked-inside',
    parameters: object({ space: string, kind: string, thing: string }),
    answer: resourceDetails,
    past: seenPrefix,
    codes: ['not_found', 'invalid_key'],
    isLong: true,
    run: async (service, caller, { thing: id, ...query }) =>
      jsonOf(await describeResource(service, caller, { ...query, id })),
  }),
  operation({
    name: 'lookAtTask',
    http: 'POST /v1/tasks/{space}/look',
    body: ['task'],
    waits: () => 1,
    says: 'Shows a task that asks, with what is there now: its provider or systems are asked. Nothing is changed.',
    right: 'checked-inside',
    parameters: object({ space: string, task: taskId }),
    answer: taskView,
    codes: [
      'invalid_key',
      'invalid_value',
      'too_large',
      'entry_held',
      'constraint_violation',
      'store_full',
      'store_failed',
      'not_found',
    ],
    run: async (service, caller, args) => jsonOf(await lookAtTask(service, caller, args)),
  }),
]
