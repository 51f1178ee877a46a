/** Response schemas for conflicts. */
import {
  listOf,
  object,
  oneOf,
  string,
  boolean,
  jsonValue,
  integer,
  type FieldsOf,
  type Schema,
} from '../../base/schema.ts'
import type { ConflictEvent } from '../record/conflict-events.ts'
import { severities } from '../rules/rule-interface.ts'
import { conflict } from '../resolve/evidence.ts'
import { historyFields, writeResponseFields } from '../../service/response-schemas.ts'

const auditFields = {
  number: { ...integer, description: 'The sequence number, starting at 1, without gaps.' },
  at: { ...integer, description: 'The time of the event, by the clock of this node.' },
  what: {
    ...string,
    description:
      'The kind of event. For conflicts: `opened` and `ended` (without a decision; neither is logged at severity `low`), `closed` (a decision), a triage event, or `rules-apart` (concurrent rule declarations). For external resources and tasks: `wanted` and `unwanted` (desired state set or deleted), `drifted`, `repaired`, `effect`, `decided`. For budgets: `reclaimed`. For the fleet: `space-deleted`, `token-rotated`, `evicted`.',
  },
  space: string,
  id: { ...string, description: 'The id of the conflict or task, or the kind and id of the resource.' },
  rule: { ...string, description: 'The rule of the conflict. Empty for other events.' },
  agent: string,
  'reason?': string,
  revision: { ...string, description: 'For a decision: the revision that it was based on.' },
  'dot?': { ...string, description: 'The delta that caused the event.' },
  details: jsonValue,
  previous: { ...string, description: 'The hash of the previous line.' },
  hash: string,
}

export const auditReport = object(
  {
    node: { ...string, description: 'The node that this audit log belongs to.' },
    isIntact: boolean,
    lines: integer,
    'broken?': object({ number: integer, reason: string }),
    first: integer,
    next: integer,
    anchor: string,
    last: string,
  },
  'Store `last` elsewhere to be able to prove later that no earlier line was changed.',
)

export const conflictHistory = {
  ...listOf(object({ key: string, ...historyFields, isDisputed: boolean, seenBy: listOf(string) })),
  description:
    'The changes to the entries around the time of the conflict, oldest first, as far back as the log of this node reaches.',
}

export const renderedAuditLine = object({
  ...auditFields,
  subject: { ...string, description: 'The entries, task or resource that the line concerns.' },
  summary: { ...string, description: "The agent's action, as a phrase." },
})

export const actionFields = { ...writeResponseFields, space: string, 'conflict?': conflict }
export const actionResponse = object({
  ...actionFields,
  'result?': oneOf(['open', 'closed'], 'For `resolve`: `open` if the entries still show a reason for the conflict.'),
})

/** An event of `watchConflicts`, other than a gap. */
export const conflictEvent = object({
  space: string,
  id: string,
  rule: string,
  severity: oneOf(severities),
  keys: listOf(string),
  change: {
    ...(string as Schema<ConflictEvent['change']>),
    description: '`opened`, `changed` or `closed`, or what was done about the conflict, such as `assigned`.',
  },
  'escalationReason?': { ...string, description: 'For a task escalation: the reason for it.' },
  local: { ...boolean, description: 'An agent on this node made the change.' },
  'by?': oneOf(['policy', 'person', 'agent'], 'For `closed`: the kind of agent that decided, if there was a decision.'),
  'waitedMs?': { ...integer, description: 'For `closed`: how long the conflict was open on this node.' },
  'repeats?': { ...integer, description: 'For `opened`: the number of earlier decisions on the same subject.' },
} satisfies FieldsOf<ConflictEvent>)
