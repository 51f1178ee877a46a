/** Commands that list, show and resolve conflicts: concurrent changes that merging alone cannot reconcile. */
import { countText, limits, listText, oneLine } from '@skein/core/base'
import type { BulkChoice, Choice, Conflict, ConflictSide, Dot } from '@skein/core'
import { dotOf } from '@skein/core/codecs'
import { choiceText, isUnnoticed, notificationAdvice, severities, waitingText, wonText } from '@skein/core/conflicts'
import type { ActionResponse, ConflictView, DecisionPreview } from '@skein/core/conflicts/node'
import type { ArgumentsOf } from '@skein/core/plugin'
import { longRequestTimeoutMs, pagesOf, type Client, type AsTyped } from '../http-client.ts'
import {
  CommandRejectedError,
  UsageError,
  countOption,
  parseOperations,
  reasonOption,
  parseValue,
  rejectWithout,
} from '../command.ts'
import type { CommandResult, Call, Cell, Command, Options, Tone } from '../command.ts'
import { programName } from '../program-name.ts'
import { agoText, short } from '../terminal.ts'
import { parseDurationArgument, waitOption } from './entries.ts'
import { fetchSpacesNotHeld, warnOfSpacesNotHeld } from './spaces-not-held.ts'
import { conflictLines, dryRunLines, groupLines, stageText } from '../conflict-text.ts'

const id = { name: 'ID' } as const
const spaceOption: Options = { space: { placeholder: 'SPACE', help: 'Search only this space.' } }

const actionOptions: Options = {
  ...spaceOption,
  ...reasonOption,
  ...waitOption,
}

const choiceOptions: Options = {
  revision: {
    placeholder: 'REVISION',
    help: 'The revision that you reviewed, from `conflicts show`.',
  },
  pick: { placeholder: 'SIDE', help: 'Keep this side: its name or number in `conflicts show`.' },
  passage: {
    placeholder: 'ID=SIDE',
    repeatable: true,
    help: 'In a text: keep this version of a passage, or with `merged` leave it as it is.',
  },
  'keep-once': { help: 'In a text: where all sides made the same edit, keep it once.' },
  combine: {
    placeholder: 'FIELD,...',
    help: 'Apply what every side added to or subtracted from these numbers. Name counts and amounts, not timestamps.',
  },
  value: { placeholder: 'VALUE', help: 'Write this value instead, or these fields (JSON) of the only entry.' },
  entries: {
    placeholder: 'JSON',
    help: 'Write corrections by key: the fields of a record, the value of a counter, or null to delete the entry.',
  },
  write: {
    placeholder: 'OPERATIONS',
    help: 'Apply one operation or a list of operations (JSON) to the entries involved.',
  },
  'keep-both': { help: 'Keep the entries as they are.' },
  compensate: { placeholder: 'ACTION', help: 'Run ACTION to compensate for an external effect.' },
  undo: { placeholder: 'SIDE', help: 'With --compensate: the side whose effect to undo.' },
  dismiss: { help: 'Dismiss it as not a conflict. Requires --reason.' },
}

const filterOptions: Options = {
  prefix: { placeholder: 'PREFIX', help: 'Only conflicts involving a key that starts with PREFIX.' },
  rule: { placeholder: 'RULE', help: 'Only conflicts detected by this rule.' },
  group: { placeholder: 'GROUP', help: 'Only conflicts of this group, as `conflicts` names it.' },
  stage: {
    placeholder: 'STAGE',
    help: '`open`, `acknowledged`, `assigned`, `proposed`, `snoozed`, `resolved` or `dismissed`.',
  },
  severity: { placeholder: 'SEVERITY', help: '`low`, `medium`, `high` or `critical`.' },
  owner: { placeholder: 'AGENT', help: 'Only conflicts assigned to this agent.' },
  overdue: { help: 'Only overdue conflicts.' },
}

