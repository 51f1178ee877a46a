/** Commands that list, show and resolve conflicts: concurrent changes that merging alone cannot reconcile. */
import { oneLine, sentence, durationText, valueText } from '../../../src/base/readable.ts'
import type { Dot } from '../../../src/crdt/dot.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import type { Conflict } from '../../../src/conflicts/decide/evidence.ts'
import { dotOf } from '../../../src/conflicts/dots.ts'
import { severities } from '../../../src/conflicts/rules/rule.ts'
import { choiceText, currentText, deciderLabels, verdictText } from '../../../src/conflicts/words.ts'
import type { ConflictView } from '../../../src/node/conflicts/node-conflicts.ts'
import { historyTexts } from '../../../src/crdt/handles/history-text.ts'
import type { ArgumentsOf } from '../../../src/service/calls.ts'
import type { ActionResponse } from '../../../src/service/conflict-service.ts'
import { pagesOf, type Client, type AsTyped } from '../client.ts'
import { CommandRejectedError, UsageError, countOption, parseOperations, reasonOption, parseValue } from '../command.ts'
import type { CommandResult, Call, Cell, Command, Options, Tone } from '../command.ts'
import { programName } from '../program.ts'
import { agoText, short } from '../screen.ts'
import { unmetWriteConcernText, parseDurationArgument, waitOption } from './entries.ts'

const id = { name: 'ID' } as const
const spaceOption: Options = { space: { takes: 'SPACE', help: 'Look only in this space.' } }

const actionOptions: Options = {
  ...spaceOption,
  ...reasonOption,
  ...waitOption,
}

const choiceOptions: Options = {
  revision: {
    takes: 'REVISION',
    help: 'The revision that you looked at, from `conflicts show`. Its first characters are enough.',
  },
  pick: { takes: 'SIDE', help: 'Keep this side: its number in `conflicts show`, or ORIGIN-SEQ.' },
  value: { takes: 'VALUE', help: 'Write another value.' },
  write: {
    takes: 'OPERATIONS',
    help: 'Apply an operation to its entries (JSON), or a list of operations.',
  },
  'keep-both': { help: 'Keep both sides.' },
  compensate: { takes: 'ACTION', help: 'Run ACTION, which undoes an effect outside of Skein.' },
  undo: { takes: 'SIDE', help: 'With --compensate: the side whose effect is undone.' },
  dismiss: { help: 'It was no conflict. Say why with --reason.' },
}

const listOptions: Options = {
  prefix: { takes: 'PREFIX', help: 'Only conflicts about keys that begin with PREFIX.' },
  rule: { takes: 'RULE', help: 'Only conflicts of this rule.' },
  state: { takes: 'STATE', help: '`open` (the default), `settled` or `all`.' },
  stage: {
    takes: 'STAGE',
    help: '`open`, `acknowledged`, `assigned`, `proposed`, `snoozed`, `resolved` or `dismissed`.',
  },
  severity: { takes: 'SEVERITY', help: '`low`, `medium`, `high` or `critical`.' },
  owner: { takes: 'AGENT', help: 'Only conflicts of this owner.' },
  overdue: { help: 'Only overdue ones.' },
  limit: { takes: 'N', help: 'At most N (default 100).' },
}

