/** Determines what a delta changed in cases, and describes it for watchers and the audit log. */
import type { Value } from '../../base/encoding/value.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import type { Space } from '../../replica/space.ts'
import type { Case } from './case.ts'
import { dotCellAt, headPath, type CellKind } from './case-paths.ts'
import { caseType } from './case-crdt-type.ts'
import { choiceValue } from './choice.ts'
import { dotName } from '../dot-codec.ts'
import { caseIdOf, queueIdOf } from '../system-keys.ts'
import { queueCell, queueCells, queueType, type TriageState, type QueueCell } from './case-triage.ts'
import { question } from '../rules/task-escalation.ts'
import { idOfTask } from '../../tasks/task-record.ts'

export interface ConflictEvent extends Pick<Case, 'id' | 'rule' | 'severity'> {
  readonly space: string
  readonly keys: readonly string[]
  /**
   * `opened`: the conflict is new on this node. `extended`: it has gained a branch. `reopened`: it was closed and is
   * open again. The other values name what an operator, agent or policy did about the conflict.
   */
  readonly change: 'opened' | 'extended' | 'reopened' | 'closed' | QueueCell
  /** For a task escalation: the reason for it. */
  readonly escalationReason?: string
  /** True if the change was written on this node rather than received. */
  readonly local: boolean
  /** For `closed`: the kind of agent that decided. */
  readonly by?: 'policy' | 'person' | 'agent'
  /** For `closed`, on a task escalation: how long the task waited. */
  readonly waitedMs?: number
  /**
   * Set when `change` is `opened`. `repeats` counts the earlier decisions on the same subject. `similar` counts the
   * conflicts with the same rule and key prefix that were resolved in the preceding day.
   */
  readonly repeats?: number
  readonly similar?: number
}

type ChangedCell = 'head' | CellKind | QueueCell

/**
 * Returns, for each case id, which kinds of cell these writes changed. This covers both the case itself and its triage
 * record (the queue entry).
 */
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
    // Report only the first write of a cell in a case. Several nodes may write the same cell, and a repeated write
    // shows up as a further sibling.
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
  if (cells.has('decision')) changes.push(state === 'closed' ? 'closed' : 'reopened')
  else if (!cells.has('head') && cells.has('branch') && state === 'open') {
    changes.push(decisions.length > 0 ? 'reopened' : 'extended')
  }
  return changes
}

/** Returns what the audit log records about a change, besides its agent and reason. */
export function auditDetails(conflict: Case, change: ConflictEvent['change'], triage: () => TriageState): Value {
  if (change === 'opened' || change === 'extended') return conflict.branches.map(dotName)
  const decision = conflict.decisions.at(-1)
  if (change === 'closed' || change === 'reopened') {
    // The subject of a task escalation begins with the task's key.
    const [key] = conflict.subject
    const task: Readonly<Record<string, string>> =
      conflict.kind === question.name && typeof key === 'string' ? { task: idOfTask(key) } : {}
    return decision ? { ...choiceValue(decision.choice), resolves: decision.resolves.map(dotName), ...task } : null
  }
  const { owner = null, snoozed, proposals, notifications, compensations, missing } = triage()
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
      return notifications.map(({ level, node, state }) => [level, node, state])
    case 'compensated':
      return compensations.map(({ key, node, state, receipt = null }) => [key, node, state, receipt])
    case 'missing':
      return missing.map(({ kind, name }) => [kind, name])
  }
}