const bulkOptions: Options = {
  all: { help: 'Decide all open conflicts that match the filters.' },
  'keep-last': { help: 'With --all: keep the side that wrote last.' },
  'keep-first': { help: 'With --all: keep the side that wrote first.' },
  ...filterOptions,
  yes: { help: 'With --all: confirm the decisions. Without it, their effects are only shown.' },
}

const listOptions: Options = {
  ...filterOptions,
  state: { placeholder: 'STATE', help: '`open` (the default), `closed` or `all`.' },
  limit: { placeholder: 'N', help: 'List at most N conflicts (default 100).' },
}

export const conflictCommands: readonly Command[] = [
  {
    name: 'conflicts',
    summary: 'summarize open conflicts, in groups of similar ones',
    description:
      'A group has the same rules and key prefix. With one of the options below, or --json, this is `conflicts ls`.',
    args: [{ name: 'SPACE', optional: true }],
    options: listOptions,
    examples: ['skein conflicts'],
    run: (call) =>
      call.json || Object.keys(listOptions).some((name) => call.has(name)) ? list(call) : summarize(call),
  },
  {
    name: 'conflicts ls',
    summary: 'list conflicts (open ones by default)',
    args: [{ name: 'SPACE', optional: true }],
    options: listOptions,
    examples: ['skein conflicts ls', 'skein conflicts ls orders --severity critical --overdue --json'],
    run: list,
  },
  {
    name: 'conflicts stats',
    summary: 'count the conflicts in each space, and list the rules that this node cannot evaluate',
    description:
      'CLOSED: decided within the last week. PENDING: changes that this node has yet to evaluate, or that wait for a detector. UNEXAMINED: writes that a detector failed on, or had no room for.',
    args: [{ name: 'SPACE', optional: true }],
    options: {},
    examples: ['skein conflicts stats', 'skein conflicts stats orders --json'],
    async run(call) {
      const { spaces } = await call.client().call('conflictStats', { space: call.args[0] })
      await warnOfOmissions(call, call.args[0])
      const rows = spaces.map(({ space, open, closed, pending, unexamined, rules, notEvaluated }): Cell[] => [
        space,
        ...[open, closed, pending, unexamined, rules.length].map(String),
        { text: notEvaluated.join(', '), tone: 'bad' },
      ])
      const columns = ['space', 'open', 'closed', 'pending', 'unexamined', 'rules', 'not evaluated']
      return { data: spaces, text: { columns, rows, none: 'no spaces' } }
    },
  },
  {
    name: 'conflicts show',
    summary: 'show a conflict and the evidence needed to decide it',
    description:
      'A prefix of the id is enough. --json and `skein ui` also show the surrounding changes, and which of them each side had seen.',
    args: [id],
    options: spaceOption,
    examples: ['skein conflicts show 7d2f03aa', 'skein conflicts show 7d2f03aa --json'],
    async run(call) {
      const conflict = await fetchConflict(call, await resolveId(call))
      const text = conflictLines(conflict, Date.now()).join('\n')
      const isAdvised = call.screen.isTerminal && (await lacksTargets(call, [conflict]))
      return { data: conflict, text, ...(isAdvised && { note: notificationAdvice }) }
    },
  },
  {
    name: 'conflicts raise',
    summary: 'report entries that contradict each other',
    description:
      'Reporting the same keys again does not create a second conflict. The entries are neither changed nor blocked.',
    args: [{ name: 'SPACE' }, { name: 'KEY', repeatable: true }],
    options: {
      reason: { placeholder: 'TEXT', help: 'Why they contradict each other. Required.' },
      severity: { placeholder: 'SEVERITY', help: '`low`, `medium` (the default), `high` or `critical`.' },
      dot: {
        placeholder: 'ORIGIN-SEQ',
        repeatable: true,
        help: 'A write involved in the contradiction. The default is the newest live writes of each entry.',
      },
      ...waitOption,
    },
    examples: ["skein conflicts raise plans deploy freeze --reason 'Friday is within the freeze'"],
    async run(call) {
      const [space = '', ...keys] = call.args
      const [reason, severity, wait] = ['reason', 'severity', 'wait'].map((option) => call.text(option))
      if (reason === undefined) throw new UsageError('--reason must say why the entries contradict each other')
      const dots = call.has('dot') ? call.texts('dot').map(parseDot) : undefined
      const result = await call.client().call('raise', { space, keys, dots, reason, severity, wait })
      // Pass `changed: true` so that the conflict's id and stage are printed even if the same conflict had already been
      // raised.
      return { ...actionResult({ ...result, changed: true }, stageSummary), data: result }
    },
  },
  {
    name: 'conflicts withdraw',
    summary: 'withdraw your own report about entries',
    description:
      "Name the same keys as for `skein conflicts raise`, as the same agent. The conflict closes unless it has another reason, such as another agent's report.",
    args: [{ name: 'SPACE' }, { name: 'KEY', repeatable: true }],
    options: { reason: { placeholder: 'TEXT', help: 'Why the report no longer holds.' }, ...waitOption },
    examples: ['skein conflicts withdraw plans deploy freeze'],
    async run(call) {
      const [space = '', ...keys] = call.args
      const [reason, wait] = ['reason', 'wait'].map((option) => call.text(option))
      const response = await call.client().call('withdraw', { space, keys, reason, wait })
      const verdicts = response.conflict?.verdicts
      if (response.changed || verdicts === undefined) return actionResult(response, stageSummary)
      const authors = [...new Set(verdicts.map(({ agent }) => oneLine(agent)))].join(', ')
      return { data: response, text: `nothing to change: the conflict stays open, as reported by ${authors}` }
    },
  },
  {
    name: 'conflicts resolve',
    summary: 'decide a conflict, or all that match',
    description:
      'Specify exactly one of --pick, --combine, --value, --entries, --write, --keep-both, --compensate and --dismiss, or for a text --keep-once and any number of --passage. The command fails if the dispute, or a value that the choice would overwrite, has changed since the given revision. With --all instead of ID, specify one of --pick AGENT, --combine, --keep-last, --keep-first, --keep-once, --keep-both and --dismiss; conflicts to which the choice does not apply stay open. You can also decide in the web console: run `skein ui`.',
    args: [{ ...id, optional: true }],
    options: { ...choiceOptions, ...actionOptions, ...bulkOptions },
    examples: [
      "skein conflicts resolve 7d2f03aa --revision REVISION --pick ada --reason 'asked the bank'",
      `skein conflicts resolve 7d2f03aa --revision REVISION --entries '{"refund/9": {"state": "denied"}, "stock": 0}'`,
      'skein conflicts resolve --all --space orders --group field:order/ --keep-last',
      'skein conflicts resolve --all --space bank --group field+race:account/ --combine balance,transfers --yes',
    ],
    run: (call) => (call.has('all') ? resolveAll(call) : resolveOne(call)),
  },
  {
    name: 'conflicts ack',
    summary: 'acknowledge a conflict',
    args: [id],
    options: actionOptions,
    examples: ['skein conflicts ack 7d2f03aa --agent ada'],
    run: async (call) => actionResult(await call.client().call('ack', await actionArgs(call)), stageSummary),
  },
  {
    name: 'conflicts assign',
    summary: 'assign a conflict to an owner, or unassign it',
    args: [id, { name: 'AGENT', optional: true }],
    options: actionOptions,
    examples: ['skein conflicts assign 7d2f03aa ada', 'skein conflicts assign 7d2f03aa'],
    run: async (call) =>
      actionResult(
        await call.client().call('assign', { ...(await actionArgs(call)), to: call.args[1] ?? null }),
        stageSummary,
      ),
  },
  {
    name: 'conflicts snooze',
    summary: 'snooze a conflict; a TIME of 0 ends the snooze',
    args: [id, { name: 'TIME' }],
    options: actionOptions,
    examples: ['skein conflicts snooze 7d2f03aa 4h'],
    async run(call) {
      const forMs = parseDurationArgument(call.args[1] ?? '', 's')
      return actionResult(await call.client().call('snooze', { ...(await actionArgs(call)), forMs }), stageSummary)
    },
  },
  {
    name: 'conflicts propose',
    summary: 'propose a decision',
    args: [id],
    options: {
      ...choiceOptions,
      confidence: { placeholder: 'FRACTION', help: 'Your confidence, from 0 to 1.' },
      ...actionOptions,
    },
    examples: [
      "skein conflicts propose 7d2f03aa --revision REVISION --keep-both --confidence 0.8 --reason 'two orders'",
    ],
    async run(call) {
      const conflict = await fetchConflict(call, await resolveId(call))
      const confidence = call.text('confidence')
      const proposal = {
        ...(await actionArgs(call, conflict.id)),
        revision: requireRevision(call),
        choice: parseChoice(call, conflict),
        ...(confidence !== undefined && { confidence: parseFraction(confidence) }),
      }
      return actionResult(await call.client().call('propose', proposal), stageSummary)
    },
  },
]

