/**
 * Triage records how operators and agents are handling a case before it is decided. It is stored in a separate system
 * entry, the case's queue entry, with these cells:
 *
 * - `['ack']`: an agent has acknowledged the case.
 * - `['owner']`: the agent to which the case is assigned.
 * - `['snooze']`: the time until which notifications are suppressed.
 * - `['p', origin, seq]`: a proposal, with its choice, author, reason and confidence.
 * - `['e', name]`: the status of an external job; see `job-status.ts`.
 *
 * Concurrent values are resolved by last-writer-wins on (time, dot). An acknowledgement or snooze lasts only until the
 * next decision on the case (one *round*), so a reopened case is treated as new.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { pathOf, type Path, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import type { Cells, CrdtType } from '../../crdt/crdt-type-interface.ts'
import { parseJobStatus, jobNameAt, setJobStatus, listJobStatuses, readAttributedValue } from './job-status.ts'
import type { JobStatus, Attribution, AttributedValue } from './job-status.ts'
import { standingDecisions, type Case } from './case.ts'
import { dotCellAt, dotPath, headPath } from './case-paths.ts'
import { choiceDigest, parseChoice, choiceValue, conflictChoice, dot } from './choice.ts'
import { dotName } from '../dot-codec.ts'
import { jsonValue, listOf, number, object, oneOf, string, boolean, integer } from '../../base/schema.ts'
import type { Schema, Serializable, ValueOf } from '../../base/schema.ts'
import { systemTypes } from '../system-keys.ts'
import type { Severity } from '../rules/rule-interface.ts'

/**
 * The triage stage of a case. `resolved` and `dismissed` are closed, and all other stages are open. If several open
 * stages apply, the one listed last in `stages` takes precedence.
 */
export type Stage = (typeof stages)[number]
export const stages = ['open', 'acknowledged', 'assigned', 'proposed', 'snoozed', 'resolved', 'dismissed'] as const

const attributionFields = { agent: string, at: integer, 'reason?': string }
export const decisionFields = {
  ...attributionFields,
  dot,
  choice: conflictChoice,
  revision: { ...string, description: 'The revision of the conflict on which it is based.' },
}
const proposal = object({
  ...decisionFields,
  'confidence?': { ...number, description: "The proposer's confidence, from 0 to 1." },
  isStale: { ...boolean, description: 'The conflict has changed since the proposal was made.' },
})
const state = string as Schema<JobStatus['state']>

export const triageFields = {
  stage: oneOf(stages),
  'owner?': string,
  'assigned?': object(attributionFields),
  'acknowledged?': object(attributionFields),
  'snoozed?': object({ ...attributionFields, untilMs: integer }),
  proposals: listOf(proposal),
  notifications: {
    ...listOf(object({ level: integer, state, node: string, at: integer })),
    description:
      'The notifications sent. Level 0 is the first target; later targets are notified once the conflict is overdue.',
  },
  compensations: {
    ...listOf(object({ key: string, state, node: string, at: integer, 'receipt?': jsonValue, 'failure?': string })),
    description: 'Compensating actions and their outcomes. `key` is the idempotency key of the action.',
  },
  missing: {
    ...listOf(object({ kind: oneOf(['resolver', 'action']), name: string, at: integer })),
    description: 'Resolvers and actions that a policy or decision names, but that no live node provides.',
  },
  raisedAt: { ...integer, description: 'When the conflict was opened or last reopened.' },
  dueAt: integer,
  overdue: boolean,
}
const triage = object(triageFields)
export interface TriageState extends Serializable<ValueOf<typeof triage>> {}
export type Proposal = TriageState['proposals'][number]
export type ConflictNotification = TriageState['notifications'][number]
export type Compensation = TriageState['compensations'][number]
export type MissingEndpoint = TriageState['missing'][number]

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

