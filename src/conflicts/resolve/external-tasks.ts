/**
 * The tasks that call external endpoints for a conflict: a compensating action, a resolver or a detector. Because these
 * calls are system tasks, they survive the loss of a node and are retried under the same key. A failed action is
 * escalated to an operator. Nodes that have the endpoint run these tasks; see
 * `src/conflicts/driver/conflict-task-worker.ts`.
 */
import type { Value } from '../../base/encoding/value.ts'
import { record } from '../../crdt/types/record.ts'
import type { Space } from '../../replica/space.ts'
import { addTask, type TaskEntry } from '../../tasks/task-transitions.ts'
import { phaseOf } from '../../tasks/task-state.ts'
import { parseTask, type Task } from '../../tasks/task-record.ts'
import type { Compensation } from '../record/triage.ts'
import type { ConflictRecord } from '../record/conflict-record.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { keyOfTask, systemTaskPrefix } from '../../base/reserved-keys.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'

export interface ExternalTask {
  readonly kind: 'action' | 'resolver' | 'detector'
  /** The name of the action, resolver or detector. */
  readonly name: string
  readonly conflict: string
  /** The idempotency key of an action, or the key of a `ResolverCall`. Empty for a detector. */
  readonly key: string
}

export function externalTaskName(kind: ExternalTask['kind'], name: string): string {
  return `${systemTaskPrefix}${kind}:${name.replaceAll('/', '|')}`
}

export function externalTaskKey({ kind, name, conflict, key }: ExternalTask): string {
  const id = { action: key, resolver: `${conflict}/${key}`, detector: conflict }[kind]
  return keyOfTask(`${externalTaskName(kind, name)}/${id}`)
}

/**
 * Adds the task. An action is declared as an effect with an unlimited idempotency window, so it is always safe to
 * retry.
 */
export function addExternalTask(entry: TaskEntry, { kind, conflict, key }: ExternalTask): void {
  const effect = kind === 'action' ? { effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } } : {}
  addTask(entry, { input: { conflict, key } satisfies Value, ...effect })
}

export function readExternalTask(space: Space, task: ExternalTask): Task | undefined {
  return parseTask(record.read(space.entry(externalTaskKey(task)).cells(record.id)))
}

/**
 * Returns the tasks for the actions that decisions have named. The idempotency key derives from what was in dispute, so
 * two nodes that decide the same incident alike run the action once.
 */
export function actionTasks({ id, decisions }: ConflictRecord): readonly ExternalTask[] {
  const tasks = decisions.flatMap(({ choice: { kind, action }, marks }): ExternalTask[] =>
    kind === 'compensate' && action !== undefined
      ? [{ kind: 'action', name: action, conflict: id, key: actionKey(id, action, marks) }]
      : [],
  )
  return [...new Map(tasks.map((task) => [task.key, task])).values()]
}

export function actionKey(id: string, action: string, marks: readonly Value[]): string {
  return digestOf([id, action, marks])
}

/** Derives the outcome of an action from its task. Returns undefined if the action has not started. */
export function readCompensation(space: Space, task: ExternalTask): Compensation | undefined {
  const stored = readExternalTask(space, task)
  const last = stored?.attempts.at(-1)
  if (stored === undefined || last === undefined) return undefined
  const phase = phaseOf(stored)
  const { at, by, end, nodeRun = by } = last
  const common = { key: task.key, node: nodeRun.slice(0, 16), at: end?.at ?? at }
  if (phase.kind === 'done') return { ...common, state: 'done', receipt: phase.result ?? undefined }
  const hasFailed = phase.kind === 'escalated' || phase.kind === 'cancelled'
  return { ...common, state: hasFailed ? 'failed' : 'taken', failure: end && 'error' in end ? end.error : undefined }
}

/** Returns an accessor for a task's record within a change. */
export function taskEntry(change: ChangeSet, space: Pick<Space, 'entry'>, key: string): TaskEntry {
  const entry = space.entry(key)
  const run = (operation: string, args: Readonly<Record<string, unknown>>): void => {
    change.run(entry, record, requireOperation(record, operation), args)
  }
  return {
    key,
    read: () => record.read(change.cells(entry, record)),
    set: (fields) => run('set', { fields }),
    unset: (paths) => run('unset', { paths }),
    other: (key) => taskEntry(change, space, key),
  }
}
