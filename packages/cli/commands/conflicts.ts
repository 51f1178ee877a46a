/** Commands that list, show and resolve conflicts: concurrent changes that merging alone cannot reconcile. */
import { durationText, oneLine, sentence, valueText } from '@skein/core/common'
import type { Choice, Conflict, Dot } from '@skein/core'
import { dotOf, severities } from '@skein/core/records'
import { choiceText, currentText, deciderLabels, verdictText } from '@skein/core/views'
import type { ActionResponse, ArgumentsOf, ConflictView } from '@skein/core/plugin'
import { historyTexts } from '@skein/core/history-text'
import { pagesOf, type Client, type AsTyped } from '../http-client.ts'
import { CommandRejectedError, UsageError, countOption, parseOperations, reasonOption, parseValue } from '../command.ts'
import type { CommandResult, Call, Cell, Command, Options, Tone } from '../command.ts'
import { programName } from '../program-name.ts'
import { agoText, short } from '../terminal.ts'
import { parseDurationArgument, waitOption } from './entries.ts'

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
    help: 'The revision that you reviewed, from `conflicts show`. A prefix is enough.',
  },
  pick: { placeholder: 'SIDE', help: 'Keep this side: its number in `conflicts show`, or ORIGIN-SEQ.' },
  value: { placeholder: 'VALUE', help: 'Write this value instead.' },
  write: {
    placeholder: 'OPERATIONS',
    help: 'Apply one operation or a list of operations (JSON) to the entries involved.',
  },
  'keep-both': { help: 'Keep both sides.' },
  compensate: { placeholder: 'ACTION', help: 'Run ACTION to compensate for an external effect.' },
  undo: { placeholder: 'SIDE', help: 'With --compensate: the side whose effect to undo.' },
  dismiss: { help: 'Dismiss it as not a conflict. Requires --reason.' },
}

const listOptions: Options = {
  prefix: { placeholder: 'PREFIX', help: 'Only conflicts involving a key that starts with PREFIX.' },
  rule: { placeholder: 'RULE', help: 'Only conflicts detected by this rule.' },
  state: { placeholder: 'STATE', help: '`open` (the default), `closed` or `all`.' },
  stage: {
    placeholder: 'STAGE',
    help: '`open`, `acknowledged`, `assigned`, `proposed`, `snoozed`, `resolved` or `dismissed`.',
  },
  severity: { placeholder: 'SEVERITY', help: '`low`, `medium`, `high` or `critical`.' },
  owner: { placeholder: 'AGENT', help: 'Only conflicts assigned to this agent.' },
  overdue: { help: 'Only overdue conflicts.' },
  limit: { placeholder: 'N', help: 'List at most N conflicts (default 100).' },
}