/** The changes to a case's triage record (its queue entry) that are reported as events. */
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
  const name = jobNameAt(path)
  if (name === undefined) return dotCellAt(path)?.kind === 'proposal' ? 'proposed' : undefined
  const state = parseJobStatus(name, siblings)?.state
  if (state === 'missing') return state
  // Report only finished jobs. That a node has claimed a job is not an event.
  if (state !== 'done') return undefined
  return name.startsWith('notify ') ? 'notified' : name.startsWith('run ') ? 'compensated' : undefined
}

/**
 * Returns the idempotency key of the action that a `compensate` decision runs. The key is derived from the branches
 * that the decision resolved. It is therefore the same on every node, and does not change if the case gains branches
 * later.
 */
export function compensationKey({ id, decisions }: Case, action: string): string {
  const [first] = standingDecisions(decisions)
  return digestOf([id, action, (first?.resolves ?? []).map(dotName).sort()])
}

/**
 * Returns the id of a case's current triage round, which is a digest of its decisions so far. Each decision starts a
 * new round, in which earlier acknowledgements and snoozes no longer apply.
 */
export function roundOf({ decisions }: Pick<Case, 'decisions'>): string {
  return decisions.length === 0 ? '' : digestOf(decisions.map(dotName).sort()).slice(0, 16)
}

/**
 * Builds the names of a case's jobs, under which their statuses are stored. Each name includes a value that changes
 * when the job must run again: the triage round, the case revision or the idempotency key.
 */
export const jobNames = {
  notify: (level: number, round: string): string => `notify ${level} ${round}`,
  ask: (resolver: string, revision: string): string => `ask ${revision} ${resolver}`,
  run: (key: string): string => `run ${key}`,
  /** The job that notifies operators when a decision requires an action that no node provides. */
  missing: (key: string): string => `notify-missing ${key}`,
}

function listNotifications(statuses: readonly JobStatus[], round: string): ConflictNotification[] {
  const notifications = statuses.flatMap(({ name, state, node, at }) => {
    const [kind, level, of = ''] = name.split(' ')
    return kind === 'notify' && of === round ? [{ level: Number(level), state, node, at }] : []
  })
  return notifications.sort((a, b) => a.level - b.level)
}

function listCompensations(statuses: readonly JobStatus[]): Compensation[] {
  return statuses.flatMap(({ name, state, node, at, result }) => {
    const [kind, key] = name.split(' ')
    if (kind !== 'run' || key === undefined) return []
    const failure = state === 'failed' && typeof result === 'string' ? result : undefined
    return [{ key, state, node, at, receipt: state === 'done' ? result : undefined, failure }]
  })
}

function listMissingEndpoints(statuses: readonly JobStatus[], revision: string): MissingEndpoint[] {
  return statuses.flatMap(({ name, state, at, result }): MissingEndpoint[] => {
    const [kind, about] = name.split(' ')
    if (state !== 'missing' || typeof result !== 'string' || (kind === 'ask' && about !== revision)) return []
    return [{ kind: kind === 'ask' ? 'resolver' : 'action', name: result, at }]
  })
}

function listProposals(cells: Cells, revision: string): Proposal[] {
  const proposals: Proposal[] = []
  for (const [path, siblings] of cells.all()) {
    const cell = dotCellAt(path)
    const dot = cell?.kind === 'proposal' ? cell.dot : undefined
    const attributed = dot && readAttributedValue(siblings)
    const choice = attributed && parseChoice(attributed.value)
    if (dot === undefined || attributed === undefined || choice === undefined) continue
    const { confidence, revision: on } = attributed.value
    proposals.push({
      ...attributionOf(attributed),
      dot,
      choice,
      confidence: typeof confidence === 'number' ? confidence : undefined,
      revision: typeof on === 'string' ? on : '',
      isStale: on !== revision,
    })
  }
  return proposals.sort((a, b) => a.at - b.at || (dotName(a.dot) < dotName(b.dot) ? -1 : 1))
}

function attributionOf({ agent, at, reason }: AttributedValue): Attribution {
  return { agent, at, reason }
}

