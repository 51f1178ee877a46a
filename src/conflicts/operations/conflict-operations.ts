/** Operations on conflicts that merging could not resolve: listing them, deciding them, and auditing both. */
import type { Conflict } from '../resolve/evidence.ts'
import type { ConflictHistoryItem } from '../driver/conflicts-api.ts'
import type { ErrorCode } from '../../base/errors.ts'
import { ConflictService, type ConflictAction } from './conflict-service.ts'
import { conflict, conflictFields } from '../resolve/evidence.ts'
import { bulkChoice, bulkResult } from '../resolve/bulk-choice.ts'
import { decisionPreview } from './bulk-preview.ts'
import { conflictChoice } from '../record/choice.ts'
import { actionFields, actionResponse, renderedAuditLine, conflictHistory, auditReport } from './conflict-responses.ts'
import { conflictFilters } from '../driver/conflict-filter.ts'
import { conflictGroup } from '../driver/conflict-groups.ts'
import { conflictStats } from '../driver/conflicts-api.ts'
import { raiseFields, withdrawFields } from '../meaning/raise-and-withdraw.ts'
import { operation, subscription, type SubscriptionSpec } from '../../service/operation.ts'
import { authorship, paging, writeConcernParameters, writeStatuses } from '../../service/common-parameters.ts'
import {
  count,
  keyPart,
  listOf,
  number,
  object,
  string,
  boolean,
  integer,
  type SchemaFields,
} from '../../base/schema.ts'

const inSpace = conflictFilters['space?']
const conflictParameters = object({ conflict: keyPart, 'space?': inSpace })
const names = { conflict: 'id' }

const actionCodes: readonly ErrorCode[] = [
  'not_found',
  'conflict_closed',
  'invalid_argument',
  'too_large',
  'too_many_origins',
  'unsupported_media',
  'busy',
  'catching_up',
  'store_full',
  'store_failed',
]
const reportCodes = actionCodes.filter((code) => code !== 'conflict_closed')
const reportResponse = object({ ...actionFields, result: { ...string, description: 'The id of the conflict.' } })
const choiceCodes: readonly ErrorCode[] = ['not_permitted', 'version_mismatch', 'invalid_argument', 'too_large']
const decisionFields = {
  revision: {
    ...string,
    description: 'The revision on which the choice is based. The request fails if the conflict has changed since.',
  },
  choice: conflictChoice,
}

const { 'reason?': _, ...raiseAuthorship } = authorship
const { 'state?': _state, 'sort?': _sort, ...bulkFilters } = conflictFilters

