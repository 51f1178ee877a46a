/**
 * The queue entry of a case records its triage by operators and agents. It decides nothing. Its cells are:
 *
 * - `['ack']`: an agent has acknowledged the case.
 * - `['owner']`: the agent to which it is assigned.
 * - `['snooze']`: the time until which notifications are suppressed.
 * - `['p', origin, seq]`: a proposal, with its choice, author, reason and confidence.
 * - `['e', name]`: the status of an external job; see `marks.ts`.
 *
 * Concurrent values are resolved by last-writer-wins on (time, dot). Each decision starts a new *round*, which ends the
 * acknowledgements and snoozes of the previous one, so a reopened case is treated as new.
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
import { choiceDigest, parseChoice, choiceValue, conflictChoice, dot } from './choice.ts'
import { dotName } from '../dots.ts'
import { jsonValue, listOf, number, object, oneOf, string, boolean, integer } from '../../base/schema.ts'
import type { Schema, Serializable, ValueOf } from '../../base/schema.ts'
import { systemTypes } from '../keys.ts'
import type { Severity } from '../rules/rule.ts'

/**
 * `resolved` and `dismissed` are closed. The other stages are all open, and the last one in the list that applies takes
 * precedence.
 */
export type Stage = (typeof stages)[number]
export const stages = ['open', 'acknowledged', 'assigned', 'proposed', 'snoozed', 'resolved', 'dismissed'] as const

const attributionFields = { agent: string, at: integer, 'reason?': string }
export const decisionFields = {
  ...attributionFields,
  dot,
  choice: conflictChoice,
  revision: { ...string, description: 'The revision of the conflict that it is based on.' },
}
const proposal = object({
  ...decisionFields,
  'confidence?': { ...number, description: 'How sure its author is, from 0 to 1.' },
  isStale: { ...boolean, description: 'The conflict has changed since.' },
})
const state = string as Schema<JobMark['state']>

export const handlingFields = {
  stage: oneOf(stages),
  'owner?': string,
  'assigned?': object(attributionFields),
  'acknowledged?': object(attributionFields),
  'snoozed?': object({ ...attributionFields, untilMs: integer }),
  proposals: listOf(proposal),
  notices: {
    ...listOf(object({ level: integer, state, node: string, at: integer })),
    description: 'The notices that were sent. Level 0 is the first target. The next ones follow when it is overdue.',
  },
  compensations: {
    ...listOf(object({ key: string, state, node: string, at: integer, 'receipt?': jsonValue, 'failure?': string })),
    description: 'Actions that were to undo something, and their results. `key` is the idempotency key of the action.',
  },
  missing: {
    ...listOf(object({ what: oneOf(['resolver', 'action']), name: string, at: integer })),
    description: 'Resolvers and actions that a policy or a decision names, but no living node has.',
  },
  raisedAt: { ...integer, description: 'When it was last opened.' },
  dueAt: integer,
  overdue: boolean,
}
const handling = object(handlingFields)
export interface Handling extends Serializable<ValueOf<typeof handling>> {}
export type Proposal = Handling['proposals'][number]
export type Notice = Handling['notices'][number]
export type Compensation = Handling['compensations'][number]
export type Missing = Handling['missing'][number]

export type DueTimes = Readonly<Record<Severity, number>>

const minuteMs = 60_000
/** Default time for which a conflict may stay open, modelled on the response times of on-call rotas. Untuned. */
export const defaultDueMs: DueTimes = {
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
  // Claiming a job is not reported.
  if (state !== 'done') return undefined
  return name.startsWith('notify ') ? 'notified' : name.startsWith('run ') ? 'compensated' : undefined
}

/**
 * Returns the idempotency key of a compensation. It is derived from the branches that the decision resolved, so it is
 * the same on every node and does not change when more branches are recorded later.
 */
export function compensationKey({ id, decisions }: Case, action: string): string {
  const [first] = standingDecisions(decisions)
  return digestOf([id, action, (first?.settles ?? []).map(dotName).sort()])
}

