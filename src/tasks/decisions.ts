/**
 * Decisions about tasks: resolving escalations, cancelling, and compensating completed work. Each function runs within
 * one transaction.
 */
import { SkeinError } from '../base/errors.ts'
import type { Value } from '../base/value.ts'
import { addTask, heldAttempt, endUndo, withoutUndefined, readTask } from './attempts.ts'
import type { TaskEntry, RecordWriter } from './attempts.ts'
import { inDoubtAttempts, successfulAttempts, phaseOf, receiptOfEnding, resourceIdOf, type Phase } from './phase.ts'
import { idOfTask, hasUnknownOutcome, keyOfTask, undoId, type Attempt, type Task } from './task.ts'
import type { NewTask } from './new-task.ts'

/** Returns the decisions that are valid for a task in this phase. */
function optionsOf(phase: Phase, { settings, steps }: Task): readonly string[] {
  if (phase.kind === 'asking') return phase.question.options
  if (phase.kind === 'done') return settings.undo === true || steps.length > 0 ? ['undo'] : []
  if (phase.kind === 'dropped') return ['retry']
  return phase.kind === 'running' ? ['drop'] : ['retry', 'drop']
}

/**
 * Decides an escalated task, or cancels, retries or undoes one that is not escalated. Throws `conflict_settled` if
 * there is nothing to decide.
 */
export function decideTask(entry: TaskEntry, choice: string, writer: RecordWriter, reason?: string): void {
  const task = readTask(entry)
  if (task === undefined) throw new SkeinError('not_found', `there is no task ${entry.key}`, { key: entry.key })
  const phase = phaseOf(task)
  const options = optionsOf(phase, task)
  const { decision } = task
  const isDecisionCurrent = phase.kind !== 'asking' && decision?.fence === (task.attempts.at(-1)?.fence ?? 0)
  if (isDecisionCurrent && choice === [decision.answer, decision.receipt ?? []].flat().join(' ')) {
    // The same agent is retrying a call whose response it did not receive.
    if (decision.by === writer.agent) return
    throw new SkeinError('conflict_settled', `${decision.by} has decided this already: ${choice}`, { key: entry.key })
  }
  const isFreeForm = phase.kind === 'asking' && phase.question.why === 'ask'
  const [, answer = choice, receipt] = (isFreeForm ? undefined : /^(done|undo) (.+)$/s.exec(choice)) ?? []
  // Cancelling a task that awaits approval counts as a rejection.
  const isRejection = choice === 'drop' && options.includes('no')
  const isOption = options.includes(choice) || (answer === 'done' && options.includes(answer)) || isRejection
  if (!isOption && !(isFreeForm && (options.length === 0 || choice === 'drop'))) {
    if (options.length === 0)
      throw new SkeinError('conflict_settled', `${entry.key} is done already`, { key: entry.key })
    throw new SkeinError('invalid_argument', `${entry.key} takes the answers ${options.join(', ')}, not ${choice}`, {
      argument: 'answer',
      options,
    })
  }
  const successes = successfulAttempts(task)
  const { agent: by, nowMs: at } = writer
  const fence = task.attempts.at(-1)?.fence ?? 0
  if (answer === 'keep') {
    const accepted = [...successes, ...task.attempts.filter(hasUnknownOutcome)]
    return entry.set({ attempts: Object.fromEntries(accepted.map(({ id }) => [id, { kept: true }])) })
  }
  if (phase.kind === 'asking' && phase.question.why === 'input' && answer !== 'drop') {
    entry.set({ input: [task.inputs[Number(answer) - 1] as Value] })
    // An approval may refer to the other input, and one may be granted concurrently on another node.
    if (task.settings.approve === true || decision?.isAgreed === true) {
      entry.set({
        decision: [withoutUndefined({ answer: 'retry', fence, settles: decision?.settles, by, at, reason })],
      })
    }
    return
  }
  if (phase.kind === 'asking' && answer === 'undo') {
    // Undo only this duplicate. The other resource stays.
    return undoResource(entry, task, receipt)
  }
  if (phase.kind === 'done' && answer === 'undo') {
    const receipts = new Set(successes.map(({ end }) => receiptOfEnding(end)))
    for (const resourceReceipt of receipts.size === 0 ? [phase.receipt] : receipts)
      undoResource(entry, task, resourceReceipt)
  }
  if (['drop', 'no'].includes(answer) && task.steps.length > 0) undoSteps(entry, task)
  const settled = attemptsResolvedBy(answer, task, phase)
  const settles = settled.length === 0 ? undefined : settled
  // A cancelled task that is retried needs a new approval.
  const isAgreed = ['retry', 'repeat'].includes(answer) && decision?.isAgreed === true ? true : undefined
  entry.set({ decision: [withoutUndefined({ answer, isAgreed, receipt, fence, settles, by, at, reason })] })
  if (['done', 'drop'].includes(answer)) endUndo(entry, answer === 'done')
}