const severityTones: Readonly<Record<Conflict['severity'], Tone>> = {
  low: 'dim',
  medium: 'warning',
  high: 'bad',
  critical: 'bad',
}

function parseFilters(call: Call) {
  const [prefix, rule, group, stage, severity, owner] = ['prefix', 'rule', 'group', 'stage', 'severity', 'owner'].map(
    (name) => call.text(name),
  )
  return { prefix, rule, group, stage, severity, owner, overdue: call.has('overdue') || undefined }
}

async function resolveOne(call: Call): Promise<CommandResult> {
  for (const option of Object.keys(bulkOptions)) rejectWithout(call, option, '--all')
  if (call.args[0] === undefined) throw new UsageError('specify the ID of a conflict, or --all')
  const conflict = await fetchConflict(call, await resolveId(call))
  const choice = parseChoice(call, conflict)
  const revision = requireRevision(call)
  const response = await call.client().call('resolve', { ...(await actionArgs(call, conflict.id)), revision, choice })
  return actionResult(response, ({ state, reasons, contradictory, sides }) => {
    const decided = `decided: ${choiceText(choice)}`
    if (state === 'closed') return decided
    const causes = contradictory ? ['a concurrent decision differs'] : reasons.map(({ description }) => description)
    const standing = sides.flatMap((side) => (side.won?.isLeftByPick ? `${side.name} ${wonText(side)}` : []))
    const next = `Review it again: ${programName} conflicts show ${short(conflict.id)}`
    return [decided, `The conflict is still open: ${[...causes, ...standing].join('; ')}.`, next]
      .map(oneLine)
      .join('\n')
  })
}

