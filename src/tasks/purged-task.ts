/**
 * What a purge leaves of a task. The record of an effect is all that keeps it from happening again, so a purge replaces
 * it with a remnant: the same attempts, decision and charges, without anything that a caller or a provider has written.
 *
 * A remnant is an ordinary record, from which a node of 0.10 derives the same state. It has no input, so its start time
 * is one that never comes. See docs/internals/decisions/node.md#purging.
 */
import { asFields, type Fields } from '../base/encoding/value.ts'
import { idOfTask, keyOfTask } from '../base/reserved-keys.ts'
import { directCaller, manualCompensation } from './decisions.ts'
import {
  maxPurgedSteps,
  mayOmitSteps,
  neverMs,
  purgedText,
  undoId,
  type Attempt,
  type AttemptEnd,
  type Task,
} from './task-record.ts'
import { inDoubtAttempts, phaseOf, receiptsOf, successfulAttempts } from './task-state.ts'
import { withoutUndefined, type RecordWriter } from './task-transitions.ts'

interface TaskRemnant {
  /** Undefined if the task is deleted. */
  readonly fields: Fields | undefined
  /** Set if the task still needs its values. It says what a purge would take from it, and what to do instead. */
  readonly objection: string | undefined
}

/** The tasks of a space as a purge finds them, by id. */
interface PurgedTasks {
  readonly read: (id: string) => Task | undefined
  readonly isSelected: (id: string) => boolean
  /** Caches `hasReachedEffect` by id, which each step would otherwise compute from all its siblings. */
  readonly reachedEffects: Map<string, boolean>
}

/** Stands in for the steps of a workflow if none remains, because a task without steps is not a workflow. */
const purgedSteps = `${purgedText}/steps`

/** Returns undefined if the key holds no task. */
export function remnantOf(key: string, tasks: PurgedTasks, writer: RecordWriter): TaskRemnant | undefined {
  const id = idOfTask(key)
  const task = tasks.read(id)
  if (task === undefined) return undefined
  if (!remains(id, tasks)) return { fields: undefined, objection: objectionOfWorkflow(id, task, tasks) }
  const isOver = hasFinished(task)
  const of = compensatedId(key, task)

  const unresolved = isOver ? [] : [...inDoubtAttempts(task), ...task.attempts.filter(isRunning)]
  const doubts = task.settings.effect === undefined ? [] : unresolved
  // Neither a worker nor the present escalation would ever end such a task.
  const isStranded = !isOver && doubts.length === 0 && successfulAttempts(task).length === 0
  const question = isStranded && of !== undefined ? manualCompensation(of, tasks.read(of)?.steps ?? []) : undefined
  // Cancelling a workflow also stops and compensates its steps, which a purge does not write. An operator decides that.
  const failsWorkflow = isStranded && question === undefined && task.steps.length > 0
  const isCancelled = isStranded && question === undefined && !failsWorkflow
  const receipts = [...new Set([...receiptsOf(task), task.decision?.receipt])]
  // Equal receipts stay equal, and different ones different, because they count the resources that are paid for.
  const hide = (receipt: string | undefined): string | undefined =>
    receipt === undefined
      ? undefined
      : purgedText + (receipt === receipts[0] ? '' : `-${receipts.indexOf(receipt) + 1}`)
  const afterPurge = (attempt: Attempt): Attempt => {
    if (doubts.includes(attempt)) return interrupted(attempt, writer)
    return failsWorkflow && (attempt === task.attempts.at(-1) || isRunning(attempt)) ? failed(attempt, writer) : attempt
  }
  const attempts = task.attempts.map((attempt) => [attempt.id, attemptFields(afterPurge(attempt), hide)] as const)
  const decision = task.decision && { ...task.decision, receipt: hide(task.decision.receipt), reason: undefined }
  const newDecision = isCancelled ? cancellation(task, writer) : undefined
  const lastDecision = isStranded ? newDecision : decision
  // The id of a deleted task may be among what is purged. A deleted workflow needs its steps, as a direct caller does.
  const workflows = task.for.map((workflow) => (remains(workflow, tasks) ? workflow : directCaller))
  const remaining = task.steps.filter((step) => remains(step, tasks)).slice(0, maxPurgedSteps)
  const steps = remaining.length === 0 && task.steps.length > 0 ? [purgedSteps] : remaining
  const fields = withoutUndefined({
    purged: true,
    input: [of === undefined ? null : { of }],
    notBefore: neverMs,
    options: [withoutUndefined({ ...settingsOf(task), ask: question })],
    decision: lastDecision && [withoutUndefined(lastDecision)],
    attempts: objectOf(attempts),
    steps: objectOf(steps.map((step, at) => [step, at + 1])),
    for: objectOf(workflows.map((workflow) => [workflow, true])),
  })
  if (task.isPurged) return { fields, objection: undefined }
  return { fields, objection: isOver ? objectionOfWorkflow(id, task, tasks) : objectionTo(id, task, isCancelled) }
}