/** Returns the ids of the in-doubt attempts at an effect that this decision resolves. */
function attemptsResolvedBy(answer: string, task: Task, phase: Phase): readonly string[] {
  const { attempts, decision, settings } = task
  if (settings.effect === undefined) return []
  const alreadyResolved = decision?.settles ?? []
  // These decisions do not state what happened, and neither did a cancellation that precedes a `retry`.
  if (['retry', 'yes', 'no'].includes(answer)) return phase.kind === 'dropped' ? [] : alreadyResolved
  // Attempts that a later attempt has resolved are excluded: it may have found the resource of an attempt that this
  // node has not received yet.
  // Undoing one attempt's resource says nothing about another attempt that is still running.
  const running = answer === 'undo' ? [] : attempts.filter(({ end, isLost }) => end === undefined && !isLost)
  const open = [...running, ...inDoubtAttempts(task)]
  const resolved = new Set([...alreadyResolved, ...open.map(({ id }) => id)])
  // An attempt whose own outcome is unknown resolved nothing, so the decision also covers the in-doubt attempts that it
  // knew of.
  for (const attempt of attempts.toReversed())
    if (resolved.has(attempt.id)) for (const id of attempt.doubts) resolved.add(id)
  return [...resolved]
}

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

/**
 * Enqueues the compensation of a resource that the task created. Attempts with the same receipt created the same
 * resource.
 */
function undoResource(
  entry: TaskEntry,
  { inputs, settings, steps, attempts: all }: Task,
  receipt: string | undefined,
): void {
  const successes = all.filter(({ end, isUndone }) => end?.kind === 'done' && !isUndone && end.receipt === receipt)
  const last = successes.at(-1)
  // An operator may have declared the task done. The last attempt with an unknown outcome then counts as the creator.
  const creators =
    last === undefined ? all.filter((attempt) => hasUnknownOutcome(attempt) && !attempt.isUndone).slice(-1) : successes
  const mark = { undone: true, undo: last?.id ?? '0' }
  if (creators.length > 0) entry.set({ attempts: Object.fromEntries(creators.map(({ id }) => [id, mark])) })
  const end = last?.end
  const [input = null] = inputs
  const { effect, exclusive, leaseMs, attempts } = settings
  const undo: Undo = {
    of: idOfTask(entry.key),
    isDone: true,
    input,
    result: end?.kind === 'done' ? end.result : null,
    ...(receipt !== undefined && { receipt }),
    steps: steps.toReversed(),
  }
  addTask(entry.other(keyOfTask(undoId(idOfTask(entry.key), last?.id))), {
    ...withoutUndefined({ exclusive, leaseMs, attempts }),
    input: undo as unknown as Value,
    ...(effect !== undefined && { effect: withoutUndefined({ keyForMs: effect.keyForMs }) }),
  })
}

/** Enqueues the compensation of a cancelled workflow's steps, in reverse order. */
function undoSteps(entry: TaskEntry, { attempts, steps, settings: { exclusive } }: Task): void {
  const of = idOfTask(entry.key)
  const undo: Undo = { of, isDone: false, input: null, result: null, steps: steps.toReversed() }
  const id = undoId(of, attempts.at(-1)?.id)
  addTask(entry.other(keyOfTask(id)), { input: undo as unknown as Value, ...withoutUndefined({ exclusive }) })
}

/** Maximum number of workflows recorded per step. A step that reaches this limit is never compensated. */
const maxWorkflowsPerStep = 100
/**
 * Listed among a step's workflows if the task existed before any of them requested it. Such a step is always needed.
 */
const directCaller = '*'

/**
 * Records that an attempt at a workflow requires another task as a step. Adds that task if it does not exist, and
 * returns whether it was added.
 */
export function addStep(workflow: TaskEntry, attempt: string, step: TaskEntry, task: NewTask): boolean {
  heldAttempt(workflow, attempt)
  if (readTask(workflow)?.settings.effect !== undefined) {
    const why = 'is an effect, and would act again after it has waited for a step. Make it a step of a workflow'
    throw new SkeinError('invalid_argument', `${workflow.key} ${why}`, { argument: 'for' })
  }
  if (task.every !== undefined) {
    throw new SkeinError('invalid_argument', `${step.key} is a schedule, and no step of a workflow`, {
      argument: 'every',
    })
  }
  const isExclusive = task.ask === undefined && readTask(workflow)?.settings.exclusive === true
  const isNew = addTask(step, isExclusive ? { ...task, exclusive: true } : task)
  const [stepId, workflowId] = [idOfTask(step.key), idOfTask(workflow.key)]
  const steps = readTask(workflow)?.steps ?? []
  const workflows = readTask(step)?.for ?? []
  if (!steps.includes(stepId)) workflow.set({ steps: { [stepId]: steps.length + 1 } })
  const isOwn = isNew || workflows.length > 0
  if (!workflows.includes(workflowId) && workflows.length < maxWorkflowsPerStep) {
    step.set({ for: { [workflowId]: true, ...(!isOwn && { [directCaller]: true }) } })
  }
  return isNew
}

/**
 * Compensates a step of a cancelled workflow, unless another workflow needs it. A task that the workflow did not
 * request is left unchanged. Returns the id of the task to wait for: the step itself while its outcome is undetermined,
 * otherwise its compensation task.
 */