const bulkChoices = ['pick', 'combine', 'keep-last', 'keep-first', 'keep-once', 'keep-both', 'dismiss'] as const

async function resolveAll(call: Call): Promise<CommandResult> {
  if (call.args[0] !== undefined) throw new UsageError('ID and --all must not be combined')
  for (const option of ['revision', 'passage', 'value', 'entries', 'write', 'compensate', 'undo', 'wait'])
    rejectWithout(call, option, 'ID')
  const kind = selectOne(call, bulkChoices)
  const [side, reason] = [call.text('pick'), call.text('reason')]
  if (kind === 'dismiss' && reason === undefined) throw new UsageError('--dismiss requires --reason')
  const choice: BulkChoice = {
    kind,
    ...(side !== undefined && { side }),
    ...(kind === 'combine' && { fields: parseCombined(call) }),
  }
  const filters = { ...parseFilters(call), space: call.text('space') }
  await warnOfOmissions(call, filters.space)
  if (!call.has('yes')) return dryRun(call.client(), { ...filters, choice })
  const result = await call
    .client()
    .call('resolveAll', { ...filters, choice, reason }, { timeoutMs: longRequestTimeoutMs })
  const { resolved, remaining, problems } = result
  const lines = [
    `decided ${countText(resolved, 'conflict')}${remaining === 0 ? '' : `; ${remaining} still open`}`,
    ...Array.from(
      Map.groupBy(problems, ({ space, message }) => `in ${space}: ${message}`),
      ([text, same]) => `${listText(same.map(({ id }) => short(id)))} ${text}`,
    ),
    ...(remaining > problems.length ? [`and ${remaining - problems.length} more`] : []),
    ...(remaining > 0 ? [`\`${programName} conflicts\` shows how to decide the rest.`] : []),
  ]
  return { data: result, text: lines.map(oneLine).join('\n'), ok: remaining === 0 }
}

