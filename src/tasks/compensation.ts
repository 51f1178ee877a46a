/**
 * Takes effects back. The invariant: an effect stands exactly once, or it was compensated and no caller relies on it, or
 * an open conflict names it.
 *
 * | The effect | Its compensation | The provider | What follows |
 * | --- | --- | --- | --- |
 * | done | none | has it | `undo`, or the cancellation of the last workflow that needs it, adds a compensation |
 * | cancelled | open or running | may have it | a request makes the effect wait for the compensation |
 * | cancelled | escalated: refused, exhausted or in doubt | may have it | an operator retries, confirms or drops it |
 * | cancelled | done | lacks it | a request runs the effect again, under a new idempotency key |
 * | done | cancelled | has it | no workflow compensates it, but `undo` adds another compensation |
 * | cancelled, if it is a workflow | cancelled | has the remaining steps | a request replays it, with those steps |
 * | done, by an attempt that the reversal did not know of | any | may have it | `compensateLate` |
 * | escalated as `compensated` | any | may lack what a caller was given | an operator retries, keeps or drops it |
 *
 * A *reversal* is an undo, or a cancellation of or with a workflow. It counts up the task's `reversals`, and releases the
 * requests that its node knows. A request with a lower count that is not released was therefore made concurrently, and
 * leads to the last row. So does a compensation that succeeds although it was cancelled.
 */
import { SkeinError } from '../base/errors.ts'
import { asFields, type Value } from '../base/encoding/value.ts'
import { idOfTask, keyOfTask } from '../base/reserved-keys.ts'
import { addRequest, isNeeded, releaseAllRequests, releaseRequests, releaseWishes, workflowsOf } from './requests.ts'
import { compensatedId, hasUnknownOutcome, mayOmitSteps, receiptOfEnd, taskVersion, undoId } from './task-record.ts'
import type { Attempt, Decision, Task } from './task-record.ts'
import type { NewTask } from './task-spec.ts'
import { attemptsResolvedBy, createdResources, phaseOf, possiblyRemoved, successfulAttempts } from './task-state.ts'
import { addTask, readTask, withoutUndefined, writeDecision } from './task-transitions.ts'
import type { RecordWriter, TaskEntry } from './task-transitions.ts'

/** The input of a compensation task. */
export interface Undo {
  readonly of: string
  /** False for a workflow that was cancelled before it finished. */
  readonly isDone: boolean
  readonly input: Value
  readonly result: Value
  readonly receipt?: string
  /** For a workflow, its steps in reverse order. */
  readonly steps: readonly string[]
}

const undoneElsewhere = 'the resource was created, but undone on the other side of a partition'

export function canBeUndone({ settings, steps }: Task): boolean {
  return settings.undo === true || steps.length > 0
}

/** Reverses a task: with the choice `undo` one that is done, and with any other one that has not finished. */
export function takeBack(
  entry: TaskEntry,
  task: Task,
  decision: Pick<Decision, 'choice' | 'by' | 'at' | 'reason' | 'isAutomatic'>,
): void {
  if (decision.choice === 'undo') {
    const receipts = new Set(successfulAttempts(task).map(({ end }) => receiptOfEnd(end)))
    const declared = task.decision?.receipt
    if (receipts.size === 0 || createdResources(task).some((id) => id === declared)) receipts.add(declared)
    for (const receipt of receipts) undoResource(entry, task, receipt)
  } else if (task.steps.length > 0) undoSteps(entry, task)
  releaseAllRequests(entry, task)
  for (const step of task.steps) releaseWishes(entry.other(keyOfTask(step)))
  entry.set({ reversals: [task.reversals + 1] })
  const resolves = attemptsResolvedBy(decision.choice, task)
  writeDecision(entry, { ...decision, fence: task.attempts.at(-1)?.fence ?? 0, resolves })
}

/**
 * Enqueues the compensation of a resource that the task created. Attempts with the same receipt created the same
 * resource.
 */
