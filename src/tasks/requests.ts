/** Records who has requested a task, because that decides whether a workflow may compensate it. */
import { SkeinError } from '../base/errors.ts'
import { idOfTask, keyOfTask, taskName } from '../base/reserved-keys.ts'
import { directCaller, isWish, type Decision, type Task, type TaskRequest } from './task-record.ts'
import type { NewTask } from './task-spec.ts'
import { hasFinished, isCancelledInDoubt, phaseOf } from './task-state.ts'
import { addTask, heldAttempt, readTask, type TaskEntry } from './task-transitions.ts'

/** The name of the tasks in which workflows sleep. */
const timerTaskName = 'skein:timer'
/** Maximum number of workflows recorded per step. A step that reaches this limit is never compensated. */
const maxWorkflowsPerStep = 100

/** Adds a task outside any workflow, and returns whether it was added. Throws if it is a step that stays cancelled. */
export function addDirectly(entry: TaskEntry, task: NewTask): boolean {
  const isNew = addTask(entry, task)
  const added = readTask(entry) as Task
  if (added.for.length === 0 && added.reversals === 0) return isNew
  const phase = phaseOf(added)
  // A cancellation that waits for the outcome of an attempt takes effect if that attempt turns out to have failed.
  const isCancelled = phase.kind === 'cancelled' || isCancelledInDoubt(phase)
  if (isCancelled && added.for.length > 0) {
    const { by, reason } = added.decision as Decision
    const id = idOfTask(entry.key)
    const message = `${id} will not run, because ${by} cancelled it${reason === undefined ? '' : `: ${reason}`}. Retry it, or use another key`
    throw new SkeinError('task_cancelled', message, { id })
  }
  if (phase.kind !== 'cancelled') addRequest(entry, added)
  return isNew
}

/**
 * Records that an attempt at a workflow requires another task as a step. Adds that task if it does not exist, and
 * returns whether it was added.
 */
export function addStep(workflow: TaskEntry, attempt: string, step: TaskEntry, task: NewTask): boolean {
  heldAttempt(workflow, attempt)
  if (readTask(workflow)?.settings.effect !== undefined) {
    const reason =
      'is an effect and cannot have steps, because it would act again after waiting for one. Make it a step of a workflow instead'
    throw new SkeinError('invalid_argument', `${workflow.key} ${reason}`, { argument: 'for' })
  }
  if (task.every !== undefined) {
    throw new SkeinError('invalid_argument', `${step.key} is a schedule and cannot be a workflow step`, {
      argument: 'every',
    })
  }
  const isExclusive = task.ask === undefined && readTask(workflow)?.settings.exclusive === true
  const [stepId, workflowId] = [idOfTask(step.key), idOfTask(workflow.key)]
  rejectPlantedStep(step, task, workflowId)
  const isNew = addTask(step, isExclusive ? { ...task, exclusive: true } : task, true)
  const { steps } = readTask(workflow) as Task
  const added = readTask(step) as Task
  rejectOutdatedResult(step, added)
  if (!steps.includes(stepId)) workflow.set({ steps: { [stepId]: steps.length + 1 } })
  const isKnown = added.for.includes(workflowId)
  // Both lists are written together, so the step was requested by an earlier workflow with this id, which was deleted.
  const isInherited = isKnown && !steps.includes(stepId)
  if (!isNew && (isInherited || added.for.length === 0)) addRequest(step, added)
  if (isKnown || added.for.length < maxWorkflowsPerStep) addRequest(step, added, workflowId)
  releaseWishes(step, added)
  return isNew
}

/**
 * Throws if another caller has added the step beforehand in a form that would mislead the workflow: a question in other
 * words, or one of its timers, which could be due at once. A workflow that repeats its own request may reword it.
 */
function rejectPlantedStep(step: TaskEntry, { ask }: NewTask, workflowId: string): void {
  const existing = readTask(step)
  if (existing === undefined || existing.for.includes(workflowId)) return
  const isTimer = taskName(step.key) === timerTaskName
  if (!isTimer && (ask === undefined || ask.question === existing.settings.ask?.question)) return
  const message = `${step.key} was added by another caller${isTimer ? '' : ', with a different question'}: use another key`
  throw new SkeinError('idempotency_conflict', message, { key: step.key })
}