async function dryRun(client: Client, query: AsTyped<ArgumentsOf<'previewDecisions'>>): Promise<CommandResult> {
  const previews: DecisionPreview[] = []
  for await (const page of pagesOf(client, 'previewDecisions', { ...query, limit: limits.pageItems }))
    previews.push(...page.previews)
  const data = { matching: previews.length, previews }
  if (previews.length === 0) return { data, text: 'no conflicts match', ok: true }
  return { data, text: dryRunLines(previews).join('\n'), ok: false }
}

async function warnOfOmissions(call: Call, space: string | undefined): Promise<void> {
  if (space === undefined) warnOfSpacesNotHeld(call, 'list of conflicts and approvals', await fetchSpacesNotHeld(call))
}

/** Reports whether one of the conflicts goes unnoticed because the node has no notification target. */
async function lacksTargets(call: Call, conflicts: readonly Conflict[]): Promise<boolean> {
  return conflicts.some(isUnnoticed) && !(await call.client().call('health', {})).hasConflictTargets
}

/** A few screens of text. */
const maxGroups = 20

async function summarize(call: Call): Promise<CommandResult> {
  const { groups, cursor } = await call.client().call('conflictGroups', { space: call.args[0], limit: maxGroups })
  await warnOfOmissions(call, call.args[0])
  if (groups.length === 0) return { data: groups, text: { columns: [], rows: [], none: 'no conflicts' } }
  const more = cursor === undefined ? '' : ` More groups exist: \`${programName} conflicts ls\` lists their conflicts.`
  const examples = groups.flatMap((group) => group.examples)
  const advice = (await lacksTargets(call, examples)) ? `\n${notificationAdvice}` : ''
  return {
    data: groups,
    text: groups.map((group) => groupLines(group).join('\n')).join('\n\n'),
    note: `\`${programName} conflicts show ID\` shows the sides of a conflict. \`resolve --all\` only shows what it would do, until you add --yes.${more}${advice}`,
  }
}

