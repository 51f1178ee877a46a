/**
 * The queue entry of a case records how people and agents handle it. It decides nothing. Its cells:
 *
 *   ['ack']             an agent has acknowledged it
 *   ['owner']           the agent that it is assigned to
 *   ['snooze']          until when nobody is notified
 *   ['p', origin, seq]  a proposal: a choice, its author, the reason and the confidence
 *   ['e', name]         the mark of a job outside; see `marks.ts`
 *
 * Of concurrent values the latest counts, by (time, dot), on every node. Each decision begins a new *round*, and ends acknowledgements and
 * snoozes of the round before. So a settled case that opens again is news to everybody.
 */
import { digestOf } from '../../base/digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { pathOf, type Path, type Siblings } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { Cells, CrdtType } from '../../crdt/type.ts'
import { markIn, jobOfMark, markOperation, marksIn, statementIn } from './marks.ts'
import type { JobMark, Said, Statement } from './marks.ts'
import { standingDecisions, type Case } from './case.ts'
import { dotCellAt, dotPath, headPath } from './case-cells.ts'
import { choiceDigest, choiceIn, choiceValue, conflictChoice, dot } from './choice.ts'
import { dotName } from '../dots.ts'
import { jsonValue, listOf, number, object, oneOf, text, truth, whole } from '../../base/schema.ts'
import type { Schema, Sent, ValueOf } from '../../base/schema.ts'
import { systemTypes } from '../keys.ts'
import type { Severity } from '../rules/rule.ts'

/** `resolved` and `dismissed` are settled. Of the others, which are all open, the last one in this list that applies counts. */
export type Stage = (typeof stages)[number]
export const stages = ['open', 'acknowledged', 'assigned', 'proposed', 'snoozed', 'resolved', 'dismissed'] as const

const said = { agent: text, at: whole, 'reason?': text }
export const decisionFields = {
  ...said,
  dot,
  choice: conflictChoice,
  revision: { ...text, description: 'The revision of the conflict that it is based on.' },
}
const proposal = object({
  ...decisionFields,
  'confidence?': { ...number, description: 'How sure its author is, from 0 to 1.' },
  isStale: { ...truth, description: 'The conflict has changed since.' },
})
const state = text as Schema<JobMark['state']>

export const handlingFields = {
  stage: oneOf(stages),
  'owner?': text,
  'assigned?': object(said),
  'acknowledged?': object(said),
  'snoozed?': object({ ...said, untilMs: whole }),
  proposals: listOf(proposal),
  notices: {
    ...listOf(object({ level: whole, state, node: text, at: whole })),
    description: 'The notices that were sent. Level 0 is the first target. The next ones follow when it is overdue.',
  },
  compensations: {
    ...listOf(object({ key: text, state, node: text, at: whole, 'receipt?': jsonValue, 'failure?': text })),
    description: 'Actions that were to undo something, and their results. `key` is the idempotency key of the action.',
  },
  missing: {
    ...listOf(object({ what: oneOf(['resolver', 'action']), name: text, at: whole })),
    description: 'Resolvers and actions that a policy or a decision names, but no living node has.',
  },
  raisedAt: { ...whole, description: 'When it was last opened.' },
  dueAt: whole,
  overdue: truth,
}
const handling = object(handlingFields)
export interface Handling extends Sent<ValueOf<typeof handling>> {}
export type Proposal = Handling['proposals'][number]
export type Notice = Handling['notices'][number]
export type Compensation = Handling['compensations'][number]
export type Missing = Handling['missing'][number]

export type DueTimes = Readonly<Record<Severity, number>>

const minuteMs = 60_000
/** How long a conflict may stay open by default. A guess: the response times that on-call rotas promise. */
export const usualDueMs: DueTimes = {
  critical: 15 * minuteMs,
  high: 60 * minuteMs,
  medium: 8 * 60 * minuteMs,
  low: 72 * 60 * minuteMs,
}

const ackPath = pathOf(['ack'])
const ownerPath = pathOf(['owner'])
const snoozePath = pathOf(['snooze'])

/** Changes of a queue entry that are reported. */
export type QueueCell = (typeof queueCells)[number]
export const queueCells = [
  'acknowledged',
  'assigned',
  'snoozed',
  'proposed',
  'notified',
  'compensated',
  'missing',
] as const