export const conflictCommands: readonly Command[] = [
  {
    name: 'conflicts',
    says: 'list open conflicts (`conflicts ls`)',
    args: [{ name: 'SPACE', optional: true }],
    options: listOptions,
    examples: ['skein conflicts'],
    run: list,
  },
  {
    name: 'conflicts ls',
    says: 'list conflicts, by default open ones',
    args: [{ name: 'SPACE', optional: true }],
    options: listOptions,
    examples: ['skein conflicts ls', 'skein conflicts ls orders --severity critical --overdue --json'],
    run: list,
  },
  {
    name: 'conflicts stats',
    says: 'count the conflicts of each space, and list rules that this node cannot run',
    more: 'PENDING: found here, but not raised yet. MISSED: not compared, because one side had left the log.',
    args: [{ name: 'SPACE', optional: true }],
    options: {},
    examples: ['skein conflicts stats', 'skein conflicts stats orders --json'],
    async run(call) {
      const { spaces } = await call.client().call('conflictStats', { space: call.args[0] })
      const rows = spaces.map(({ space, open, settled, pending, missed, rules, notEvaluated }): Cell[] => [
        space,
        ...[open, settled, pending, missed, rules.length].map(String),
        { text: notEvaluated.join(', '), tone: 'bad' },
      ])
      const columns = ['space', 'open', 'settled', 'pending', 'missed', 'rules', 'not evaluated']
      return { data: spaces, text: { columns, rows, none: 'no spaces' } }
    },
  },
  {
    name: 'conflicts show',
    says: 'show a conflict with everything that is needed to decide it',
    more: 'The first characters of the id are enough. `skein ui` shows more: what each side had seen, the values before, and the changes around it. So does --json.',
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
    says: 'report entries that contradict each other',
    more: 'Reporting the same writes again makes no second conflict. The entries stay as they are, and writes to them go on.',
    args: [{ name: 'SPACE' }, { name: 'KEY', many: true }],
    options: {
      reason: { takes: 'TEXT', help: 'Why they contradict each other. Required.' },
      severity: { takes: 'SEVERITY', help: '`low`, `medium` (the default), `high` or `critical`.' },
      dot: {
        takes: 'ORIGIN-SEQ',
        many: true,
        help: 'A write that is involved. By default, the newest live writes of each entry.',
      },
      ...waitOption,
    },
    examples: ["skein conflicts raise plans deploy freeze --reason 'Friday is within the freeze'"],
    async run(call) {
      const [space = '', ...keys] = call.args
      const [reason, severity, wait] = ['reason', 'severity', 'wait'].map((option) => call.text(option))
      if (reason === undefined) throw new UsageError('--reason must say why the entries contradict each other')
      const dots = call.has('dot') ? call.texts('dot').map(parseDot) : undefined
      const answer = await call.client().call('raise', { space, keys, dots, reason, severity, wait })
      // Print the conflict's id and stage even if the report changed nothing.
      return { ...actionResult({ ...answer, changed: true }, stageSummary), data: answer }
    },
  },
  {
    name: 'conflicts resolve',
    says: 'decide a conflict',
    more: 'Give one of --pick, --value, --write, --keep-both, --compensate and --dismiss. If the conflict has changed since the revision that you looked at, nothing is decided. The web console shows the conflict and its options on one page: `skein ui` opens it.',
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
          updated.state === 'settled'
            ? `decided: ${choiceText(choice, updated.branches)}`
            : 'decided, but another change has reopened it: look at it again',
      )
    },
  },
  {
    name: 'conflicts ack',
    says: 'mark a conflict as seen',
    args: [id],
    options: actionOptions,
    examples: ['skein conflicts ack 7d2f03aa --agent ada'],
    run: async (call) => actionResult(await call.client().call('ack', await actionArgs(call)), stageSummary),
  },
  {
    name: 'conflicts assign',
    says: 'set the owner of a conflict, or remove it',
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
    says: 'postpone a conflict; 0 ends that',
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
    says: 'propose a decision',
    args: [id],
    options: {
      ...choiceOptions,
      confidence: { takes: 'SHARE', help: 'How sure you are, from 0 to 1.' },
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
  medium: 'doubtful',
  high: 'bad',
  critical: 'bad',
}

/** Formats the conflict's stage, owner and due time. */
function stageText({ stage, owner, snoozed, overdue, dueAt }: Conflict, nowMs: number): string {
  if (stage === 'resolved' || stage === 'dismissed') return stage
  const phrases = [
    stage === 'snoozed' && snoozed !== undefined ? `put off for ${durationText(snoozed.untilMs - nowMs)}` : stage,
    ...(owner === undefined || stage === 'snoozed' ? [] : [`with ${owner}`]),
    overdue ? `overdue for ${durationText(nowMs - dueAt)}` : `due in ${durationText(dueAt - nowMs)}`,
  ]
  return oneLine(phrases.join(', '))
}

/** Formats a conflict: its summary, sides, verdicts, proposals and decisions, and the command that resolves it. */
export function conflictLines(conflict: Conflict, nowMs: number): string[] {
  const { id, revision, space, severity, rule, summary, branches, proposals, decisions, task, verdicts = [] } = conflict
  const because = (reason: string | undefined): string => (reason === undefined ? '' : ` (${reason})`)
  const sides = branches.map(({ agent, at, reason, did, beside }, index) => {
    const changes = [...did, ...beside].map(({ over, ...part }) => ({ ...part, supersedes: over }))
    const [description] = historyTexts([{ cleared: false, changes }])
    return `side ${index + 1}, ${agent} at ${new Date(at).toISOString()}: ${description}${because(reason)}`
  })
  const current = task === undefined ? currentText(conflict) : ''
  const decide =
    task?.question === undefined
      ? `conflicts resolve ${short(id)} --revision ${short(revision)} ${conflict.takesPick ? '--pick 1' : '--keep-both'}`
      : `tasks answer ${space} ${task.id} ${task.question.options.join('|') || 'ANSWER'}`
  return [
    `conflict ${short(id)} in ${space}, ${severity}, ${stageText(conflict, nowMs)}, found by rule ${rule}`,
    summary,
    ...(task === undefined ? sides : [`input: ${valueText(task.input)}`]),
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
  // The node lists conflicts in id order. Query one severity at a time, so that the limit never excludes the most
  // severe.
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
  const more = hasMore ? ' There are more: use --limit N.' : ''
  return {
    data: conflicts,
    text: { columns, rows, none: 'no conflicts' },
    ...(conflicts.length > 0 &&
      call.screen.isTerminal && {
        note: `${programName} conflicts show ${short(conflicts[0]?.id ?? '')} shows the details of a conflict.${more}`,
      }),
  }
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
    throw new UsageError(`ID is the first four or more digits of an id, not ${prefix}`)
  const matches: string[] = []
  const query = { space: call.text('space'), state: 'all', conflict: prefix }
  for await (const conflict of listConflicts(call.client(), query)) matches.push(conflict.id)
  const [only, another] = matches
  if (only === undefined)
    throw new CommandRejectedError(
      'unknown_conflict',
      `no conflict begins with ${prefix}`,
      `List them with \`${programName} conflicts ls\`.`,
    )
  if (another !== undefined) throw new UsageError(`${matches.length} conflicts begin with ${prefix}: give more digits`)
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
  const { changed, reached, conflict } = response
  const text = !changed ? 'nothing to change' : conflict === undefined ? 'done' : describe(conflict)
  return { data: response, text, note: unmetWriteConcernText(response), yes: reached?.met !== false }
}

function stageSummary(conflict: Conflict): string {
  return `${short(conflict.id)} is ${stageText(conflict, Date.now())}`
}

const choices = ['pick', 'value', 'write', 'keep-both', 'compensate', 'dismiss']

function parseChoice(call: Call, { branches }: Conflict): Choice {
  const selected = choices.filter((name) => call.has(name))
  const [kind] = selected
  if (selected.length !== 1) throw new UsageError(`give one of ${choices.map((name) => `--${name}`).join(', ')}`)
  const text = call.text(kind ?? '') ?? ''
  const undone = call.text('undo')
  if (undone !== undefined && kind !== 'compensate') throw new UsageError('--undo goes with --compensate')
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
  if (side === undefined) throw new UsageError(`--${option} is a side from 1 to ${branches.length}, not ${text}`)
  return side.dot
}

/** Expands `--revision`. The option is required, because the conflict may have changed since the user reviewed it. */
function resolveRevision(call: Call, { revision, decisions }: Conflict): string {
  const prefix = call.text('revision')
  if (prefix === undefined || prefix.length < 4) {
    throw new UsageError('--revision is missing: `conflicts show` prints it, and its first four digits are enough')
  }
  // A retried decision may name the revision on which it was first made.
  const revisions = [revision, ...decisions.map((decision) => decision.revision)]
  return revisions.find((candidate) => candidate.startsWith(prefix)) ?? prefix
}

function parseFraction(text: string): number {
  const fraction = Number(text)
  if (text.trim() === '' || !(fraction >= 0 && fraction <= 1)) throw new UsageError(`SHARE is from 0 to 1, not ${text}`)
  return fraction
}
