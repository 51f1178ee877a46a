/**
 * Plans the undo of one task. The undo itself only withdraws the agent's own requests, which calls no provider. Whatever
 * else it takes to stop or repair a task is left to a person, with the command for it.
 *
 * | The task | Undo | Listed as | Command |
 * | --- | --- | --- | --- |
 * | the agent's own, which awaits an attempt, an approval or an answer | cancelled | | |
 * | … whose effect may have happened, and that is or becomes escalated for that | as above, or stays | `task_in_doubt` | `show` |
 * | … that another worker runs, or that has steps | stays | `task_active` | `cancel` |
 * | … that is done | stays | | |
 * | another's, which the agent finished or answered | stays | `task_finished` | `decide … reopen`, or `show` for an effect with an `undo` |
 * | … which it cancelled | stays | `task_decided` | `retry` |
 * | … which it approved or retried | stays | `task_decided` | `cancel`, or `undo` once it is done |
 * | … which it postponed, or failed until no attempt was left | stays | `task_delayed` | `retry` |
 * | … which it changed in another way, such as its settings | stays | `unsupported` | `show` |
 *
 * A workflow adds its steps under the name of its worker, but their outcomes belong to whoever added the workflow. A replay
 * could repeat writes, or meet effects that were sent with other inputs, so these are only shown, as `task_no_replay`:
 *
 * - a step of another's workflow that the agent finished or rejected, or that has begun with the agent's input;
 * - the workflows above such a step, and a workflow of another that the agent finished;
 * - a purged or deleted task that the agent wrote, and its workflow.
 */
import { canBeUndone } from '../tasks/compensation.ts'
import { canBeReopened } from '../tasks/decisions.ts'
import type { Attempt, Task } from '../tasks/task-record.ts'
import { phaseOf, successfulAttempts } from '../tasks/task-state.ts'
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
const noReplay = list('task_no_replay', 'show')

export function planOwnTask(task: Task, { attempts }: TaskDamage): TaskPlan {
  if (!canStillAct(task)) return leave
  const phase = phaseOf(task)
  const isRunByOther = phase.kind === 'running' && !attempts.includes(phase.attempt)
  if (phase.kind === 'escalated' && phase.escalation.reason === 'unknown') return list('task_in_doubt', 'show')
  // Cancelling a workflow compensates its steps.
  return isRunByOther || task.steps.length > 0 ? list('task_active', 'cancel') : { kind: 'cancel' }
}

/** Plans a step of another's workflow. If the agent has added it, it has chosen the input, so it need not have run it. */
export function planStep(task: Task, damage: TaskDamage, isOwn: boolean): TaskPlan {
  const phase = phaseOf(task)
  // A step that was compensated runs again by itself.
  if (phase.kind === 'cancelled')
    return damage.hasDecided && phase.decision.choice !== 'undo' && !phase.decision.isAutomatic ? noReplay : leave
  if (phase.kind === 'done' && task.settings.ask !== undefined) return damage.hasDecided ? noReplay : leave
  const plan = isOwn ? planOwnTask(task, damage) : planTaskOfOthers(task, damage)
  if (isOwn) return plan.kind === 'cancel' ? plan : noReplay
  return plan.kind === 'list' && plan.cause === 'task_finished' ? noReplay : plan
}

export function planTaskOfOthers(task: Task, { hasDecided, hasChanged, attempts }: TaskDamage): TaskPlan {
  const phase = phaseOf(task)
  if (phase.kind === 'done') {
    const successes = successfulAttempts(task)
    const isFinished = successes.length === 0 ? hasDecided : successes.every((each) => attempts.includes(each))
    if (isFinished && (task.steps.length > 0 || task.isPurged)) return noReplay
    if (isFinished) return list('task_finished', canBeReopened(task) ? 'reopen' : 'show')
    if (hasDecided) return list('task_decided', canBeUndone(task) ? 'undo' : 'show')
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