export function undoResource(entry: TaskEntry, task: Task, receipt: string | undefined): void {
  const { inputs, settings, steps, isPurged } = task
  const successes = successfulAttempts(task).filter(({ end }) => receiptOfEnd(end) === receipt)
  // If no attempt reported the resource, an operator has. It is attributed to the last attempt with an unknown outcome.
  const last = successes.at(-1) ?? task.attempts.findLast((attempt) => hasUnknownOutcome(attempt) && !attempt.isUndone)
  const end = last?.end?.kind === 'done' ? last.end : { kind: 'done', at: task.decision?.at, result: null, receipt }
  if (last !== undefined && end !== last.end) entry.set({ attempts: { [last.id]: { end: [withoutUndefined(end)] } } })
  const { name, compensation } = nextCompensation(entry, last)
  for (const { id } of last === undefined ? [] : [...successes, last])
    entry.set({ attempts: { [id]: { undone: true, undo: name } } })
  const { effect, exclusive, leaseMs, attempts } = settings
  const undo: Undo = {
    of: idOfTask(entry.key),
    isDone: true,
    input: inputs[0] ?? null,
    result: end.result,
    ...(receipt !== undefined && { receipt }),
    steps: steps.toReversed(),
  }
  // A workflow without an `undo` of its own needs no values, only the complete list of its steps.
  const isManual = (isPurged && settings.undo === true) || mayOmitSteps(task)
  addTask(compensation, {
    // An older worker may not know how this version has created the resource.
    ...withoutUndefined({ exclusive, leaseMs, attempts, version: taskVersion(task) || undefined }),
    input: undo as unknown as Value,
    ...(effect !== undefined && { effect: withoutUndefined({ idempotencyWindowMs: effect.idempotencyWindowMs }) }),
    ...(isManual && { ask: manualCompensation(undo.of, steps) }),
  })
}

/** Enqueues the compensation of a cancelled workflow's steps, in reverse order. */
function undoSteps(entry: TaskEntry, task: Task): void {
  const { attempts, steps, settings } = task
  const of = idOfTask(entry.key)
  const undo: Undo = { of, isDone: false, input: null, result: null, steps: steps.toReversed() }
  addTask(nextCompensation(entry, attempts.at(-1)).compensation, {
    input: undo as unknown as Value,
    ...withoutUndefined({ exclusive: settings.exclusive }),
    ...(mayOmitSteps(task) && { ask: manualCompensation(of, steps) }),
  })
}

/** Each reversal gets a compensation of its own. Returns the first free one for the attempt, and those before it. */
function nextCompensation(entry: TaskEntry, attempt: Attempt | undefined) {
  const earlier: Task[] = []
  for (;;) {
    const name = `${attempt?.id ?? 0}${earlier.length === 0 ? '' : `-${earlier.length + 1}`}`
    const compensation = entry.other(keyOfTask(undoId(idOfTask(entry.key), name)))
    const existing = readTask(compensation)
    if (existing === undefined) return { name, compensation, earlier }
    earlier.push(existing)
  }
}

/** The question that replaces the compensation of the task `of`, if a purge has erased what a worker would need. */
export function manualCompensation(of: string, steps: readonly string[]): NonNullable<NewTask['ask']> {
  const aboutSteps =
    '. First cancel every unfinished step of it. Leave the finished steps that it lists, which are compensated after done'
  const rest = steps.length === 0 ? '' : aboutSteps
  const question = `No worker can compensate ${of}, because its values were purged. Undo it by hand and choose done, or cancel this task to keep it${rest}`
  return { question, options: ['done'] }
}