export function queueCell(path: Path, siblings: Siblings): QueueCell | undefined {
  if (path === ackPath) return 'acknowledged'
  if (path === ownerPath) return 'assigned'
  if (path === snoozePath) return 'snoozed'
  const name = jobOfMark(path)
  if (name === undefined) return dotCellAt(path)?.kind === 'proposal' ? 'proposed' : undefined
  const state = markIn(name, siblings)?.state
  if (state === 'missing') return state
  // That a node has taken a job is not reported.
  if (state !== 'done') return undefined
  return name.startsWith('notify ') ? 'notified' : name.startsWith('run ') ? 'compensated' : undefined
}

/**
 * The idempotency key of a compensation. It follows from the branches that the decision settled, so it is the same on every node, and
 * stays the same when more branches are recorded later.
 */
export function compensationKey({ id, decisions }: Case, action: string): string {
  const [first] = standingDecisions(decisions)
  return digestOf([id, action, (first?.settles ?? []).map(dotName).sort()])
}

/** Identifies the current round by the decisions that exist. */
export function roundOf({ decisions }: Pick<Case, 'decisions'>): string {
  return decisions.length === 0 ? '' : digestOf(decisions.map(dotName).sort()).slice(0, 16)
}

/** The names of jobs. Each contains what the job is about, so that the next one of its kind has another name. */
export const jobNames = {
  notify: (level: number, round: string): string => `notify ${level} ${round}`,
  ask: (resolver: string, revision: string): string => `ask ${revision} ${resolver}`,
  run: (key: string): string => `run ${key}`,
  /** A target is notified that no node has an action. */
  missing: (key: string): string => `notify-missing ${key}`,
}

function noticesIn(marks: readonly JobMark[], round: string): Notice[] {
  const found = marks.flatMap(({ name, state, node, at }) => {
    const [kind, level, of = ''] = name.split(' ')
    return kind === 'notify' && of === round ? [{ level: Number(level), state, node, at }] : []
  })
  return found.sort((a, b) => a.level - b.level)
}

function compensationsIn(marks: readonly JobMark[]): Compensation[] {
  return marks.flatMap(({ name, state, node, at, result }) => {
    const [kind, key] = name.split(' ')
    if (kind !== 'run' || key === undefined) return []
    const failure = state === 'failed' && typeof result === 'string' ? result : undefined
    return [{ key, state, node, at, receipt: state === 'done' ? result : undefined, failure }]
  })
}

function missingIn(marks: readonly JobMark[], revision: string): Missing[] {
  return marks.flatMap(({ name, state, at, result }): Missing[] => {
    const [kind, about] = name.split(' ')
    if (state !== 'missing' || typeof result !== 'string' || (kind === 'ask' && about !== revision)) return []
    return [{ what: kind === 'ask' ? 'resolver' : 'action', name: result, at }]
  })
}

function proposalsIn(cells: Cells, revision: string): Proposal[] {
  const found: Proposal[] = []
  for (const [path, siblings] of cells.all()) {
    const cell = dotCellAt(path)
    const dot = cell?.kind === 'proposal' ? cell.dot : undefined
    const statement = dot && statementIn(siblings)
    const choice = statement && choiceIn(statement.value)
    if (dot === undefined || statement === undefined || choice === undefined) continue
    const { confidence, revision: on } = statement.value
    found.push({
      ...saidIn(statement),
      dot,
      choice,
      confidence: typeof confidence === 'number' ? confidence : undefined,
      revision: typeof on === 'string' ? on : '',
      isStale: on !== revision,
    })
  }
  return found.sort((a, b) => a.at - b.at || (dotName(a.dot) < dotName(b.dot) ? -1 : 1))
}

function saidIn({ agent, at, reason }: Statement): Said {
  return { agent, at, reason }
}

/** When a cell was written first. Several nodes may have written it. */
function writtenAt(siblings: Siblings): number | undefined {
  if (siblings.length === 0) return undefined
  return timeToMs(siblings.reduce((least, { time }) => Math.min(least, time), Infinity))
}

/** When the case was raised, or when the branch or decision arrived in it that opened it again. */
function raisedAt({ branches, decisions, unsettled, contradictory }: Case, cells: Cells): number {
  const first = writtenAt(cells.get(headPath)) ?? timeToMs(branches.at(-1)?.time ?? 0)
  if (decisions.length === 0) return first
  const opened = unsettled.map((one) => writtenAt(cells.get(dotPath('branch', one))) ?? timeToMs(one.time))
  if (contradictory) opened.push(...decisions.map(({ time }) => timeToMs(time)))
  return opened.reduce((latest, at) => Math.max(latest, at), first)
}

