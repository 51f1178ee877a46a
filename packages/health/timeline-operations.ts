/** The `timeline` operation, which returns the fleet's recent history. */
import { incidentKinds } from './event-text.ts'
import { operation } from '@skein/core/plugin'
import { boolean, count, integer, listOf, object, oneOf, string } from '@skein/core/schema'
import { buildTimeline } from './timeline.ts'

export const timeline = object({
  from: integer,
  incidents: listOf(
    object({
      kind: oneOf(
        incidentKinds,
        '`disk`: a disk rejects writes. `budget`: a budget is exhausted. `node`: a node is unreachable. `agent`: a managed agent is down. `drift`: external resources differ from their desired state.',
      ),
      name: { ...string, description: 'The name of the node, budget, agent or resource kind.' },
      since: integer,
      'until?': { ...integer, description: 'Absent while the incident is ongoing.' },
      'isRemoved?': { ...boolean, description: 'The incident ended because the node left or was forgotten.' },
      'node?': string,
      'space?': string,
      'key?': string,
      'count?': { ...integer, description: 'The number of agents on the node, or of drifted resources.' },
      'class?': { ...string, description: 'The most common drift class.' },
    }),
  ),
})

export const timelineOperations = [
  operation({
    name: 'timeline',
    http: 'GET /v1/timeline',
    summary: 'Returns the recent history of the fleet as this node observed it: unreachable nodes, drift and budgets.',
    permission: 'any',
    repeat: 'read',
    parameters: object({
      'from?': count('In milliseconds since the epoch. The default is six hours ago. The journal retains 7 days.'),
    }),
    response: timeline,
    codes: [],
    run: (service, caller, args) => buildTimeline(service, caller, args),
  }),
]