async function list(call: Call): Promise<CommandResult> {
  const limit = countOption(call, 'limit', 100)
  const query = { ...parseFilters(call), space: call.args[0], state: call.text('state') }
  const conflicts: Conflict[] = []
  let hasMore = false
  // The node lists conflicts in id order. Query one severity at a time, highest first, so that `--limit` never cuts off
  // the most severe conflicts.
  for (const severity of query.severity === undefined ? severities.toReversed() : [query.severity]) {
    for await (const conflict of listConflicts(call.client(), { ...query, severity })) {
      hasMore = conflicts.length >= limit
      if (hasMore) break
      conflicts.push(conflict)
    }
    if (hasMore) break
  }
  await warnOfOmissions(call, query.space)
  const nowMs = Date.now()
  const rows = conflicts.toSorted(bySeverity).map((conflict): Cell[] => {
    const { severity, space, reasons, keys, sides, raisedAt } = conflict
    const agents = [...new Set(sides.flatMap(({ agent }) => agent ?? []))].join(', ')
    const stage = stageText(conflict, nowMs)
    return [
      short(conflict.id),
      { text: severity, tone: severityTones[severity] },
      space,
      keys.join(', '),
      reasons.map(({ rule }) => rule).join(', '),
      agents,
      agoText(nowMs - raisedAt),
      conflict.overdue ? { text: stage, tone: 'bad' } : stage,
    ]
  })
  const columns = ['id', 'severity', 'space', 'entries', 'rule', 'agents', 'raised', 'state']
  const waiting = conflicts.filter(({ state, policy }) => state === 'open' && policy === undefined)
  const hints = [
    ...(waiting.length > 0 ? [waitingText(waiting.length)] : []),
    ...(call.screen.isTerminal && (await lacksTargets(call, waiting)) ? [notificationAdvice] : []),
    `${programName} conflicts show ${short(conflicts[0]?.id ?? '')} shows the details of a conflict.`,
  ]
  const notes = [
    ...(conflicts.length > 0 && call.screen.isTerminal ? hints : []),
    ...(hasMore ? ['More conflicts exist: raise --limit.'] : []),
  ]
  return { data: conflicts, text: { columns, rows, none: 'no conflicts' }, note: notes.join('\n') }
}

/** Orders by descending severity, then oldest first. */
function bySeverity(a: Conflict, b: Conflict): number {
  const weight = ({ severity }: Conflict): number => severities.indexOf(severity)
  return weight(b) - weight(a) || a.raisedAt - b.raisedAt
}

async function* listConflicts(
  client: Client,
  query: AsTyped<ArgumentsOf<'conflicts'>>,
): AsyncGenerator<Conflict, void, void> {
  for await (const { conflicts } of pagesOf(client, 'conflicts', query)) yield* conflicts
}

/** Expands an abbreviated id to the full id. */
async function resolveId(call: Call): Promise<string> {
  const prefix = call.args[0] ?? ''
  if (prefix.length === 32) return prefix
  if (!/^[0-9a-f]{4,31}$/.test(prefix))
    throw new UsageError(`ID must be at least the first four hexadecimal digits of a conflict id, not ${prefix}`)
  const matches: string[] = []
  const query = { space: call.text('space'), state: 'all', conflict: prefix }
  for await (const conflict of listConflicts(call.client(), query)) matches.push(conflict.id)
  const [only, another] = matches
  if (only === undefined)
    throw new CommandRejectedError(
      'not_found',
      `no conflict id starts with ${prefix}`,
      `List them with \`${programName} conflicts ls\`.`,
    )
  if (another !== undefined)
    throw new UsageError(`${matches.length} conflict ids start with ${prefix}: give more digits`)
  return only
}

async function fetchConflict(call: Call, fullId: string): Promise<ConflictView> {
  const [client, query] = [call.client(), { conflict: fullId, space: call.text('space') }]
  const [conflict, { items }] = await Promise.all([
    client.call('conflict', query),
    client.call('conflictHistory', query),
  ])
  return { ...conflict, history: items }
}

/** Returns the arguments common to all actions on a conflict. */
async function actionArgs(call: Call, conflict?: string) {
  const [space, wait, reason] = ['space', 'wait', 'reason'].map((option) => call.text(option))
  return { conflict: conflict ?? (await resolveId(call)), space, wait, reason }
}

function actionResult(
  response: Omit<ActionResponse, 'result'>,
  describe: (conflict: Conflict) => string,
): CommandResult {
  const { changed, conflict } = response
  const text = !changed ? 'nothing to change' : conflict === undefined ? 'done' : describe(conflict)
  return { data: response, text }
}

function stageSummary(conflict: Conflict): string {
  return `${short(conflict.id)} is ${stageText(conflict, Date.now())}`
}

const choices = ['pick', 'combine', 'value', 'entries', 'write', 'keep-both', 'compensate', 'dismiss']

