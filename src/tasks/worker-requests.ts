/**
 * The decisions that a node makes on behalf of the workers that take its tasks. The simulator makes the same decisions
 * in the same order.
 */
import { limits } from '../base/limits.ts'
import { applyRequirements, endAttempt, providerKey, withoutUndefined, readTask } from './attempts.ts'
import type { StartedAttempt, TaskEntry, RecordWriter } from './attempts.ts'
import { decideTask } from './decisions.ts'
import type { Outcome, TakenTask } from './task-operations.ts'
import { inDoubtAttempts } from './phase.ts'
import { idOfTask, type Attempt, type AttemptEnd, type Task } from './task.ts'
import { attemptView } from './view.ts'
import type { Effect } from './new-task.ts'

/**
 * Returns the id suffix that distinguishes an attempt from concurrent ones. Among those, the highest id holds the task,
 * and it belongs to the node with the lowest rendezvous rank.
 */
export function attemptIdSuffix(rank: number, run: string, count: number): string {
  return `${String.fromCharCode(122 - rank)}${run.slice(16, 22)}${count.toString(36)}`
}

/** Builds the task as it is handed to the worker. */
export function takenTask(space: string, key: string, begun: StartedAttempt): TakenTask {
  const { task, attempt, isDoubtful, isAccepted, hasWaited } = begun
  const id = idOfTask(key)
  const { effect, exclusive, approve, spend, undo } = task.settings
  return {
    id,
    attempt: attempt.id,
    fence: attempt.fence,
    leaseMs: attempt.leaseMs,
    input: task.inputs[0] ?? null,
    before: task.attempts.filter(({ end, note }) => end?.kind !== 'later' || note !== undefined).map(attemptView),
    idempotencyKey: providerKey(space, id, attempt),
    settings: withoutUndefined({ effect, exclusive, approve, spend, undo }),
    ...(task.settings.effect !== undefined && { isDoubtful, isAccepted, hasWaited }),
    ...(task.settings.approve === true && { isApproved: true }),
  }
}

/**
 * Selects what a node waits for once an attempt is on disk, in case another node began one concurrently: `arrival`
 * waits until that node's attempt would have arrived, and `reach` until the live nodes have this one. All nodes compete
 * for a system task at the same moment.
 */
export function confirmationMode(
  effect: Effect | undefined,
  rank: number,
  isSystemTask: boolean,
): 'none' | 'arrival' | 'reach' {
  if (isSystemTask) return 'reach'
  if (effect === undefined) return rank === 0 ? 'none' : 'arrival'
  return effect.keyForMs !== undefined ? 'none' : 'reach'
}

/** Ends the attempt. If `isFirst` is true, the worker's accompanying writes belong to the task and are applied. */
export function finishAttempt(
  entry: TaskEntry,
  id: string,
  outcome: Outcome,
  writer: RecordWriter,
): { readonly end: AttemptEnd; readonly isFirst: boolean } {
  const before = readTask(entry)
  const end = endingOf(outcome, writer.nowMs, before?.settings.effect !== undefined)
  const isFirst = endAttempt(entry, id, end)
  if (isFirst && 'settings' in outcome && outcome.settings !== undefined) applyRequirements(entry, outcome.settings)
  if ('isUnknown' in outcome) entry.set({ attempts: { [id]: { asks: true } } })
  // A rejected workflow is cancelled, which compensates its steps. A rejection proves nothing about an earlier call
  // that got no response.
  const isWorkflow = 'isNotDone' in outcome && outcome.isNotDone === true && (before?.steps.length ?? 0) > 0
  if (
    isFirst &&
    end.kind === 'failed' &&
    (isWorkflow || (end.isForGood === true && !hasInDoubtAttempts(readTask(entry))))
  ) {
    decideTask(entry, 'drop', writer, end.error)
  }
  return { end, isFirst }
}

function hasInDoubtAttempts(task: Task | undefined): boolean {
  return task !== undefined && inDoubtAttempts(task).length > 0
}

function endingOf(outcome: Outcome, at: number, isEffect: boolean): AttemptEnd {
  if ('result' in outcome) {
    const { isFound: _onlyCounted, ...success } = outcome
    return { kind: 'done', at, ...success }
  }
  if ('laterMs' in outcome) {
    const { laterMs: waitMs, settings: _ofTask, error, ...rest } = outcome
    return { kind: 'later', at, waitMs, ...rest, ...(error !== undefined && { error: truncateError(error) }) }
  }
  const error = truncateError(outcome.error ?? 'the worker could not tell')
  const isForGood = 'isForGood' in outcome && outcome.isForGood === true
  const isProven = isForGood || ('isNotDone' in outcome && outcome.isNotDone === true)
  if (!isEffect || isProven) return { kind: 'failed', at, error, ...(isForGood && { isForGood }) }
  return {
    kind: 'unclear',
    at,
    error,
    ...('isAccepted' in outcome && outcome.isAccepted === true && { isAccepted: true }),
  }
}

function truncateError(error: string): string {
  return error.slice(0, limits.reasonBytes).toWellFormed()
}

/** Reports whether the attempt's worker exited with an earlier run of this node. */
export function isOrphan({ life }: Attempt, run: string): boolean {
  return life !== undefined && life !== run && life.slice(0, 16) === run.slice(0, 16)
}