/** How a case is handled, from its own cells and those of its queue entry. */
export function handlingOf(known: Case, cells: Cells, queue: Cells, dueMs: DueTimes, nowMs: number): Handling {
  const round = roundOf(known)
  const inRound = (path: Path): Statement | undefined => {
    const statement = statementIn(queue.get(path))
    return statement?.value['round'] === round ? statement : undefined
  }
  const ack = inRound(ackPath)
  const snooze = inRound(snoozePath)
  const assignment = statementIn(queue.get(ownerPath))
  const owner = typeof assignment?.value['to'] === 'string' ? assignment.value['to'] : undefined
  const untilMs = typeof snooze?.value['until'] === 'number' ? snooze.value['until'] : 0
  const snoozed = snooze !== undefined && untilMs > nowMs ? { ...saidIn(snooze), untilMs } : undefined
  const proposals = proposalsIn(queue, known.revision)
  const marks = marksIn(queue)
  const raised = raisedAt(known, cells)
  const dueAt = Math.max(raised + dueMs[known.severity], untilMs)
  const isOpen = known.state === 'open'
  let stage: Stage = 'open'
  if (!isOpen) stage = known.decisions.at(-1)?.choice.kind === 'dismiss' ? 'dismissed' : 'resolved'
  else if (snoozed !== undefined) stage = 'snoozed'
  else if (proposals.some(({ isStale }) => !isStale)) stage = 'proposed'
  else if (owner !== undefined) stage = 'assigned'
  else if (ack !== undefined) stage = 'acknowledged'
  return {
    stage,
    owner,
    assigned: owner === undefined || assignment === undefined ? undefined : saidIn(assignment),
    acknowledged: ack && saidIn(ack),
    snoozed,
    proposals,
    notices: noticesIn(marks, round),
    compensations: compensationsIn(marks),
    missing: missingIn(marks, known.revision),
    raisedAt: raised,
    dueAt,
    overdue: isOpen && dueAt <= nowMs,
  }
}

export type ProposalInput = Pick<Proposal, 'choice' | 'revision' | 'confidence'>

/** The type of queue entries. An operation that would change nothing writes nothing. */
export const queueType: CrdtType<null> = {
  id: systemTypes.queue,
  name: 'queue',
  merge: 'the latest statement holds; proposals are collected',
  operations: {
    acknowledge: {
      parameters: ['round', 'reason'],
      run(cells, change, { round, reason }) {
        const known = statementIn(cells.get(ackPath))
        if (known?.value['round'] === round && known?.agent === change.agent) return undefined
        change.put(ackPath, { round: round as string, ...reasonIn(reason) })
      },
    },
    assign: {
      parameters: ['to', 'reason'],
      run(cells, change, { to, reason }) {
        const owner = (to as string | undefined) ?? null
        if ((statementIn(cells.get(ownerPath))?.value['to'] ?? null) === owner) return undefined
        change.put(ownerPath, { to: owner, ...reasonIn(reason) })
      },
    },
    snooze: {
      parameters: ['until', 'round', 'reason'],
      run(cells, change, { until, round, reason }) {
        const known = statementIn(cells.get(snoozePath))?.value
        if (known?.['until'] === until && known?.['round'] === round) return undefined
        change.put(snoozePath, { until: until as number, round: round as string, ...reasonIn(reason) })
      },
    },
    mark: markOperation,
    propose: {
      parameters: ['proposal', 'reason'],
      run(cells, change, args) {
        const { choice, revision, confidence } = args['proposal'] as ProposalInput
        const digest = choiceDigest(choice)
        const known = proposalsIn(cells, revision)
        const current = known.filter(({ isStale }) => !isStale)
        const isSame = (one: Proposal): boolean =>
          one.agent === change.agent && one.confidence === confidence && choiceDigest(one.choice) === digest
        if (current.some(isSame)) return undefined
        const most = limits.caseProposals
        if (known.length >= most) for (const one of known) if (one.isStale) change.remove(dotPath('proposal', one.dot))
        if (current.length >= most) {
          throw new SkeinError('too_large', `a conflict has at most ${most} proposals: decide`, { limit: most })
        }
        change.put(dotPath('proposal', change), {
          ...choiceValue(choice),
          revision,
          ...(confidence !== undefined && { confidence }),
          ...reasonIn(args['reason']),
        })
      },
    },
  },
  read: () => ({ value: null, concurrent: [] }),
}

function reasonIn(reason: unknown): { readonly reason?: string } {
  return typeof reason === 'string' ? { reason } : {}
}