/** Identifies the current round by the decisions that exist. */
export function roundOf({ decisions }: Pick<Case, 'decisions'>): string {
  return decisions.length === 0 ? '' : digestOf(decisions.map(dotName).sort()).slice(0, 16)
}

/** Job names. Each includes what the job is about, so that the next job of the same kind has a different name. */
export const jobNames = {
  notify: (level: number, round: string): string => `notify ${level} ${round}`,
  ask: (resolver: string, revision: string): string => `ask ${revision} ${resolver}`,
  run: (key: string): string => `run ${key}`,
  /** Notifies a target that no node provides an action. */
  missing: (key: string): string => `notify-missing ${key}`,
}

function listNotifications(marks: readonly JobMark[], round: string): Notice[] {
  const notifications = marks.flatMap(({ name, state, node, at }) => {
    const [kind, level, of = ''] = name.split(' ')
    return kind === 'notify' && of === round ? [{ level: Number(level), state, node, at }] : []
  })
  return notifications.sort((a, b) => a.level - b.level)
}

function listCompensations(marks: readonly JobMark[]): Compensation[] {
  return marks.flatMap(({ name, state, node, at, result }) => {
    const [kind, key] = name.split(' ')
    if (kind !== 'run' || key === undefined) return []
    const failure = state === 'failed' && typeof result === 'string' ? result : undefined
    return [{ key, state, node, at, receipt: state === 'done' ? result : undefined, failure }]
  })
}

function listMissingEndpoints(marks: readonly JobMark[], revision: string): Missing[] {
  return marks.flatMap(({ name, state, at, result }): Missing[] => {
    const [kind, about] = name.split(' ')
    if (state !== 'missing' || typeof result !== 'string' || (kind === 'ask' && about !== revision)) return []
    return [{ what: kind === 'ask' ? 'resolver' : 'action', name: result, at }]
  })
}

function listProposals(cells: Cells, revision: string): Proposal[] {
  const proposals: Proposal[] = []
  for (const [path, siblings] of cells.all()) {
    const cell = dotCellAt(path)
    const dot = cell?.kind === 'proposal' ? cell.dot : undefined
    const statement = dot && statementIn(siblings)
    const choice = statement && parseChoice(statement.value)
    if (dot === undefined || statement === undefined || choice === undefined) continue
    const { confidence, revision: on } = statement.value
    proposals.push({
      ...attributionOf(statement),
      dot,
      choice,
      confidence: typeof confidence === 'number' ? confidence : undefined,
      revision: typeof on === 'string' ? on : '',
      isStale: on !== revision,
    })
  }
  return proposals.sort((a, b) => a.at - b.at || (dotName(a.dot) < dotName(b.dot) ? -1 : 1))
}

function attributionOf({ agent, at, reason }: Statement): Said {
  return { agent, at, reason }
}

/** Returns when a cell was first written. Several nodes may have written it. */
function writtenAt(siblings: Siblings): number | undefined {
  if (siblings.length === 0) return undefined
  return timeToMs(siblings.reduce((earliest, { time }) => Math.min(earliest, time), Infinity))
}

/** Returns when the case was raised, or when the branch or decision that reopened it was recorded. */
function raisedAt({ branches, decisions, unsettled, contradictory }: Case, cells: Cells): number {
  const first = writtenAt(cells.get(headPath)) ?? timeToMs(branches.at(-1)?.time ?? 0)
  if (decisions.length === 0) return first
  const opened = unsettled.map((branch) => writtenAt(cells.get(dotPath('branch', branch))) ?? timeToMs(branch.time))
  if (contradictory) opened.push(...decisions.map(({ time }) => timeToMs(time)))
  return opened.reduce((latest, at) => Math.max(latest, at), first)
}