/** Reports whether the task exists after the purge, whole or as a remnant. */
function remains(id: string, tasks: PurgedTasks, visited = new Set<string>()): boolean {
  const task = id === directCaller || visited.has(id) ? undefined : tasks.read(id)
  if (task === undefined) return false
  // A workflow that started afresh could request its effects under other keys.
  if (!tasks.isSelected(id) || hasReachedEffect(id, tasks)) return true
  if (!hasFinished(task)) return compensatedId(keyOfTask(id), task) !== undefined
  // A replay must not get another result. A question is asked again instead, because its state is its answer.
  if (task.settings.ask === undefined && (waitingWorkflow(task, tasks) !== undefined || mayLeadToEffect(task, tasks)))
    return true
  // But for its cancellation, a later caller would start the effect.
  if (phaseOf(task).kind === 'cancelled') return task.isPurged || isOrHasStep(id, tasks.read, isEffect)
  // The compensation of a workflow must still reach this step, and those below it.
  const canBeUndone = task.settings.undo === true || task.steps.length > 0
  return canBeUndone && task.for.some((workflow) => remains(workflow, tasks, visited.add(id)))
}

function hasFinished(task: Task): boolean {
  return ['done', 'cancelled'].includes(phaseOf(task).kind)
}

/** Returns the id of a workflow that is not purged, and will request this step again when it is replayed. */
function waitingWorkflow(step: Task, { read, isSelected }: PurgedTasks): string | undefined {
  return step.for.find((id) => {
    const workflow = id === directCaller || isSelected(id) ? undefined : read(id)
    return workflow !== undefined && !hasFinished(workflow)
  })
}

/**
 * Reports whether a workflow above the step has reached an effect, whose key may come from the step's result. Even a finished
 * workflow is replayed if it is retried, reopened, or called again after its compensation.
 */
function mayLeadToEffect(step: Task, tasks: PurgedTasks): boolean {
  const workflows = new Set(step.for)
  for (const id of workflows) {
    if (hasReachedEffect(id, tasks)) return true
    for (const outer of tasks.read(id)?.for ?? []) workflows.add(outer)
  }
  return false
}

/** A workflow needs the results of its finished steps, and the steps that an unfinished one has requested so far. */
function objectionOfWorkflow(id: string, task: Task, tasks: PurgedTasks): string | undefined {
  if (!hasFinished(task)) {
    const workflow = task.steps.length === 0 ? undefined : task.for.find((each) => remains(each, tasks))
    const forced = 'The option force starts it afresh, and its earlier steps are then never compensated'
    return (
      workflow &&
      `the task ${id} is a step of ${workflow}, and has not finished: wait for it or decide it first. ${forced}`
    )
  }
  const workflow = waitingWorkflow(task, tasks)
  const forced = task.settings.ask === undefined ? 'the workflow is escalated when it continues' : 'it is asked again'
  return (
    workflow &&
    `the task ${id} is a step of ${workflow}, which has not finished and needs its result. Let the workflow finish first, or cancel it. With the option force, the step is purged now, and ${forced}`
  )
}

function objectionTo(id: string, task: Task, isCancelled: boolean): string {
  if (task.steps.length > 0)
    return `the workflow ${id} has requested an effect, and has not finished: wait for it or cancel it first. The option force leaves it escalated, and the steps that it has requested go on`
  const forced = isCancelled ? 'cancels it' : 'leaves it escalated, for an operator to finish by hand'
  return `the task ${id} changes an external system and has not finished. Without its values no worker can verify or repeat it, so wait for it or decide it first. The option force ${forced}`
}

/**
 * Reports whether the task, or a step below it, has begun an effect, or can still begin one after the purge. A step that
 * a remnant omits may have.
 */
function hasReachedEffect(id: string, { read, isSelected, reachedEffects }: PurgedTasks): boolean {
  const staysQueued = (task: Task, taskId: string): boolean =>
    isEffect(task) && !hasFinished(task) && !isSelected(taskId)
  return reachedEffects.getOrInsertComputed(id, () =>
    isOrHasStep(id, read, (task, taskId) => hasBegunEffect(task) || staysQueued(task, taskId) || mayOmitSteps(task)),
  )
}