export function compensateStep(step: TaskEntry, workflowId: string, writer: RecordWriter): string | undefined {
  const task = readTask(step)
  if (task === undefined || !task.for.includes(workflowId) || task.for.length >= maxWorkflowsPerStep) return undefined
  if (isNeeded(step, task, workflowId)) return undefined
  const phase = phaseOf(task)
  const id = idOfTask(step.key)
  const isOpen = phase.kind === 'running' || (phase.kind === 'open' && phase.doubts.length > 0)
  if (isOpen || (phase.kind === 'asking' && ['unknown', 'twice'].includes(phase.question.why))) return id
  const undo = (): string => {
    const undone = readTask(step)?.attempts.findLast(({ isUndone }) => isUndone)
    return undoId(id, undone?.undo ?? undone?.id)
  }
  if (phase.kind === 'dropped') return phase.decision.answer === 'undo' ? undo() : undefined
  const answer = phase.kind === 'done' ? 'undo' : 'drop'
  if (phase.kind === 'done' && !optionsOf(phase, task).includes(answer)) return undefined
  decideTask(step, answer, writer, `${workflowId} was dropped`)
  return answer === 'undo' ? undo() : undefined
}

/**
 * Reports whether any caller still needs the step. A cancelled workflow may have been retried, and another workflow's
 * resources may be in use long after its record was deleted.
 */
function isNeeded(step: TaskEntry, task: Task, workflowId?: string): boolean {
  return task.for.some((id) => {
    if (id === directCaller) return true
    const workflow = readTask(step.other(keyOfTask(id)))
    return workflow === undefined ? id !== workflowId : phaseOf(workflow).kind !== 'dropped'
  })
}

/**
 * Reports whether a cancelled workflow's compensation has yet to reach the step, or was itself cancelled by an
 * operator.
 */
function isUndoPending(step: TaskEntry, task: Task): boolean {
  return task.for.some((id) => {
    const attempts = readTask(step.other(keyOfTask(id)))?.attempts ?? []
    const undos = [undefined, ...attempts].map((attempt) => readTask(step.other(keyOfTask(undoId(id, attempt?.id)))))
    return undos.some((undo) => undo !== undefined && phaseOf(undo).kind !== 'done')
  })
}

/**
 * Compensates a resource that was created on one side of a partition after the other side had undone the task or
 * cancelled its workflow. If another workflow needs the resource and it may no longer exist, escalates the task
 * instead. Returns whether anything was written.
 */
export function compensateLate(entry: TaskEntry, { agent: by, nowMs: at }: RecordWriter): boolean {
  const task = readTask(entry)
  const phase = task && phaseOf(task)
  if (task === undefined || phase?.kind !== 'done' || !optionsOf(phase, task).includes('undo')) return false
  const { attempts, decision, settings } = task
  const isCompensated = decision?.answer === 'undo'
  const isOrphan = task.for.length > 0 && !isNeeded(entry, task)
  // A `retry` or `done` decision means that an operator wants the resource although its workflow was cancelled.
  const isLate = isOrphan && !['retry', 'done'].includes(decision?.answer ?? '') && !isUndoPending(entry, task)
  const isEscalated = task.for.some((id) => {
    const workflow = readTask(entry.other(keyOfTask(id)))
    return workflow !== undefined && phaseOf(workflow).kind === 'asking'
  })
  if (isEscalated || (!isCompensated && !isLate)) return false
  const twinOf = (attempt: Attempt): Attempt | undefined =>
    attempts.find(
      (other) =>
        other.isUndone && other.round === attempt.round && resourceIdOf(task, other) === resourceIdOf(task, attempt),
    )
  const twins = successfulAttempts(task).filter((attempt) => twinOf(attempt) !== undefined)
  if (isCompensated && task.for.length > 0 && !isOrphan) {
    const end = [{ kind: 'unclear', at, error: 'it was made, and taken back on the other side of a cut network' }]
    if (twins.length > 0) entry.set({ attempts: Object.fromEntries(twins.map(({ id }) => [id, { end, asks: true }])) })
    return twins.length > 0
  }
  // An undone resource cannot reappear under an id that the provider chose. It can under a name that the application
  // chose.
  const isNamed = settings.effect === undefined || settings.effect.keyForMs === Number.MAX_SAFE_INTEGER
  for (const attempt of isNamed ? [] : twins) {
    const twin = twinOf(attempt) as Attempt
    const mark = { undone: true, undo: twin.undo ?? twin.id, ...(twin.isRemoved && { removed: true }) }
    entry.set({ attempts: { [attempt.id]: mark } })
  }
  const updated = readTask(entry) ?? task
  for (const receipt of new Set(successfulAttempts(updated).map(({ end }) => receiptOfEnding(end))))
    undoResource(entry, updated, receipt)
  const reason = 'it had been taken back on the other side of a cut network'
  const fence = attempts.at(-1)?.fence
  entry.set({ decision: [withoutUndefined({ answer: 'undo', fence, settles: decision?.settles, by, at, reason })] })
  return true
}
