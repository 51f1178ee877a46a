/** Tools for agents that resolve conflicts. The node checks their permissions. */
import { SkeinError } from '../../base/errors.ts'
import {
  anyFields,
  anything,
  boolean,
  listOf,
  number,
  object,
  oneOf,
  string,
  type SchemaFields,
} from '../../base/schema.ts'
import { discardsText, leavesOpenText, losersText, mixtureText, wonText } from '../format.ts'
import { bulkChoice } from '../resolve/bulk-choice.ts'
import { decisionKinds } from '../record/choice.ts'
import { severities } from '../rules/rule-interface.ts'
import type { Conflict } from '../resolve/evidence.ts'
import type { DisputedNumber } from '../resolve/logged-evidence.ts'
import { listText } from '../../base/text/format.ts'
import type { ResponseOf } from '../../service/operation-types.ts'
import { tool, toolOf, type OperationTool, type Tool } from '../../service/mcp/tool.ts'
import { dot } from '../../crdt/entry-version.ts'

const conflict = { ...string, description: 'Its id' }
/** These tools have no default space, so that a conflict is looked up in all spaces unless the agent names one. */
const defaults = { space: undefined }

const decisionFields: SchemaFields = {
  conflict,
  revision: { ...string, description: 'As reviewed' },
  choice: {
    ...object({
      kind: oneOf(decisionKinds),
      'side?': string,
      'passages?': anything,
      'keepOnce?': boolean,
      'fields?': listOf(string),
      'value?': anything,
      'entries?': {
        ...anyFields,
        description: 'By key: fields to set, a counter total, {old: new} for a text, or null to delete',
      },
      'operations?': { ...listOf(anyFields), description: 'Like {key, type: "record", op: "unset", paths}' },
      'action?': string,
    }),
    description: 'pick takes side, combine fields, write entries',
  },
  reason: string,
}

/** Characters of JSON up to which an outline shows the entries. `show_conflict` has the longer ones. */
const maxPreviewLength = 500

/** Returns what a model needs to choose: why the conflict is open, its sides, and the entries after each choice. */
function conflictOutline(conflict: Conflict): object {
  const { id, space, revision, severity, summary, keys, advice, reasons, sides, current } = conflict
  const entries = (previews: Conflict['current'] = []): object | undefined => {
    const shown = previews.filter(({ exists, value }) => !exists || value !== undefined)
    const values = Object.fromEntries(shown.map(({ key, value = null }) => [key, value]))
    return shown.length > 0 && JSON.stringify(values).length <= maxPreviewLength ? values : undefined
  }
  const shownEntries = entries(current)
  const omitsEntries =
    keys.length > 1 && current.length > 0 && (shownEntries === undefined || current.length < keys.length)
  return {
    id,
    space,
    revision,
    severity,
    summary,
    keys,
    ...(keys.length > 1 && { disputedKey: conflict.disputedKey }),
    advice,
    reasons: reasons.map(({ rule, description }) => `${rule}: ${description}`),
    sides: sides.map((side) => {
      const { name, key, canPick, result } = side
      const effects = [discardsText(side), mixtureText(side), leavesOpenText(side)].filter(Boolean).join(', and ')
      const warning = effects.slice(0, maxPreviewLength).toWellFormed() || undefined
      const outcome = side.losers === undefined ? entries(result) : losersText(side, conflict)
      return { name, key, won: wonText(side), canPick, result: outcome, warning: warning && `Picking it ${warning}` }
    }),
    numbers: conflict.numbers?.map(numberOutline),
    current: shownEntries,
    ...(omitsEntries && { omitted: 'Not all entries are shown. Read them with show_conflict, or by their keys.' }),
    ...(conflict.passages && passagesOutline(conflict.passages)),
  }
}

/** A decision on these passages responds with the next ones. */
const maxOutlinedPassages = 20

function passagesOutline(passages: NonNullable<Conflict['passages']>): object {
  const shorten = (text: string): string =>
    text.length > maxPreviewLength ? `${text.slice(0, maxPreviewLength).toWellFormed()}… (see show_conflict)` : text
  return {
    passages: passages.slice(0, maxOutlinedPassages).map(({ id, merged, isSameEdit, sides }) => {
      const versions = Object.fromEntries(sides.map(({ name, text }) => [name, shorten(text)]))
      return { id, isSameEdit, versions: { ...versions, merged: shorten(merged) } }
    }),
    ...(passages.length > maxOutlinedPassages && { furtherPassages: passages.length - maxOutlinedPassages }),
    howToDecide:
      '{kind: "pick", keepOnce: true, passages: {ID: VERSION_NAME}}. keepOnce decides all passages with isSameEdit.',
  }
}

