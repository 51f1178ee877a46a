/** The `timeline` operation, which returns the fleet's recent history. */
import { incidentKinds } from './event-text.ts'
import { operation } from '@skein/core/plugin'
import { boolean, count, integer, listOf, number, object, oneOf, string, type Schema } from '@skein/core/schema'
import { buildTimeline } from './timeline.ts'

const span = {
  type: 'array',
  items: integer,
  description: 'A time range: start and end.',
} as Schema<readonly [from: number, to: number]>
const timeSeries = {
  type: 'array',
  items: listOf(number),
  description: 'Pairs of a time and the value from then on.',
} as Schema<readonly (readonly [at: number, amount: number])[]>

export const timeline = object({
  from: integer,
  to: integer,
  now: integer,
  gaps: {
    ...listOf(span),
    description: 'Periods in which this node was not running, and so recorded nothing about nodes and agents.',
  },
  nodes: listOf(object({ node: string, name: string, unreachable: listOf(span), lagging: listOf(span) })),
  budgets: listOf(object({ space: string, key: string, remaining: timeSeries })),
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
    parameters: object({
      'from?': count(
        'In milliseconds since the epoch. The default is six hours before `to`. The journal retains 7 days.',
      ),
      'to?': count('The default is now.'),
    }),
    response: timeline,
    codes: [],
    run: (service, caller, args) => buildTimeline(service, caller, args),
  }),
]