export const conflictOperations = [
  operation({
    name: 'conflicts',
    http: 'GET /v1/conflicts',
    names,
    summary: 'Lists conflicts with their evidence, ordered by space and id or by due time.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: object({
      ...conflictFilters,
      'conflict?': { ...string, description: 'Only conflicts whose id starts with this prefix.' },
      ...paging,
    }),
    response: object({ conflicts: listOf(conflict), 'cursor?': string }),
    codes: ['not_found', 'invalid_token'],
    isLarge: true,
    async run(service, caller, { conflict: id, limit, cursor, ...filter }) {
      const page = await new ConflictService(service).page(caller, filter, id, { limit, cursor })
      return { conflicts: page.items, cursor: page.cursor }
    },
  }),
  operation({
    name: 'conflictGroups',
    http: 'GET /v1/conflicts/groups',
    summary:
      'Counts the open conflicts by their rules and key prefix, with examples. The most severe group comes first.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: object({ 'space?': inSpace, ...paging }),
    response: object({ groups: listOf(conflictGroup), 'cursor?': string }),
    codes: ['not_found', 'invalid_token'],
    isLarge: true,
    async run(service, caller, { limit, cursor, ...filter }) {
      const page = await new ConflictService(service).groups(caller, filter, { limit, cursor })
      return { groups: page.items, cursor: page.cursor }
    },
  }),
  operation({
    name: 'conflictStats',
    http: 'GET /v1/conflicts/stats',
    summary: 'Counts the conflicts in each space, and lists the rules that this node cannot evaluate.',
    permission: 'read',
    repeat: 'read',
    parameters: object({
      'space?': inSpace,
      'since?': count('Also count the conflicts closed since this time, in milliseconds, by kind of decider.'),
    }),
    response: object({ spaces: listOf(conflictStats) }),
    codes: ['not_found'],
    run: async (service, _caller, options) => ({ spaces: await new ConflictService(service).stats(options) }),
  }),
  operation({
    name: 'conflictActions',
    http: 'GET /v1/conflicts/actions',
    summary:
      'Lists the actions that a `compensate` decision can name: those of this node, and those named by policies.',
    permission: 'any',
    repeat: 'read',
    parameters: object({}),
    response: object({
      actions: listOf(object({ name: string, isLocal: { ...boolean, description: 'This node can run it.' } })),
    }),
    codes: [],
    run: ({ node }) => ({ actions: node.conflicts.actions() }),
  }),
  operation({
    http: 'GET /v1/conflicts/{id}',
    names,
    summary: 'Returns a conflict with its surrounding history: all the evidence needed for a decision.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: conflictParameters,
    response: object({ ...conflictFields, history: conflictHistory }),
    codes: ['not_found'],
    async run(
      service,
      caller,
      { conflict: id, space },
    ): Promise<Conflict & { readonly history: readonly ConflictHistoryItem[] }> {
      return {
        ...new ConflictService(service).get(caller, id, space),
        history: await new ConflictService(service).history(caller, id, space),
      }
    },
  }),
  operation({
    name: 'conflict',
    summary: 'Returns a conflict.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: conflictParameters,
    response: conflict,
    codes: ['not_found'],
    run: (service, caller, { conflict: id, space }) => new ConflictService(service).get(caller, id, space),
  }),
  operation({
    name: 'conflictHistory',
    summary: 'Returns the history around a conflict.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: conflictParameters,
    response: object({ items: conflictHistory }),
    codes: ['not_found'],
    isLarge: true,
    run: async (service, caller, { conflict: id, space }) => ({
      items: await new ConflictService(service).history(caller, id, space),
    }),
  }),
  operation({
    name: 'raise',
    http: 'POST /v1/conflicts',
    body: ['space', 'keys', 'dots', 'reason', 'severity'],
    summary:
      'Reports a contradiction between entries. Reporting the same keys again does not create a second conflict.',
    permission: 'checked-inside',
    repeat: 'numbered',
    parameters: object({ ...raiseFields, ...raiseAuthorship, ...writeConcernParameters }),
    response: reportResponse,
    statuses: writeStatuses,
    codes: reportCodes,
    run: (service, caller, args) => new ConflictService(service).changeReport('raise', caller, args),
  }),
  operation({
    name: 'withdraw',
    http: 'POST /v1/conflicts/withdraw',
    body: ['space', 'keys', 'reason'],
    summary: "Withdraws the caller's own report about these keys. Changes nothing if there is none.",
    permission: 'checked-inside',
    repeat: 'numbered',
    parameters: object({ ...withdrawFields, ...authorship, ...writeConcernParameters }),
    response: reportResponse,
    statuses: writeStatuses,
    codes: reportCodes,
    run: (service, caller, args) => new ConflictService(service).changeReport('withdraw', caller, args),
  }),
  action(
    'resolve',
    'Decides a conflict in one delta. Repeating the same decision has no effect.',
    decisionFields,
    choiceCodes,
  ),
  operation({
    name: 'resolveAll',
    http: 'POST /v1/conflicts/resolve',
    body: [...Object.keys(bulkFilters).map((field) => field.replace('?', '')), 'choice', 'reason'],
    summary: 'Decides all open conflicts that match the filters. Those to which the choice does not apply stay open.',
    permission: 'checked-inside',
    repeat: 'never',
    parameters: object({
      ...bulkFilters,
      choice: bulkChoice,
      ...authorship,
      'durability?': writeConcernParameters['durability?'],
    }),
    response: bulkResult,
    codes: actionCodes.filter((code) => code !== 'conflict_closed'),
    run: (service, caller, args) => new ConflictService(service).resolveAll(caller, args),
  }),
  operation({
    name: 'previewDecisions',
    summary: 'Shows what `resolveAll` would do to each conflict: the values before and after, and what would be lost.',
    permission: 'checked-inside',
    repeat: 'read',
    parameters: object({ ...bulkFilters, 'choice?': bulkChoice, ...paging }),
    response: object({ previews: listOf(decisionPreview), 'cursor?': string }),
    codes: ['not_found', 'invalid_token'],
    isLarge: true,
    async run(service, caller, { choice, limit, cursor, ...filter }) {
      const page = await new ConflictService(service).previewDecisions(caller, filter, choice, { limit, cursor })
      return { previews: page.items, cursor: page.cursor }
    },
  }),
  action('ack', 'Acknowledges a conflict, which stops policies from resolving it.', {}),
  action('assign', 'Assigns the conflict to an owner.', {
    to: { type: ['string', 'null'], description: 'The new owner; null for none.' },
  }),
  action(
    'snooze',
    'Snoozes the conflict, which suspends its notifications unless it becomes more urgent.',
    {
      'forMs?': { ...integer, description: 'The duration of the snooze. Set either this or `untilMs`.' },
      'untilMs?': { ...integer, description: 'The end time of the snooze. A time in the past ends it.' },
    },
    ['not_permitted'],
  ),
  action(
    'propose',
    'Proposes a decision. The proposal is recorded, and nothing else changes.',
    {
      ...decisionFields,
      'confidence?': { ...number, minimum: 0, maximum: 1, description: "The proposer's confidence." },
    },
    choiceCodes,
  ),
  operation({
    name: 'audit',
    http: 'GET /v1/audit',
    summary:
      "Returns this node's audit log of conflicts and external resources, oldest first, or newest first with `before`.",
    permission: 'read',
    repeat: 'read',
    parameters: object({
      'space?': {
        ...string,
        description: 'Only this space. Without it, the caller must be permitted to read all spaces.',
      },
      'conflict?': { ...string, description: 'Only the conflict, task or resource with this id.' },
      'after?': count('Only lines after this line number.'),
      'before?': count(
        'Only lines before this line number, newest first; 0 starts at the newest line. A page may be empty.',
      ),
      'limit?': paging['limit?'],
    }),
    response: object({
      lines: listOf(renderedAuditLine),
      'after?': { ...integer, description: 'The `after` value for the next page.' },
      'before?': { ...integer, description: 'The `before` value for the next page, if the request had `before`.' },
    }),
    codes: ['not_found'],
    isLarge: true,
    run: (service, _caller, { conflict: id, limit, ...options }) =>
      new ConflictService(service).audit({ ...options, ...(id !== undefined && { id }) }, limit),
  }),
  operation({
    name: 'verifyAudit',
    http: 'GET /v1/audit/verify',
    summary: "Verifies the hash chain of this node's audit log.",
    permission: 'read',
    repeat: 'read',
    parameters: object({}),
    response: auditReport,
    codes: [],
    run: ({ node }) => node.conflicts.verifyAudit(),
  }),
]