/** An attempt that only postponed the task does not count, unless it holds a reservation. */
function hasBegunEffect(task: Task): boolean {
  return isEffect(task) && task.attempts.some(({ end, reserved }) => end?.kind !== 'later' || reserved !== undefined)
}

/** No worker runs a question, whatever its other settings. */
function isEffect({ settings }: Task): boolean {
  return settings.effect !== undefined && settings.ask === undefined
}

/** Reports whether the task, or any step below it, matches. */
function isOrHasStep(id: string, read: PurgedTasks['read'], matches: (task: Task, id: string) => boolean): boolean {
  const ids = new Set([id])
  for (const each of ids) {
    const task = read(each)
    if (task !== undefined && matches(task, each)) return true
    for (const step of task?.steps ?? []) ids.add(step)
  }
  return false
}

/** Returns the id of the task that this one compensates. It is a part of the key, which no purge erases. */
function compensatedId(key: string, { inputs }: Task): string | undefined {
  const { of } = asFields(inputs[0])
  return typeof of === 'string' && key.startsWith(keyOfTask(undoId(of, ''))) ? of : undefined
}

function isRunning({ end, isLost }: Attempt): boolean {
  return end === undefined && !isLost
}

/** The worker of a running attempt can still replace its end with a result. */
function interrupted(attempt: Attempt, { nowMs: at }: RecordWriter): Attempt {
  const end: AttemptEnd | undefined = isRunning(attempt) ? { kind: 'unknown', at, error: purgedText } : attempt.end
  return { ...attempt, end, requestsEscalation: true }
}

function failed(attempt: Attempt, { nowMs: at }: RecordWriter): Attempt {
  return { ...attempt, end: { kind: 'failed', at, error: purgedText, isNonRetryable: true }, requestsEscalation: true }
}

/** The cancellation also releases the task's reservation. */
function cancellation({ attempts, decision }: Task, { agent: by, nowMs: at }: RecordWriter): object {
  const fence = attempts.at(-1)?.fence
  return {
    choice: 'drop',
    fence,
    resolves: decision?.resolves,
    by,
    at,
    reason: 'it was purged before it had finished',
  }
}

/** Leaves out `visibilityDelayMs`, because a lookup at the provider needs the input. */
function settingsOf({ settings: { effect, exclusive, undo, spend }, attempts }: Task): object {
  const isCharged = attempts.some(({ payer, reserved }) => payer !== undefined || reserved !== undefined)
  return {
    effect: effect && { idempotencyWindowMs: effect.idempotencyWindowMs, allowDuplicates: effect.allowDuplicates },
    exclusive,
    undo,
    spend: isCharged ? spend : undefined,
  }
}

/** The inverse of `parseAttempts`, for the fields that nodes generate. */
function attemptFields(attempt: Attempt, hide: (receipt: string | undefined) => string | undefined): Fields {
  const { by, node, runner, at, leaseMs, round, inDoubtIds, reserved, spend, payer, end, paid } = attempt
  const start = { by, node, runner, at, leaseMs, round, inDoubtIds, reservation: reserved, spend, payer }
  return withoutUndefined({
    start: [withoutUndefined(start)],
    end: end && [withoutUndefined(endFields(end, hide))],
    lost: attempt.isLost || undefined,
    requestsEscalation: attempt.requestsEscalation || undefined,
    kept: attempt.isKept || undefined,
    undone: attempt.isUndone || undefined,
    undo: attempt.undo,
    removed: attempt.isRemoved || undefined,
    paid: attempt.isSettled ? [paid ?? []].flat() : undefined,
  })
}

function endFields(end: AttemptEnd, hide: (receipt: string | undefined) => string | undefined): object {
  const { kind, at } = end
  switch (kind) {
    case 'done':
      return { kind, at, result: null, receipt: hide(end.receipt) }
    case 'failed':
      return { kind, at, error: purgedText, isNonRetryable: end.isNonRetryable }
    case 'unknown':
      return { kind, at, error: purgedText, isAccepted: end.isAccepted }
    case 'later':
      return { kind, at }
  }
}

function objectOf(entries: readonly (readonly [string, unknown])[]): object | undefined {
  return entries.length === 0 ? undefined : Object.fromEntries(entries)
}
