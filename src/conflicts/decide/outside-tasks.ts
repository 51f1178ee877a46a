/**
 * External work for conflicts: running a compensating action, or calling a resolver or detector. Each is a system task,
 * so it survives its node and is retried under one key, and a failed action is escalated to an operator. Nodes that
 * have the endpoint execute these tasks; see `src/node/conflicts/outside-work.ts`.
 */
import type { Value } from '../../base/value.ts'
import { record } from '../../crdt/types/record.ts'
import type { Space } from '../../replica/space.ts'
import { addTask, type TaskEntry } from '../../tasks/attempts.ts'
import { phaseOf } from '../../tasks/phase.ts'
import { keyOfTask, systemTaskPrefix, parseTask, type Task } from '../../tasks/task.ts'
import { compensationKey, type Compensation } from '../record/case-queue.ts'
import type { Case } from '../record/case.ts'

export interface OutsideTask {
  readonly what: 'action' | 'resolver' | 'detector'
  /** The name of the action, resolver or detector. */
  readonly name: string
  readonly conflict: string
  /** The idempotency key of an action, or the revision that a resolver is asked about. Empty for a detector. */
  readonly key: string
}

export function outsideName(kind: OutsideTask['what'], name: string): string {
  return `${systemTaskPrefix}${kind}:${name.replaceAll('/', '|')}`
}

export function outsideKey({ what, name, conflict, key }: OutsideTask): string {
  const id = { action: key, resolver: `${conflict}/${key}`, detector: conflict }[what]
  return keyOfTask(`${outsideName(what, name)}/${id}`)
}

/** Adds the task. An action takes effect once per key, however often it is called. */
export function addOutside(entry: TaskEntry, { what, conflict, key }: OutsideTask): void {
  const effect = what === 'action' ? { effect: { keyForMs: Number.MAX_SAFE_INTEGER } } : {}
  addTask(entry, { input: { conflict, key } satisfies Value, ...effect })
}

export function readOutside(space: Space, task: OutsideTask): Task | undefined {
  return parseTask(record.read(space.entry(outsideKey(task)).cells(record.id)))
}

/** Returns the task for the action named by a closed case's decision, if any. */
export function actionTask(conflict: Case): OutsideTask | undefined {
  const choice = conflict.state === 'settled' ? conflict.decisions.at(-1)?.choice : undefined
  if (choice?.kind !== 'compensate' || choice.action === undefined) return undefined
  return { what: 'action', name: choice.action, conflict: conflict.id, key: compensationKey(conflict, choice.action) }
}

/** Derives the outcome of an action from its task. Returns undefined if the action has not started. */
export function readCompensation(space: Space, task: OutsideTask): Compensation | undefined {
  const stored = readOutside(space, task)
  const last = stored?.attempts.at(-1)
  if (stored === undefined || last === undefined) return undefined
  const phase = phaseOf(stored)
  const { at, by, end, life = by } = last
  const common = { key: task.key, node: life.slice(0, 16), at: end?.at ?? at }
  if (phase.kind === 'done') return { ...common, state: 'done', receipt: phase.result ?? undefined }
  const hasFailed = phase.kind === 'asking' || phase.kind === 'dropped'
  return { ...common, state: hasFailed ? 'failed' : 'taken', failure: end && 'error' in end ? end.error : undefined }
}