/** Returns the attempts of `of` whose resource the compensation removes. With `isDone`, also if a later one has replaced it. */
function creatorsFor(compensation: TaskEntry, of: string, isDone: boolean = false): readonly Attempt[] {
  const { attempts = [], steps = [] } = readTask(compensation.other(keyOfTask(of))) ?? {}
  const nameOf = (key: string): string => (isDone && steps.length === 0 ? key.replace(/(\/\d+-\w+)-\d+$/, '$1') : key)
  return attempts.filter(({ undo }) => undo && nameOf(keyOfTask(undoId(of, undo))) === nameOf(compensation.key))
}

/**
 * If the task is a compensation that has ended, passes that on to the original. It is idempotent. If the other side of a
 * partition has meanwhile recreated the resource under the same name, that copy may be gone too, and is then in doubt.
 */
export function followCompensation(compensation: TaskEntry): void {
  const task = readTask(compensation) as Task
  const of = compensatedId(compensation.key, task)
  if (of === undefined) return
  const entry = compensation.other(keyOfTask(of))
  const { kind } = phaseOf(task)
  const [original, creators] = [readTask(entry), creatorsFor(compensation, of, kind === 'done')]
  if (original === undefined || creators[0] === undefined) return
  const { round, end: created } = creators[0]
  const receipt = receiptOfEnd(created)
  const mark = (attempts: readonly Attempt[], fields: object): void => {
    for (const { id } of attempts) entry.set({ attempts: { [id]: withoutUndefined(fields) } })
  }
  if (kind === 'done') {
    const at = Math.max(...task.attempts.map((attempt) => attempt.end?.at ?? attempt.at))
    const isCopy = (other: Attempt): boolean =>
      other.round > round && receiptOfEnd(other.end) === receipt && other.at < at
    const copies = receipt === undefined ? [] : successfulAttempts(original).filter(isCopy)
    mark(copies, { end: [{ kind: 'unknown', at, error: undoneElsewhere }] })
    return mark(creators, { removed: true })
  }
  // An operator has chosen to keep the resource, so the original is done again. A workflow is not: steps may be gone.
  const { decision, steps } = original
  const spared = creators.filter(({ isUndone, isRemoved }) => isUndone && !isRemoved)
  if (kind !== 'cancelled' || spared.length === 0 || steps.length > 0) return
  mark(spared, { undone: false, spared: creators[0].undo })
  if (decision?.choice !== 'undo' && decision?.choice !== 'retry') return
  writeDecision(entry, { ...decision, choice: 'done', receipt, isAutomatic: undefined })
  addRequest(entry, original)
}

/** Throws if the task is a cancelled compensation whose original is done again, and may have new callers. */
export function rejectRetryOfCompensation(compensation: TaskEntry, task: Task): void {
  const of = compensatedId(compensation.key, task)
  if (of === undefined || asFields(task.inputs[0])['isDone'] !== true) return
  if (creatorsFor(compensation, of).some(({ isUndone }) => isUndone)) return
  const message = `${idOfTask(compensation.key)} was cancelled: to compensate ${of} after all, undo that task again`
  throw new SkeinError('invalid_operation', message, { key: compensation.key })
}

/**
 * Releases a cancelled workflow's requests for a step, and compensates the step unless another caller needs it. Returns
 * the id of the task to wait for: the step itself while its outcome is undetermined, otherwise its compensation task.
 */
