/** Things outside that differ from what is wanted. */
import { conditions, userStates } from './conditions.ts'
import { taskStateNames, taskView } from '../../src/tasks/view.ts'
import { driftIn } from './report.ts'
import { driftThing } from './thing.ts'
import { lookAtTask } from './task-look.ts'
import { jsonOf } from '../../src/base/json.ts'
import { difference } from '../../src/tasks/drift/difference.ts'
import { seenPrefix } from '../../src/tasks/drift/known.ts'
import { taskId } from '../../src/tasks/new-task.ts'
import { operation } from '../../src/service/operation.ts'
import { paging } from '../../src/service/parameters.ts'
import { anyFields, listOf, mapOf, number, object, oneOf, text, truth, whole } from '../../src/base/schema.ts'

export const openTask = object({
  id: text,
  state: oneOf(taskStateNames),
  says: text,
  'waitsUntil?': { ...whole, description: 'When it can be taken.' },
  'options?': { ...listOf(text), description: 'The answers that it waits for.' },
})

const counts = mapOf(whole, 'Differences by class, without lag.')

const tasks = {
  ...text,
  description: 'The beginning of the names of its tasks: `machine` of `machine:look` and `machine:repair`.',
}

const thing = {
  kind: text,
  tasks,
  id: text,
  state: oneOf(userStates, 'For users of the thing.'),
  conditions: listOf(oneOf(conditions)),
  'sinceMs?': { ...whole, description: 'Since when it is as wanted, or differs.' },
  differences: listOf(difference),
  repairs: { ...listOf(openTask), description: 'Repairs that are not over, or were dropped, and questions to people.' },
}

export const kindReport = object({
  kind: text,
  tasks,
  'at?': { ...whole, description: 'When all things were last looked at.' },
  'looked?': whole,
  'failed?': mapOf(text, 'Systems that could not be asked.'),
  'drift?': counts,
  'oldest?': { ...whole, description: 'When the oldest of them was first seen.' },
  'target?': { ...number, description: 'The part of the things that should be as wanted, on average.' },
  'failure?': { ...text, description: 'Why the last sweep did not come to its end.' },
  'pause?': { ...text, description: 'The flag that stops its repairs.' },
})

export const cause = object({
  what: { ...text, description: 'A thing with its kind, or a task: `agent billing-7`, `task mail/o-4417`.' },
  state: text,
  says: text,
  source: { ...text, description: 'Where that is known: in a system, in the record (`want`), or in `tasks`.' },
  'atMs?': whole,
})

export const thingReport = object({
  ...thing,
  'causes?': { ...listOf(text), description: 'Ids in its fields, of things that differ as well.' },
})

export const driftAnswer = object({
  things: listOf(thingReport),
  kinds: listOf(kindReport),
  'tasks?': { ...listOf(openTask), description: 'Other open tasks with the id as their key.' },
  'cursor?': text,
})

export const thingDetails = object({
  ...thing,
  'wanted?': { ...anyFields, description: 'Absent if it is not wanted.' },
  agreed: { ...anyFields, description: 'The values that all sides last agreed on.' },
  seen: mapOf(
    listOf(object({ id: text, 'of?': text, fields: anyFields })),
    'What each system showed last: its name for the thing, and the fields.',
  ),
  'seenAt?': { ...whole, description: 'When all things of the kind were last looked at.' },
  causes: {
    ...listOf(cause),
    description:
      'Its differences, those of things that it names, and open tasks: those that an agent works on, and what they wait for.',
  },
  next: {
    ...listOf(object({ atMs: whole, does: text })),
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
      space: text,
      'kind?': { ...text, description: 'Only things of this kind.' },
      'thing?': {
        ...text,
        minLength: 1,
        description: 'Only the thing with this id, in every kind, and those that it names and that differ as well.',
      },
      'all?': { ...truth, description: 'Also things that are as they should be.' },
      ...paging,
    }),
    answer: driftAnswer,
    past: seenPrefix,
    codes: ['not_found', 'invalid_token', 'invalid_key'],
    isLong: true,
    run: async (service, caller, { space, thing, ...query }) =>
      jsonOf(await driftIn(service, caller, space, { ...query, ...(thing !== undefined && { id: thing }) })),
  }),
  operation({
    name: 'driftThing',
    http: 'GET /v1/drift/{space}/{kind}/{id}',
    names: { thing: 'id' },
    says: 'Returns a thing outside with its values on all sides, what holds it up, and what follows by itself.',
    right: 'checked-inside',
    parameters: object({ space: text, kind: text, thing: text }),
    answer: thingDetails,
    past: seenPrefix,
    codes: ['not_found', 'invalid_key'],
    isLong: true,
    run: async (service, caller, { thing: id, ...query }) =>
      jsonOf(await driftThing(service, caller, { ...query, id })),
  }),
  operation({
    name: 'lookAtTask',
    http: 'POST /v1/tasks/{space}/look',
    body: ['task'],
    waits: () => 1,
    says: 'Shows a task that asks, with what is there now: its provider or systems are asked. Nothing is changed.',
    right: 'checked-inside',
    parameters: object({ space: text, task: taskId }),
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