/** Defines an action on one conflict. */
function action<Name extends ConflictAction, Fields extends SchemaFields>(
  name: Name,
  summary: string,
  fields: Fields,
  codes: readonly ErrorCode[] = [],
) {
  return operation({
    name,
    http: `POST /v1/conflicts/{id}/${name}`,
    names,
    body: [...Object.keys(fields).map((field) => field.replace('?', '')), 'reason'],
    summary,
    permission: 'checked-inside',
    repeat: 'numbered',
    parameters: object({ conflict: keyPart, 'space?': inSpace, ...fields, ...authorship, ...writeConcernParameters }),
    response: actionResponse,
    statuses: writeStatuses,
    codes: [...actionCodes, ...codes],
    turn: (service, caller, { conflict: id, space }) =>
      name === 'resolve' ? new ConflictService(service).turnToDecide(caller, id, space) : undefined,
    run: (service, caller, { conflict: id, ...args }) => new ConflictService(service).act(caller, name, id, args),
  })
}

export const conflictSubscriptions: readonly SubscriptionSpec[] = [
  subscription({
    name: 'watchConflicts',
    http: 'GET /v1/conflicts/watch',
    summary:
      'Streams changes to conflicts as server-sent events. The events name no entries, so this requires permission to read the whole space.',
    permission: 'read',
    parameters: object({ 'space?': string }),
    response: { ...string, description: 'Events: `conflict`, `gap` and, before the server closes, `end`.' },
    codes: ['not_found'],
    open: (service, _caller, { space }, signal) => new ConflictService(service).watch(space, signal),
    eventName: ({ change }) => (change === 'gap' ? 'gap' : 'conflict'),
  }),
]