/** Derives the triage state of a case from its own cells and those of its queue entry. */
export function readTriageState(conflict: Case, cells: Cells, queue: Cells, dueMs: DueTimes, nowMs: number): Handling {
  const round = roundOf(conflict)
  const inRound = (path: Path): Statement | undefined => {
    const statement = statementIn(queue.get(path))
    return statement?.value['round'] === round ? statement : undefined
  }
  const ack = inRound(ackPath)
  const snooze = inRound(snoozePath)
  const assignment = statementIn(queue.get(ownerPath))
  const owner = typeof assignment?.value['to'] === 'string' ? assignment.value['to'] : undefined
  const untilMs = typeof snooze?.value['until'] === 'number' ? snooze.value['until'] : 0
  const snoozed = snooze !== undefined && untilMs > nowMs ? { ...attributionOf(snooze), untilMs } : undefined
  const proposals = listProposals(queue, conflict.revision)
  const marks = marksIn(queue)
  const raised = raisedAt(conflict, cells)
  const dueAt = Math.max(raised + dueMs[conflict.severity], untilMs)
  const isOpen = conflict.state === 'open'
  let stage: Stage = 'open'
  if (!isOpen) stage = conflict.decisions.at(-1)?.choice.kind === 'dismiss' ? 'dismissed' : 'resolved'
  else if (snoozed !== undefined) stage = 'snoozed'
  else if (proposals.some(({ isStale }) => !isStale)) stage = 'proposed'
  else if (owner !== undefined) stage = 'assigned'
  else if (ack !== undefined) stage = 'acknowledged'
  return {
    stage,
    owner,
    assigned: owner === undefined || assignment === undefined ? undefined : attributionOf(assignment),
    acknowledged: ack && attributionOf(ack),
    snoozed,
    proposals,
    notices: listNotifications(marks, round),
    compensations: listCompensations(marks),
    missing: listMissingEndpoints(marks, conflict.revision),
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
        const existing = statementIn(cells.get(ackPath))
        if (existing?.value['round'] === round && existing?.agent === change.agent) return undefined
        change.put(ackPath, { round: round as string, ...optionalReason(reason) })
      },
    },
    assign: {
      parameters: ['to', 'reason'],
      run(cells, change, { to, reason }) {
        const owner = (to as string | undefined) ?? null
        if ((statementIn(cells.get(ownerPath))?.value['to'] ?? null) === owner) return undefined
        change.put(ownerPath, { to: owner, ...optionalReason(reason) })
      },
    },
    snooze: {
      parameters: ['until', 'round', 'reason'],
      run(cells, change, { until, round, reason }) {
        const existing = statementIn(cells.get(snoozePath))?.value
        if (existing?.['until'] === until && existing?.['round'] === round) return undefined
        change.put(snoozePath, { until: until as number, round: round as string, ...optionalReason(reason) })
      },
    },
    mark: markOperation,
    propose: {
      parameters: ['proposal', 'reason'],
      run(cells, change, args) {
        const { choice, revision, confidence } = args['proposal'] as ProposalInput
        const digest = choiceDigest(choice)
        const proposals = listProposals(cells, revision)
        const current = proposals.filter(({ isStale }) => !isStale)
        const isSame = (other: Proposal): boolean =>
          other.agent === change.agent && other.confidence === confidence && choiceDigest(other.choice) === digest
        if (current.some(isSame)) return undefined
        const max = limits.caseProposals
        if (proposals.length >= max)
          for (const other of proposals) if (other.isStale) change.remove(dotPath('proposal', other.dot))
        if (current.length >= max) {
          throw new SkeinError('too_large', `a conflict has at most ${max} proposals: decide`, { limit: max })
        }
        change.put(dotPath('proposal', change), {
          ...choiceValue(choice),
          revision,
          ...(confidence !== undefined && { confidence }),
          ...optionalReason(args['reason']),
        })
      },
    },
  },
  read: () => ({ value: null, concurrent: [] }),
}

function optionalReason(reason: unknown): { readonly reason?: string } {
  return typeof reason === 'string' ? { reason } : {}
}
