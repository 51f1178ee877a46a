/** The health report: current problems of the fleet. */
import { getHealthReport } from './health-report.ts'
import { operation } from '@skein/core/plugin'
import { boolean, integer, listOf, object, string } from '@skein/core/schema'

export const health = object({
  node: { ...string, description: 'The name of the responding node.' },
  now: integer,
  summary: { ...string, description: 'A one-sentence headline.' },
  detail: { ...string, description: 'A supplement to the headline. May be empty.' },
  conflicts: {
    ...integer,
    description:
      'The number of open conflicts, in the spaces that the caller may read entirely. A conflict is among the problems only while it awaits an operator.',
  },
  conflictsBySeverity: object({ critical: integer, high: integer, medium: integer, low: integer }),
  waitingConflicts: {
    ...integer,
    description:
      'How many of them wait for a person or an agent, because no policy is about to decide them. Of a burst in a space with policies, some count only once the policies are late.',
  },
  hasConflictTargets: { ...boolean, description: 'This node has a target for conflict notifications.' },
  decisions: { ...integer, description: 'The number of decisions that await an operator.' },
  screens: { ...listOf(string), description: 'The optional console screens that have content.' },
  problems: listOf(
    object({
      kind: {
        ...string,
        description:
          'In order of severity. `isolated`: this node reaches no peer. `duplicate`: an effect, such as a payment, may have run twice. `data_loss`: corruption, a space without a live holder, two spaces with one name, or changes that only an unreachable node has. `disk`: a disk rejects writes. `clock`: excessive clock skew. `redundancy`: a space has only one live holder. `node`: a node is unreachable, catching up, or too far from a home for one winner. `unsaved_edits`: edits of a document client were rejected or discarded. `lag`: the replication lag of this node stays above one second. `tasks`: tasks make no progress. `decision`: decisions await an operator. `budget`: a budget is exhausted or overspent. `drift`: external resources differ from their desired state. `maintenance`: a certificate, a backup, log retention or the memory index needs attention. Plugins may add kinds.',
      },
      summary: string,
      detail: { ...string, description: 'The cause and the impact.' },
      remedy: { ...string, description: 'The suggested action.' },
      'since?': integer,
      'endsAt?': { ...integer, description: 'When the problem resolves itself, or when action is due.' },
      selfHealing: { ...boolean, description: 'True if no action is required.' },
      count: { ...integer, description: 'The number of items that the summary names.' },
      page: { ...listOf(string), description: 'The path segments of the console page with details.' },
      'space?': string,
    }),
  ),
})

export const healthOperations = [
  operation({
    name: 'health',
    http: 'GET /v1/health',
    summary:
      'Lists current problems with their impact and remedies, most severe first. All nodes that can reach each other report the same problems.',
    permission: 'any',
    repeat: 'read',
    parameters: object({}),
    response: health,
    codes: [],
    isLarge: true,
    run: (service, caller) => getHealthReport(service, caller),
  }),
]