export const conflictCommands: readonly Command[] = [
  {
    name: 'conflicts',
    summary: 'list open conflicts (`conflicts ls`)',
    args: [{ name: 'SPACE', optional: true }],
    options: listOptions,
    examples: ['skein conflicts'],
    run: list,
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
      'PENDING: detected on this node, but not yet replicated as a case. MISSED: comparisons skipped, for example because one side had been pruned from the log.',
    args: [{ name: 'SPACE', optional: true }],
    options: {},
    examples: ['skein conflicts stats', 'skein conflicts stats orders --json'],
    async run(call) {
      const { spaces } = await call.client().call('conflictStats', { space: call.args[0] })
      const rows = spaces.map(({ space, open, closed, pending, missed, rules, notEvaluated }): Cell[] => [
        space,
        ...[open, closed, pending, missed, rules.length].map(String),
        { text: notEvaluated.join(', '), tone: 'bad' },
      ])
      const columns = ['space', 'open', 'closed', 'pending', 'missed', 'rules', 'not evaluated']
      return { data: spaces, text: { columns, rows, none: 'no spaces' } }
    },
  },
  {
    name: 'conflicts show',
    summary: 'show a conflict and the evidence needed to decide it',
    description:
      'A prefix of the id is enough. --json and `skein ui` also show what each side had seen, the previous values, and the surrounding changes.',
    args: [id],
    options: spaceOption,
    examples: ['skein conflicts show 7d2f03aa', 'skein conflicts show 7d2f03aa --json'],
    async run(call) {
      const conflict = await fetchConflict(call, await resolveId(call))
      return { data: conflict, text: conflictLines(conflict, Date.now()).join('\n') }
    },
  },
  {
    name: 'conflicts raise',
    summary: 'report entries that contradict each other',
    description:
      'Reporting the same writes again does not create a second conflict. The entries are neither changed nor blocked.',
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
    name: 'conflicts resolve',
    summary: 'decide a conflict',
    description:
      'Specify exactly one of --pick, --value, --write, --keep-both, --compensate and --dismiss. The command fails if the conflict has changed since the given revision. You can also decide in the web console: run `skein ui`.',
    args: [id],
    options: { ...choiceOptions, ...actionOptions },
    examples: [
      "skein conflicts resolve 7d2f03aa --revision 9c1e22ab --pick 1 --reason 'asked the bank'",
      `skein conflicts resolve 7d2f03aa --revision 9c1e22ab --write '{"key": "stock", "type": "counter", "op": "incr", "by": 2}'`,
    ],
    async run(call) {
      const conflict = await fetchConflict(call, await resolveId(call))
      const choice = parseChoice(call, conflict)
      return actionResult(
        await call.client().call('resolve', {
          ...(await actionArgs(call, conflict.id)),
          revision: resolveRevision(call, conflict),
          choice,
        }),
        (updated) =>
          updated.state === 'closed'
            ? `decided: ${choiceText(choice, updated.branches)}`
            : 'decided, but a concurrent change has reopened the conflict: review it again',
      )
    },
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
      "skein conflicts propose 7d2f03aa --revision 9c1e22ab --keep-both --confidence 0.8 --reason 'two orders'",
    ],
    async run(call) {
      const conflict = await fetchConflict(call, await resolveId(call))
      const confidence = call.text('confidence')
      const proposal = {
        ...(await actionArgs(call, conflict.id)),
        revision: resolveRevision(call, conflict),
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

/** Formats the conflict's stage, owner and due time. */
function stageText({ stage, owner, snoozed, overdue, dueAt }: Conflict, nowMs: number): string {
  if (stage === 'resolved' || stage === 'dismissed') return stage
  const phrases = [
    stage === 'snoozed' && snoozed !== undefined ? `snoozed for ${durationText(snoozed.untilMs - nowMs)}` : stage,
    ...(owner === undefined || stage === 'snoozed' ? [] : [`owned by ${owner}`]),
    overdue ? `overdue for ${durationText(nowMs - dueAt)}` : `due in ${durationText(dueAt - nowMs)}`,
  ]
  return oneLine(phrases.join(', '))
}

/** Formats a conflict: its summary, sides, verdicts, proposals and decisions, and the command that resolves it. */
export function conflictLines(conflict: Conflict, nowMs: number): string[] {
  const { id, revision, space, severity, rule, summary, branches, proposals, decisions, task, verdicts = [] } = conflict
  const because = (reason: string | undefined): string => (reason === undefined ? '' : ` (${reason})`)
  const sides = branches.map(({ agent, at, reason, changes, otherChanges }, index) => {
    const [description] = historyTexts([{ cleared: false, changes: [...changes, ...otherChanges] }])
    return `side ${index + 1}, ${agent} at ${new Date(at).toISOString()}: ${description}${because(reason)}`
  })
  const versions = (conflict.passages ?? []).flatMap(({ merged, sides: writers }) => [
    ...writers.map(({ agent, dots: [dot], text }) => {
      const index = branches.findIndex((branch) => branch.dot.origin === dot?.origin && branch.dot.seq === dot.seq)
      return `side ${index + 1}, ${agent}: ${JSON.stringify(text)}`
    }),
    `now: ${JSON.stringify(merged)}`,
  ])
  const current = task === undefined ? currentText(conflict) : ''
  const decide =
    task?.escalation === undefined
      ? `conflicts resolve ${short(id)} --revision ${short(revision)} ${conflict.canPick ? '--pick 1' : '--keep-both'}`
      : `tasks decide ${space} ${task.id} ${task.escalation.options.join('|') || 'CHOICE'}`
  return [
    `conflict ${short(id)} in ${space}, ${severity}, ${stageText(conflict, nowMs)}, detected by rule ${rule}`,
    summary,
    ...(task !== undefined ? [`input: ${valueText(task.input)}`] : versions.length > 0 ? versions : sides),
    ...(task?.context === undefined ? [] : [`context: ${valueText(task.context)}`]),
    ...(current === '' ? [] : [`now: ${current}`]),
    ...verdicts.map(verdictText),
    ...proposals.map(({ agent, choice, reason }) => {
      return `proposed by ${agent}: ${choiceText(choice, branches)}${because(reason)}`
    }),
    ...decisions.map(({ agent, choice, reason }) => {
      return `decided by ${agent}: ${choiceText(choice, branches)}${because(reason)}`
    }),
    ...(conflict.state === 'open'
      ? [
          `${conflict.advice} ${sentence(deciderLabels[conflict.isEscalated ? 'person' : conflict.decides])}`,
          `${programName} ${decide} --reason '…'`,
        ]
      : []),
  ].map(oneLine)
}

async function list(call: Call): Promise<CommandResult> {
  const limit = countOption(call, 'limit', 100)
  const query = {
    space: call.args[0],
    overdue: call.has('overdue') || undefined,
    severity: call.text('severity'),
    ...Object.fromEntries(['prefix', 'rule', 'state', 'stage', 'owner'].map((name) => [name, call.text(name)])),
  }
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
  const nowMs = Date.now()
  const rows = conflicts.toSorted(bySeverity).map((conflict): Cell[] => {
    const { severity, space, rule, keys, branches, raisedAt } = conflict
    const agents = [...new Set(branches.map(({ agent }) => agent))].join(', ')
    const stage = stageText(conflict, nowMs)
    return [
      short(conflict.id),
      { text: severity, tone: severityTones[severity] },
      space,
      keys.join(', '),
      rule,
      agents,
      agoText(nowMs - raisedAt),
      conflict.overdue ? { text: stage, tone: 'bad' } : stage,
    ]
  })
  const columns = ['id', 'severity', 'space', 'entries', 'rule', 'agents', 'raised', 'state']
  const notes = [
    ...(conflicts.length > 0 && call.screen.isTerminal
      ? [`${programName} conflicts show ${short(conflicts[0]?.id ?? '')} shows the details of a conflict.`]
      : []),
    ...(hasMore ? ['More conflicts exist: raise --limit.'] : []),
  ]
  return { data: conflicts, text: { columns, rows, none: 'no conflicts' }, note: notes.join(' ') }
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

function actionResult(response: ActionResponse, describe: (conflict: Conflict) => string): CommandResult {
  const { changed, conflict } = response
  const text = !changed ? 'nothing to change' : conflict === undefined ? 'done' : describe(conflict)
  return { data: response, text }
}

function stageSummary(conflict: Conflict): string {
  return `${short(conflict.id)} is ${stageText(conflict, Date.now())}`
}

const choices = ['pick', 'value', 'write', 'keep-both', 'compensate', 'dismiss']

function parseChoice(call: Call, { branches }: Conflict): Choice {
  const selected = choices.filter((name) => call.has(name))
  const [kind] = selected
  if (selected.length !== 1)
    throw new UsageError(`specify exactly one of ${choices.map((name) => `--${name}`).join(', ')}`)
  const text = call.text(kind ?? '') ?? ''
  const undone = call.text('undo')
  if (undone !== undefined && kind !== 'compensate') throw new UsageError('--undo requires --compensate')
  switch (kind) {
    case 'pick':
      return { kind, branch: parseSide('pick', text, branches) }
    case 'value':
      return { kind: 'write', value: parseValue(text) as NonNullable<Choice['value']> }
    case 'write':
      return { kind, operations: parseOperations(text) }
    case 'compensate':
      return { kind, action: text, ...(undone !== undefined && { branch: parseSide('undo', undone, branches) }) }
    case 'dismiss':
      return { kind }
    default:
      return { kind: 'keep-both' }
  }
}

function parseDot(text: string): Dot {
  const [, origin, seq] = /^(.*)-(\d+)$/.exec(text) ?? []
  const dot = dotOf(origin, Number(seq))
  if (dot === undefined) throw new UsageError(`--dot must be ORIGIN-SEQ with a decimal SEQ, not ${text}`)
  return dot
}

function parseSide(option: string, text: string, branches: Conflict['branches']): Dot {
  const byName = branches.find(({ dot: { origin, seq } }) => text === `${origin}-${seq}`)
  const side = byName ?? (/^\d+$/.test(text) ? branches[Number(text) - 1] : undefined)
  if (side === undefined) throw new UsageError(`--${option} must be a side from 1 to ${branches.length}, not ${text}`)
  return side.dot
}

/**
 * Expands the abbreviated `--revision` to the full revision. The option is required, because the conflict may have
 * changed since the user reviewed it.
 */
function resolveRevision(call: Call, { revision, decisions }: Conflict): string {
  const prefix = call.text('revision')
  if (prefix === undefined || prefix.length < 4) {
    throw new UsageError(
      '--revision is required: pass at least the first four digits of the revision that `conflicts show` prints',
    )
  }
  // Also match the revisions of earlier decisions. A user who retries a decision passes the revision from the first
  // try, which may no longer be current.
  const revisions = [revision, ...decisions.map((decision) => decision.revision)]
  return revisions.find((candidate) => candidate.startsWith(prefix)) ?? prefix
}

function parseFraction(text: string): number {
  const fraction = Number(text)
  if (text.trim() === '' || !(fraction >= 0 && fraction <= 1))
    throw new UsageError(`--confidence must be a number from 0 to 1, not ${text}`)
  return fraction
}
