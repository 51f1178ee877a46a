/**
 * Plans the undo of one task. The undo itself only withdraws the agent's own requests, which calls no provider. Whatever
 * else it takes to stop or repair a task is left to a person, with the command for it.
 *
 * | The task | Undo | Listed as | Command |
 * | --- | --- | --- | --- |
 * | the agent's own, which awaits an attempt, an approval or an answer | cancelled | | |
 * | … that another worker runs, that has steps, or whose effect only a person can verify | stays | `task_active` | `cancel` |
 * | … that is done | stays | | |
 * | another's, which the agent finished or answered | stays | `task_finished` | `decide … reopen` |
 * | … which it cancelled | stays | `task_decided` | `retry` |
 * | … which it approved or retried | stays | `task_decided` | `cancel`, or `undo` once it is done |
 * | … which it postponed, or failed until no attempt was left | stays | `task_delayed` | `retry` |
 * | … which it changed in another way, such as its settings | stays | `unsupported` | `show` |
 *
 * A workflow adds its steps under the name of its worker, but their outcomes belong to whoever added the workflow. So these
 * rows come first:
 *
 * | The task | Undo | Listed as | Command |
 * | --- | --- | --- | --- |
 * | a step that the agent added to another's workflow, and that is done, has steps, or was rejected by it | stays | `task_step` | `decide … reopen` |
 * | … that another worker runs | stays | `task_step` | `show` |
 * | a step that follows a listed or reopened one, whose result may be in its input | stays | `task_step` | `decide … reopen` |
 * | a workflow that has ended with a listed or reopened step, or waits for one | stays | `task_replay` | `decide … reopen`, or `retry` if it was rejected |
 * | an effect that was sent with an input that the agent chose, or that follows a listed step | stays | `task_no_replay` | `show` |
 * | a task that would be reopened, and whose attempt by another worker has written entries | stays | `task_no_replay` | `show` |
 * | a task that would be reopened, and that was purged, or has a step that was | stays | `task_no_replay` | `show` |
 * | a task that would be reopened in the same workflow as one of these three | stays | `task_no_replay` | `show` |
 * | another's workflow with a step that the agent wrote, and that was purged or deleted | stays | `task_no_replay` | `show` |
 * | a task that the agent wrote, and of which a purge has left only the state | stays | `task_no_replay` | `show` |
 */
import { canAwaitRequest } from '../tasks/decisions.ts'
import type { Attempt, Task } from '../tasks/task-record.ts'
import { awaitsRequest, phaseOf, successfulAttempts } from '../tasks/task-state.ts'
import type { UndoCause } from './report.ts'

export type TaskCommand = 'cancel' | 'retry' | 'reopen' | 'undo' | 'show'

export type TaskPlan =
  | { readonly kind: 'cancel' | 'leave' }
  | { readonly kind: 'list'; readonly cause: UndoCause; readonly command: TaskCommand }

/** What the agent has written of the task's present record, since the start of the incident. */
export interface TaskDamage {
  readonly hasDecided: boolean
  /** It has chosen the input, changed the settings, or accepted a duplicate effect. */
  readonly hasChanged: boolean
  readonly attempts: readonly Attempt[]
}

const leave: TaskPlan = { kind: 'leave' }
const list = (cause: UndoCause, command: TaskCommand): TaskPlan => ({ kind: 'list', cause, command })

export function planOwnTask(task: Task, { attempts }: TaskDamage): TaskPlan {
  if (!canStillAct(task)) return leave
  const phase = phaseOf(task)
  const isRunByOther = phase.kind === 'running' && !attempts.includes(phase.attempt)
  const isInDoubt = phase.kind === 'escalated' && phase.escalation.reason === 'unknown'
  // Cancelling a workflow compensates its steps.
  return isRunByOther || isInDoubt || task.steps.length > 0 ? list('task_active', 'cancel') : { kind: 'cancel' }
}

