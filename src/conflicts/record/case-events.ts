/** Determines what a delta changed in cases, and describes it for watchers and the audit log. */
import type { Value } from '../../base/value.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import type { Space } from '../../replica/space.ts'
import type { Case } from './case.ts'
import { dotCellAt, headPath, type CellKind } from './case-cells.ts'
import { caseType } from './case-type.ts'
import { choiceValue } from './choice.ts'
import { dotName } from '../dots.ts'
import { caseIdOf, queueIdOf } from '../keys.ts'
import { queueCell, queueCells, queueType, type Handling, type QueueCell } from './case-queue.ts'
import { question } from '../rules/question.ts'
import { idOfTask } from '../../tasks/task.ts'

export interface ConflictEvent extends Pick<Case, 'id' | 'rule' | 'severity'> {
  readonly space: string
  readonly keys: readonly string[]
  /**
   * `opened`: the conflict is new on this node. `grown`: it has gained a branch. `reopened`: it was closed and is open
   * again. The other values name what an operator, agent or policy did about it.
   */
  readonly change: 'opened' | 'grown' | 'reopened' | 'settled' | QueueCell
  /** For a task escalation: the reason for it. */
  readonly why?: string
  /** True if the change was written on this node rather than received. */
  readonly local: boolean
  /** For `settled`: the kind of agent that decided. */
  readonly by?: 'policy' | 'person' | 'agent'
  /** For `settled`, on a task escalation: how long the task waited. */
  readonly waitedMs?: number
  /**
   * For `opened`: how often the subject was decided before, and how many similar conflicts were resolved in the
   * preceding day.
   */
  readonly repeats?: number
  readonly alike?: number
}

type ChangedCell = 'head' | CellKind | QueueCell

/** What these writes changed in each case, and in its queue entry. */
export function changedCells(
  space: Space,
  writes: readonly CellWrite[],
): ReadonlyMap<string, ReadonlySet<ChangedCell>> {
  const byCase = new Map<string, Set<ChangedCell>>()
  for (const { key, path, value } of writes) {
    const queueId = queueIdOf(key)
    const id = queueId ?? caseIdOf(key)
    if (id === undefined) continue
    let changed = byCase.get(id)
    if (changed === undefined) byCase.set(id, (changed = new Set()))
    const siblings = space
      .entry(key)
      .cells(queueId === undefined ? caseType.id : queueType.id)
      .get(path)
    let cell: ChangedCell | undefined
    if (queueId !== undefined) cell = value && queueCell(path, siblings)
    // More than one sibling means that another node has already written the same cell.
    else if (siblings.length === 1) cell = path === headPath ? 'head' : dotCellAt(path)?.kind
    if (cell !== undefined) changed.add(cell)
  }
  return byCase
}

export function changesOf(
  cells: ReadonlySet<ChangedCell>,
  { state, decisions }: Case,
): readonly ConflictEvent['change'][] {
  const changes: ConflictEvent['change'][] = queueCells.filter((cell) => cells.has(cell))
  if (cells.has('head')) changes.unshift('opened')
  if (cells.has('decision')) changes.push(state === 'settled' ? 'settled' : 'reopened')
  else if (!cells.has('head') && cells.has('branch') && state === 'open') {
    changes.push(decisions.length > 0 ? 'reopened' : 'grown')
  }
  return changes
}

/** Returns what the audit log records about a change, besides its agent and reason. */
export function auditDetails(conflict: Case, change: ConflictEvent['change'], handling: () => Handling): Value {
  if (change === 'opened' || change === 'grown') return conflict.branches.map(dotName)
  const decision = conflict.decisions.at(-1)
  if (change === 'settled' || change === 'reopened') {
    // The subject of a task escalation begins with the task's key.
    const [key] = conflict.subject
    const task: Readonly<Record<string, string>> =
      conflict.kind === question.name && typeof key === 'string' ? { task: idOfTask(key) } : {}
    return decision ? { ...choiceValue(decision.choice), settles: decision.settles.map(dotName), ...task } : null
  }
  const { owner = null, snoozed, proposals, notices, compensations, missing } = handling()
  const proposal = proposals.at(-1)
  switch (change) {
    case 'acknowledged':
      return null
    case 'assigned':
      return owner
    case 'snoozed':
      return snoozed?.untilMs ?? null
    case 'proposed':
      return proposal ? { ...choiceValue(proposal.choice), confidence: proposal.confidence ?? null } : null
    case 'notified':
      return notices.map(({ level, node, state }) => [level, node, state])
    case 'compensated':
      return compensations.map(({ key, node, state, receipt = null }) => [key, node, state, receipt])
    case 'missing':
      return missing.map(({ what, name }) => [what, name])
  }
}