function numberOutline({ changes, ...rest }: DisputedNumber): object {
  const deeds = changes.map(({ agent, side = agent, by }) => `${side} ${by < 0 ? '' : '+'}${by}`)
  return { ...rest, ...(deeds.length > 0 && { changes: listText(deeds) }) }
}

/** An item of a listing. It has no revision, because a decision needs the sides, which the outline shows. */
function conflictLine({ id, space, keys, severity, summary }: Conflict): object {
  return { id, space, keys, severity, summary }
}

function listing(conflicts: readonly object[], cursor: string | undefined): object {
  const note = 'For the sides and `revision` of one, pass its key as `prefix`.'
  return { conflicts, cursor, ...(conflicts.length > 1 && { note }) }
}

/** Replaces the conflict in the response to an action with its outline, or with its state once it is closed. */
const withOutline: NonNullable<OperationTool['complete']> = async (_context, _args, response) => {
  const { conflict: after, ...rest } = response as ResponseOf<'resolve'>
  if (after === undefined) return rest
  const { id, state, stage } = after
  return { ...rest, conflict: { id, state, stage, ...(state === 'open' && conflictOutline(after)) } }
}

export const conflictTools: readonly OperationTool[] = [
  {
    name: 'show_conflict',
    operation: 'conflict',
    access: 'read',
    description: 'Show a conflict: its reasons, its sides, and the result of picking each.',
    fields: { conflict },
    defaults,
  },
  {
    name: 'raise_conflict',
    operation: 'raise',
    access: 'add',
    description: 'Report entries that contradict each other. No entry is changed.',
    fields: { keys: listOf(string), reason: string, 'severity?': oneOf(severities), 'dots?': listOf(dot) },
  },
  {
    name: 'withdraw_conflict',
    operation: 'withdraw',
    access: 'add',
    description: 'Withdraw your report about these entries.',
    fields: { keys: listOf(string) },
  },
  {
    name: 'propose_decision',
    operation: 'propose',
    access: 'add',
    description: 'Propose a decision to those who may decide. Nothing else is changed.',
    fields: { ...decisionFields, 'confidence?': { ...number, description: 'From 0 to 1' } },
    defaults,
    complete: withOutline,
  },
  {
    name: 'resolve_conflict_group',
    operation: 'resolveAll',
    access: 'add',
    description: 'Decide all open conflicts of a group. `keep-both` repairs nothing.',
    fields: {
      group: { ...string, description: 'From list_conflicts, with its `space`' },
      choice: bulkChoice,
      reason: string,
    },
    isIdempotent: false,
  },
]

export const decisionTools: readonly Tool[] = conflictTools.map(toolOf)

export const resolveTool: OperationTool = {
  name: 'resolve_conflict',
  operation: 'resolve',
  access: 'add',
  description: 'Decide a conflict. Fails if it has changed since `revision`.',
  fields: decisionFields,
  defaults,
  complete: withOutline,
  async check(context, args) {
    const { task } = await context.read('conflict', { conflict: args['conflict'] })
    if (task === undefined) return
    throw new SkeinError(
      'invalid_argument',
      `this conflict is an escalation of task ${task.id}: use decide_task, of the tool set work`,
    )
  },
}

/** The conflict tools of the default set. */
export const everydayConflictTools: readonly Tool[] = [
  tool({
    name: 'list_conflicts',
    access: 'read',
    description: 'List conflicts, one per group.',
    input: object({
      'prefix?': string,
      'group?': string,
      'limit?': { type: 'integer', minimum: 1, maximum: 100 },
      'cursor?': string,
      'space?': string,
    }),
    async run(context, query) {
      const { prefix, group } = query
      const describe = async (listed: Conflict, isOutlined: boolean): Promise<object> => {
        if (!isOutlined) return conflictLine(listed)
        // A listing lacks the passages of a text.
        const isText = listed.reasons.some(({ kind }) => kind === 'text')
        return conflictOutline(
          isText ? await context.read('conflict', { conflict: listed.id, space: listed.space }) : listed,
        )
      }
      if (prefix !== undefined || group !== undefined) {
        const { conflicts, cursor } = await context.read('conflicts', { limit: 10, ...query })
        const isAskedFor = ({ keys }: Conflict): boolean => conflicts.length === 1 || keys.includes(prefix ?? '')
        return listing(await Promise.all(conflicts.map((each) => describe(each, isAskedFor(each)))), cursor)
      }
      const { groups, cursor } = await context.read('conflictGroups', { limit: 10, ...query })
      const conflicts = groups.map(async ({ examples: [first], ...similar }) => ({
        ...(similar.count > 1 && similar),
        ...(await describe(first as Conflict, groups.length === 1)),
      }))
      return listing(await Promise.all(conflicts), cursor)
    },
  }),
  toolOf(resolveTool),
]