/** Plans a step that the agent has added to the workflow of another. It has chosen the input, so it need not have run it. */
export function planStep(task: Task, damage: TaskDamage): TaskPlan {
  const phase = phaseOf(task)
  if (task.settings.ask !== undefined && phase.kind === 'done')
    return damage.hasDecided ? list('task_step', 'reopen') : leave
  if (!canAwaitRequest(task)) {
    // Reopened, an effect would be sent to the provider with the agent's input.
    const successes = successfulAttempts(task)
    if (isSentEffect(task) && successes.length > 0) return list('task_no_replay', 'show')
    return successes.some((each) => damage.attempts.includes(each))
      ? list('task_step', 'show')
      : planOwnTask(task, damage)
  }
  // A step that was compensated runs again by itself.
  if (phase.kind === 'cancelled')
    return damage.hasDecided && phase.decision.choice !== 'undo' ? list('task_step', 'reopen') : leave
  if (phase.kind === 'running' && planOwnTask(task, damage).kind === 'list') return list('task_step', 'show')
  return phase.kind === 'done' || task.steps.length > 0 ? list('task_step', 'reopen') : planOwnTask(task, damage)
}

/** Reports whether a step is an effect that may have happened, and so stays bound to its input. */
export function isSentEffect(step: Task): boolean {
  return step.settings.effect !== undefined && step.attempts.length > 0 && phaseOf(step).kind !== 'cancelled'
}

/** Reports whether a workflow has begun an attempt since this step was reopened, and has not asked for it again. */
export function hasDroppedStep({ attempts }: Task, step: Task): boolean {
  return awaitsRequest(step) && (attempts.at(-1)?.at ?? 0) > (step.decision?.at ?? Infinity)
}

/** Returns the command for a step whose input may have been computed from a rejected outcome. */
export function derivedStepCommand(step: Task): TaskCommand | undefined {
  const { kind } = phaseOf(step)
  // A step that several workflows share has an input on which they agree.
  if (kind === 'cancelled' || step.for.length > 1 || !canAwaitRequest(step) || awaitsRequest(step)) return undefined
  return kind === 'running' ? 'show' : 'reopen'
}

/** Returns the command that replays a workflow, unless it will be replayed anyway once the outcome of this step is rejected. */
export function replayCommand(workflow: Task, stepId: string): TaskCommand | undefined {
  const phase = phaseOf(workflow)
  const last = workflow.attempts.at(-1)
  if (phase.kind === 'done' || (phase.kind === 'open' && phase.blockedBy === stepId)) return 'reopen'
  const isRejected = phase.kind === 'cancelled' && last?.end?.kind === 'failed' && phase.decision.by === last.by
  if (!isRejected) return undefined
  return canAwaitRequest(workflow) ? 'reopen' : 'retry'
}

export function planTaskOfOthers(task: Task, { hasDecided, hasChanged, attempts }: TaskDamage): TaskPlan {
  const phase = phaseOf(task)
  if (phase.kind === 'done') {
    const successes = successfulAttempts(task)
    const isFinished = successes.length === 0 ? hasDecided : successes.every((each) => attempts.includes(each))
    if (isFinished) return list('task_finished', 'reopen')
    if (hasDecided) return list('task_decided', task.settings.undo === true || task.steps.length > 0 ? 'undo' : 'show')
  }
  if (hasDecided && phase.kind === 'cancelled') return list('task_decided', 'retry')
  if (hasDecided) return list('task_decided', canStillAct(task) ? 'cancel' : 'show')
  const last = task.attempts.at(-1)
  if (last !== undefined && attempts.includes(last) && last.fence > (task.decision?.fence ?? 0)) {
    const isExhausted = phase.kind === 'escalated' && phase.escalation.reason === 'attempts_exhausted'
    if (isExhausted || (phase.kind === 'open' && last.end?.kind === 'later')) return list('task_delayed', 'retry')
  }
  return hasChanged && (attempts.length === 0 || canStillAct(task)) ? list('unsupported', 'show') : leave
}

/** Reports whether a task may yet be run or answered. Such a task can be cancelled. */
export function canStillAct(task: Task): boolean {
  const phase = phaseOf(task)
  if (phase.kind === 'escalated') return !phase.escalation.options.includes('keep') || phase.escalation.reason === 'ask'
  return phase.kind === 'open' || phase.kind === 'running'
}