function selectOne<Name extends string>(call: Call, names: readonly Name[]): Name {
  const [selected, another] = names.filter((name) => call.has(name))
  if (selected !== undefined && another === undefined) return selected
  throw new UsageError(`specify exactly one of ${names.map((name) => `--${name}`).join(', ')}`)
}

function parseChoice(call: Call, { sides }: Conflict): Choice {
  if (call.has('passage') || call.has('keep-once')) return parsePassages(call)
  const kind = selectOne(call, choices)
  const text = call.text(kind) ?? ''
  const undone = call.text('undo')
  if (undone !== undefined && kind !== 'compensate') throw new UsageError('--undo requires --compensate')
  switch (kind) {
    case 'pick':
      return { kind, side: parseSide('pick', text, sides) }
    case 'combine':
      return { kind, fields: parseCombined(call) }
    case 'value':
      return { kind: 'write', value: parseValue(text) as NonNullable<Choice['value']> }
    case 'entries':
      return { kind: 'write', entries: parseValue(text) as NonNullable<Choice['entries']> }
    case 'write':
      return { kind, operations: parseOperations(text) }
    case 'compensate':
      return { kind, action: text, ...(undone !== undefined && { side: parseSide('undo', undone, sides) }) }
    case 'dismiss':
      return { kind }
    default:
      return { kind: 'keep-both' }
  }
}

function parsePassages(call: Call): Choice {
  const other = [...choices, 'undo'].find((name) => call.has(name))
  if (other !== undefined) throw new UsageError(`--${other} must not be combined with --passage or --keep-once`)
  const passages = new Map<string, string>()
  for (const text of call.texts('passage')) {
    const [, passage, side] = /^([^=]+)=(.+)$/.exec(text) ?? []
    if (passage === undefined || side === undefined) throw new UsageError(`--passage must be ID=SIDE, not ${text}`)
    if (passages.has(passage)) throw new UsageError(`--passage must name ${passage} only once`)
    passages.set(passage, side)
  }
  return {
    kind: 'pick',
    ...(passages.size > 0 && { passages: Object.fromEntries(passages) }),
    ...(call.has('keep-once') && { keepOnce: true }),
  }
}

function parseCombined(call: Call): string[] {
  const text = call.text('combine') ?? ''
  const fields = text.split(',').map((field) => field.trim())
  if (fields.includes('') || fields.includes('...'))
    throw new UsageError(`--combine must name the numbers to add up, such as points,balance, not ${text}`)
  return fields
}

function parseDot(text: string): Dot {
  const [, origin, seq] = /^(.*)-(\d+)$/.exec(text) ?? []
  const dot = dotOf(origin, Number(seq))
  if (dot === undefined) throw new UsageError(`--dot must be ORIGIN-SEQ with a decimal SEQ, not ${text}`)
  return dot
}

/** Returns the name of the side that has this name or number. */
function parseSide(option: string, text: string, sides: readonly ConflictSide[]): string {
  const side = sides.find(({ name }) => name === text) ?? (/^\d+$/.test(text) ? sides[Number(text) - 1] : undefined)
  if (side !== undefined) return side.name
  const names = sides.map(({ name }) => name).join(', ')
  throw new UsageError(`--${option} must be one of ${names}, or a number from 1 to ${sides.length}, not ${text}`)
}

/** A revision cannot be abbreviated: it says which values the user has reviewed. */
function requireRevision(call: Call): string {
  const revision = call.text('revision')
  if (revision === undefined) throw new UsageError('--revision is required: pass the one that `conflicts show` prints')
  return revision
}

function parseFraction(text: string): number {
  const fraction = Number(text)
  if (text.trim() === '' || !(fraction >= 0 && fraction <= 1))
    throw new UsageError(`--confidence must be a number from 0 to 1, not ${text}`)
  return fraction
}