export function compensateStep(step: TaskEntry, workflowId: string, writer: RecordWriter): string | undefined {
  const before = readTask(step)
  if (before === undefined) return undefined
  const workflow = readTask(step.other(keyOfTask(workflowId)))
  rejectPurgedLink(step, before, workflowId, workflow)
  const id = idOfTask(step.key)
  const isWithdrawn = workflow === undefined || (phaseOf(workflow).kind === 'cancelled' && workflow.steps.includes(id))
  if (!isWithdrawn || !before.for.includes(workflowId)) return undefined
  const own = before.requests.filter(({ caller }) => caller === workflowId)
  releaseRequests(step, own)
  const task = readTask(step) as Task
  if (isNeeded(step, task)) return undefined
  const phase = phaseOf(task)
  const isOpen = phase.kind === 'running' || (phase.kind === 'open' && phase.inDoubt.length > 0)
  const cause = phase.kind === 'escalated' ? phase.escalation.reason : ''
  if (isOpen || ['unknown', 'duplicate_effect', 'compensated'].includes(cause)) return id
  if (phase.kind === 'done' && !canBeUndone(task)) return undefined
  if (phase.kind !== 'cancelled') {
    const choice = phase.kind === 'done' ? 'undo' : 'drop'
    const reason = `${workflowId} was cancelled`
    takeBack(step, task, { choice, by: writer.agent, at: writer.nowMs, reason, isAutomatic: true })
  }
  const undone = readTask(step)?.attempts.findLast(({ isUndone }) => isUndone)
  return undone === undefined || undone.isRemoved ? undefined : undoId(id, undone.undo ?? undone.id)
}

/** Throws if a purge may have removed one of the two tasks from the other's list, rather than skip the step. */
function rejectPurgedLink(step: TaskEntry, task: Task, workflowId: string, workflow: Task | undefined): void {
  const id = idOfTask(step.key)
  const isUnknown = task.for.includes(workflowId)
    ? workflow?.isPurged === true && !workflow.steps.includes(id)
    : workflow === undefined && task.isPurged
  if (!isUnknown) return
  const message = `after a purge, no record shows whether ${workflowId} requested ${id}: compensate it by hand`
  throw new SkeinError('not_found', message, { key: step.key })
}

/** Reports whether a task that is done has a success that its undo did not know of. */
export function hasLateSuccess(task: Task): boolean {
  return task.decision?.choice === 'undo' || possiblyRemoved(task).length > 0
}

/** Reports whether the step is left to the compensation of one of its workflows, or an operator has cancelled that. */
function isLeftToWorkflow(step: TaskEntry, task: Task): boolean {
  const isPending = (compensation: Task): boolean =>
    phaseOf(compensation).kind !== 'done' &&
    [asFields(compensation.inputs[0])['steps']].flat().includes(idOfTask(step.key))
  return workflowsOf(step, task).some(([id, workflow]) =>
    workflow?.attempts.some((attempt) => nextCompensation(step.other(keyOfTask(id)), attempt).earlier.some(isPending)),
  )
}

/**
 * Handles a task that succeeded on one side of a partition while the other side undid it or cancelled its workflow. The
 * resource is compensated, unless a caller needs it. If it has the name of one that was removed, it may be gone, so its
 * attempt is then in doubt.
 */
export function compensateLate(entry: TaskEntry, { agent: by, nowMs: at }: RecordWriter): void {
  const task = readTask(entry)
  if (task === undefined || phaseOf(task).kind !== 'done' || !canBeUndone(task)) return
  const { decision, requests } = task
  const isUndone = ['undo', 'drop'].includes(decision?.choice ?? '') && hasLateSuccess(task)
  const isWanted = isUndone
    ? requests.some(({ isReleased }) => !isReleased) && isNeeded(entry, task)
    : task.for.length === 0 || isNeeded(entry, task) || isLeftToWorkflow(entry, task) || mayHaveOldCaller(task)
  if (!isWanted) {
    const reason = 'it had been undone on the other side of a partition'
    return takeBack(entry, task, { choice: 'undo', by, at, reason, isAutomatic: true })
  }
  const end = [{ kind: 'unknown', at, error: undoneElsewhere }]
  for (const { id, isKept } of possiblyRemoved(task)) if (!isKept) entry.set({ attempts: { [id]: { end } } })
}

/**
 * Before 0.12, only the decision showed that an operator or a direct caller wanted a step. The request that a purge
 * leaves of a deleted workflow, with the stamp `deleted`, has no count either.
 */
function mayHaveOldCaller({ decision, requests }: Task): boolean {
  return ['retry', 'done'].includes(decision?.choice ?? '') && requests.some(({ reversals }) => reversals === Infinity)
}