/** Records that the caller relies on the task. It writes only once for each stamp, so a replay writes nothing. */
export function addRequest(entry: TaskEntry, { reversals }: Task, caller: string = directCaller): void {
  const workflow = caller === directCaller ? undefined : readTask(entry.other(keyOfTask(caller)))
  entry.set({ for: { [caller]: { [`${reversals}-${workflow?.reversals ?? 0}`]: { requested: true } } } })
}

/**
 * Records that an operator wants the step, even if its workflows no longer do. That is often the first half of retrying
 * a workflow, so the wish lasts only until a workflow requests the step, or one of its workflows is taken back.
 */
export function addWish(entry: TaskEntry, { reversals, requests }: Task): void {
  const stamp = `${reversals}-wish-${requests.filter(isWish).length}`
  entry.set({ for: { [directCaller]: { [stamp]: { requested: true } } } })
}

export function releaseWishes(step: TaskEntry, task: Task | undefined = readTask(step)): void {
  releaseRequests(step, task?.requests.filter((request) => isWish(request) && !request.isReleased) ?? [])
}

/** An ordinary task does not record the request that added it, which shows once a workflow turns out to have added it too. */
export function releaseAllRequests(entry: TaskEntry, { requests }: Task): void {
  releaseRequests(entry, requests.length > 0 ? requests : [{ caller: directCaller, stamp: '0-0' }])
}

/** A release also covers the same request on the other side of a partition, which has the same stamp. */
export function releaseRequests(entry: TaskEntry, requests: readonly Pick<TaskRequest, 'caller' | 'stamp'>[]): void {
  for (const { caller, stamp } of requests) entry.set({ for: { [caller]: { [stamp]: { released: true } } } })
}

/** Returns the workflows that have requested the step, by id. One that was deleted is undefined. */
export function workflowsOf(step: TaskEntry, task: Task): readonly (readonly [string, Task | undefined])[] {
  return task.for.map((id) => [id, readTask(step.other(keyOfTask(id)))])
}

/** Throws if the next replay of a workflow would run the step again, or a nested workflow would pass its result on. */
export function rejectUndoOfReplayedStep(entry: TaskEntry, task: Task): void {
  const step = idOfTask(entry.key)
  for (const [id, workflow] of workflowsOf(entry, task)) {
    if (!isLive(workflow)) continue
    const outer = workflowsOf(entry, workflow).find(([, each]) => isLive(each))?.[0]
    if (hasFinished(workflow) && outer === undefined) continue
    const message = hasFinished(workflow)
      ? `${id} has passed the result of ${step} on to ${outer}: undo ${id} instead`
      : `${id} has not finished, and would run ${step} again: cancel that workflow, or wait for it`
    throw new SkeinError('invalid_operation', message, { key: entry.key })
  }
}

function isLive(workflow: Task | undefined): workflow is Task {
  return workflow !== undefined && !workflow.isPurged && phaseOf(workflow).kind !== 'cancelled'
}

/** Throws if the task is a workflow that is done, and its result may name a resource that has been undone since. */
function rejectOutdatedResult(entry: TaskEntry, task: Task): void {
  if (task.steps.length === 0 || phaseOf(task).kind !== 'done') return
  const id = idOfTask(entry.key)
  for (const step of task.steps) {
    const { requests = [], attempts = [] } = readTask(entry.other(keyOfTask(step))) ?? {}
    const ofLastRun = requests.filter(({ caller, stamp }) => caller === id && stamp.endsWith(`-${task.reversals}`))
    const isReleased = ofLastRun.length > 0 && ofLastRun.every((request) => request.isReleased)
    if (!isReleased || !attempts.some(({ isUndone }) => isUndone)) continue
    const message = `${id} is done, but its step ${step} has been undone since: undo ${id} too, so that it runs again`
    throw new SkeinError('invalid_operation', message, { key: entry.key })
  }
}

/**
 * Reports whether a caller still needs the task: a direct one, or a workflow that is not cancelled. A workflow that was
 * deleted needs it unless it has released it, because its resources may still be in use. One that does not list the
 * step has only reused the id of a deleted one.
 */
export function isNeeded(step: TaskEntry, task: Task): boolean {
  const isHeldBy = (id: string): boolean => task.requests.some(({ caller, isReleased }) => caller === id && !isReleased)
  if (isHeldBy(directCaller) || task.for.length >= maxWorkflowsPerStep) return true
  return workflowsOf(step, task).some(([id, workflow]) =>
    workflow?.steps.includes(idOfTask(step.key)) === true ? phaseOf(workflow).kind !== 'cancelled' : isHeldBy(id),
  )
}
