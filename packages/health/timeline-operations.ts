/** The `timeline` operation, which returns the fleet's recent history. */
import { factKinds, type Course } from './tonight.ts'
import { operation } from '../../src/service/operation.ts'
import { count, listOf, number, object, oneOf, string, integer, type Schema } from '../../src/base/schema.ts'
import { timelineOf } from './timeline.ts'

const span = {
  type: 'array',
  items: integer,
  description: 'From one time to another.',
} as Schema<readonly [from: number, to: number]>
const timeSeries = {
  type: 'array',
  items: listOf(number),
  description: 'Pairs of a time and what held from then on.',
} as Schema<Course>

export const timeline = object({
  from: integer,
  to: integer,
  now: integer,
  gaps: { ...listOf(span), description: 'This node did not run then, and knows nothing of nodes and agents.' },
  'logSince?': { ...integer, description: 'From then on, lists can be read as they were, with `at`.' },
  nodes: listOf(object({ node: string, name: string, away: listOf(span), behind: listOf(span) })),
  budgets: listOf(object({ space: string, key: string, left: timeSeries })),
  facts: listOf(
    object({
      kind: oneOf(
        factKinds,
        '`disk`: it refuses writes. `empty`: a budget ran out. `away`: a node. `agent`: one with a file does not work. `drift`: things outside are not as wanted.',
      ),
      name: { ...string, description: 'Of the node, the budget, the agent or the kind of thing.' },
      since: integer,
      'until?': { ...integer, description: 'Absent while it lasts.' },
      'node?': string,
      'space?': string,
      'key?': string,
      'count?': { ...integer, description: 'Of agents that were there, or things that differ.' },
      'how?': { ...string, description: 'How most of the things differ.' },
    }),
  ),
})

export const timelineOperations = [
  operation({
    name: 'timeline',
    http: 'GET /v1/timeline',
    says: 'Returns what this node saw of its fleet in the last days: nodes that were away, drift and budgets.',
    right: 'any',
    parameters: object({
      'from?': count('In milliseconds. Six hours before `to` by default. The journal has 7 days.'),
      'to?': count('Now by default.'),
    }),
    answer: timeline,
    codes: [],
    run: (service, caller, args) => timelineOf(service, caller, args),
  }),
]