/**
 * Returns the time of the earliest write among a cell's siblings. There are several siblings if several nodes wrote the
 * cell concurrently.
 */
function writtenAt(siblings: Siblings): number | undefined {
  if (siblings.length === 0) return undefined
  return timeToMs(siblings.reduce((earliest, { time }) => Math.min(earliest, time), Infinity))
}

/** Returns when the case was raised, or when the branch or decision that reopened it was recorded. */
function raisedAt({ branches, decisions, unresolved, contradictory }: Case, cells: Cells): number {
  const first = writtenAt(cells.get(headPath)) ?? timeToMs(branches.at(-1)?.time ?? 0)
  if (decisions.length === 0) return first
  const opened = unresolved.map((branch) => writtenAt(cells.get(dotPath('branch', branch))) ?? timeToMs(branch.time))
  if (contradictory) opened.push(...decisions.map(({ time }) => timeToMs(time)))
  return opened.reduce((latest, at) => Math.max(latest, at), first)
}

/**
 * Derives the triage state of a case. `cells` are the cells of the case, and `queue` are those of its triage record.
 */
export function readTriageState(
  conflict: Case,
  cells: Cells,
  queue: Cells,
  dueMs: DueTimes,
  nowMs: number,
): TriageState {
  const round = roundOf(conflict)
  const inRound = (path: Path): AttributedValue | undefined => {
    const attributed = readAttributedValue(queue.get(path))
    return attributed?.value['round'] === round ? attributed : undefined
  }
  const ack = inRound(ackPath)
  const snooze = inRound(snoozePath)
  const assignment = readAttributedValue(queue.get(ownerPath))
  const owner = typeof assignment?.value['to'] === 'string' ? assignment.value['to'] : undefined
  const untilMs = typeof snooze?.value['until'] === 'number' ? snooze.value['until'] : 0
  const snoozed = snooze !== undefined && untilMs > nowMs ? { ...attributionOf(snooze), untilMs } : undefined
  const proposals = listProposals(queue, conflict.revision)
  const statuses = listJobStatuses(queue)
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
    notifications: listNotifications(statuses, round),
    compensations: listCompensations(statuses),
    missing: listMissingEndpoints(statuses, conflict.revision),
    raisedAt: raised,
    dueAt,
    overdue: isOpen && dueAt <= nowMs,
  }
}

export type ProposalInput = Pick<Proposal, 'choice' | 'revision' | 'confidence'>

/**
 * The CRDT type of queue entries, the system entries that record how a case is being triaged. An operation that would
 * change nothing writes nothing.
 */
export const queueType: CrdtType<null> = {
  id: systemTypes.queue,
  name: 'queue',
  merge: 'the latest value wins; proposals accumulate',
  operations: {
    acknowledge: {
      parameters: ['round', 'reason'],
      run(cells, change, { round, reason }) {
        const existing = readAttributedValue(cells.get(ackPath))
        if (existing?.value['round'] === round && existing?.agent === change.agent) return undefined
        change.put(ackPath, { round: round as string, ...optionalReason(reason) })
      },
    },
    assign: {
      parameters: ['to', 'reason'],
      run(cells, change, { to, reason }) {
        const owner = (to as string | undefined) ?? null
        if ((readAttributedValue(cells.get(ownerPath))?.value['to'] ?? null) === owner) return undefined
        change.put(ownerPath, { to: owner, ...optionalReason(reason) })
      },
    },
    snooze: {
      parameters: ['until', 'round', 'reason'],
      run(cells, change, { until, round, reason }) {
        const existing = readAttributedValue(cells.get(snoozePath))?.value
        if (existing?.['until'] === until && existing?.['round'] === round) return undefined
        change.put(snoozePath, { until: until as number, round: round as string, ...optionalReason(reason) })
      },
    },
    jobStatus: setJobStatus,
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
          throw new SkeinError('too_large', `a conflict may have at most ${max} proposals: decide it instead`, {
            limit: max,
          })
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
