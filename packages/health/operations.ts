/** The health report: current problems of the fleet and its agents. */
import { healthOf, problemKinds } from './health.ts'
import { operation } from '../../src/service/operation.ts'
import { listOf, object, oneOf, string, boolean, integer } from '../../src/base/schema.ts'

export const health = object({
  node: { ...string, description: 'The name of the node that answers.' },
  now: integer,
  says: { ...string, description: 'The whole in one sentence.' },
  more: { ...string, description: 'What else matters. Empty if that is all.' },
  customers: { ...integer, description: 'Those with an agent that should work.' },
  hurt: { ...integer, description: 'Those of them that have no agent now.' },
  decisions: { ...integer, description: 'Those that wait for people.' },
  screens: { ...listOf(string), description: 'Of the console: those for which there is something here.' },
  troubles: listOf(
    object({
      kind: oneOf(
        problemKinds,
        'The most harmful first. `alone`: this node reaches no other. `customer`: an agent does not answer. `twice`: an effect, such as a payment. `loss`: data of which one copy is left. `disk`: it refuses writes. `clock`: it is wrong. `node`: silent, or not complete yet. `plan`: it was taken back. `work`: tasks that do not go on. `decision`: those that wait for people. `budget`: empty, or soon. `drift`: things outside. `ending`: a certificate, a backup, or room for memories.',
      ),
      says: string,
      more: { ...string, description: 'The cause, and who is hurt.' },
      does: { ...string, description: 'What to do.' },
      'since?': integer,
      'endsAt?': { ...integer, description: 'When it mends itself, or has to be decided.' },
      mends: { ...boolean, description: 'It mends itself. Nobody has to do anything.' },
      count: { ...integer, description: 'Of customers, or of the things that it names.' },
      page: { ...listOf(string), description: 'Its page in the console: the parts of the path.' },
      'space?': string,
    }),
  ),
})

export const healthOperations = [
  operation({
    name: 'health',
    http: 'GET /v1/health',
    says: 'Lists what is wrong, who is hurt and what to do, the most harmful first. Every node knows the same, as far as it reaches the others.',
    right: 'any',
    parameters: object({}),
    answer: health,
    past: '',
    codes: [],
    isLong: true,
    run: (service, caller) => healthOf(service, caller),
  }),
]
