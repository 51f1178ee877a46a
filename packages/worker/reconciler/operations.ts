/** Operations on drift: external resources that differ from their desired state. */
import { taskId, taskView } from '@skein/core/tasks'
import { listDrift } from './drift-report.ts'
import { describeResource } from './resource-details.ts'
import { verifyTask } from './verify-outcome.ts'
import { operation, paging } from '@skein/core/plugin'
import { boolean, keyPart, object, string } from '@skein/core/schema'
import { driftResponse, resourceDetails } from './responses.ts'

export const driftOperations = [
  operation({
    name: 'drift',
    http: 'GET /v1/drift/{space}',
    names: { resource: 'id' },
    summary: 'Lists external resources that differed from their desired state when they were last observed.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: object({
      space: string,
      'kind?': { ...keyPart, description: 'Only resources of this kind.' },
      'resource?': {
        ...keyPart,
        minLength: 1,
        description: 'Only the resource with this id, in every kind, and the drifted resources that it references.',
      },
      'all?': { ...boolean, description: 'Include resources that are in their desired state.' },
      ...paging,
    }),
    response: driftResponse,
    codes: ['not_found', 'invalid_token', 'invalid_argument'],
    isLarge: true,
    run: (service, caller, { space, resource, ...query }) =>
      listDrift(service, caller, space, { ...query, ...(resource !== undefined && { id: resource }) }),
  }),
  operation({
    name: 'driftResource',
    http: 'GET /v1/drift/{space}/{kind}/{id}',
    names: { resource: 'id' },
    summary:
      'Returns the desired, baseline and observed state of a resource, what is blocking it, and the scheduled actions.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: object({ space: string, kind: keyPart, resource: keyPart }),
    response: resourceDetails,
    codes: ['not_found', 'invalid_argument'],
    isLarge: true,
    run: (service, caller, { resource: id, ...query }) => describeResource(service, caller, { ...query, id }),
  }),
  operation({
    name: 'verifyTask',
    http: 'POST /v1/tasks/{space}/verify',
    body: ['task'],
    waits: () => 1,
    summary: 'Returns an escalated task with a fresh observation from its provider or adapters. Nothing is changed.',
    permission: 'checked-inside',
    // The task that it adds only queries the provider.
    repeat: 'read',
    parameters: object({ space: string, task: taskId }),
    response: taskView,
    codes: [
      'invalid_argument',
      'too_large',
      'entry_held',
      'constraint_violation',
      'store_full',
      'store_failed',
      'not_found',
    ],
    run: (service, caller, args, signal) => verifyTask(service, caller, args, signal),
  }),
]
