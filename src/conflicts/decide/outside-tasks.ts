/**
 * The work of conflicts outside: an action undoes something, or a resolver or detector is asked. Each is a task of the system. So it survives its node, is
 * repeated under one key, and an action that fails is a question to a person. Nodes that have the endpoint work on it: see
 * `src/node/conflicts/outside-work.ts`.
 */
import type { Value } from '../../base/value.ts'
import { record } from '../../crdt/types/record.ts'
import type { Space } from '../../replica/space.ts'
import { addTask, type TaskEntry } from '../../tasks/attempts.ts'
import { phaseOf } from '../../tasks/phase.ts'
import { keyOfTask, systemName, taskIn, type Task } from '../../tasks/task.ts'
import { compensationKey, type Compensation } from '../record/case-queue.ts'
import type { Case } from '../record/case.ts'

export interface OutsideTask {
  readonly what: 'action' | 'resolver' | 'detector'
  /** Of the action, resolver or detector. */
  readonly name: string
  readonly conflict: string
  /** The idempotency key of an action, or the revision that a resolver is asked about. Empty for a detector. */
  readonly key: string
}

export function outsideName(what: OutsideTask['what'], name: string): string {
  return `${systemName}${what}:${name.replaceAll('/', '|')}`
}

export function outsideKey({ what, name, conflict, key }: OutsideTask): string {
  const id = { action: key, resolver: `${conflict}/${key}`, detector: conflict }[what]
  return keyOfTask(`${outsideName(what, name)}/${id}`)
}

/** An action takes effect once for each key, however often it is called. */
export function addOutside(entry: TaskEntry, { what, conflict, key }: OutsideTask): void {
  const effect = what === 'action' ? { effect: { keyForMs: Number.MAX_SAFE_INTEGER } } : {}
  addTask(entry, { input: { conflict, key } satisfies Value, ...effect })
}

export function readOutside(space: Space, task: OutsideTask): Task | undefined {
  return taskIn(record.read(space.entry(outsideKey(task)).cells(record.id)))
}

/** The action that the decision of a settled case names. */
export function actionTask(known: Case): OutsideTask | undefined {
  const choice = known.state === 'settled' ? known.decisions.at(-1)?.choice : undefined
  if (choice?.kind !== 'compensate' || choice.action === undefined) return undefined
  return { what: 'action', name: choice.action, conflict: known.id, key: compensationKey(known, choice.action) }
}

/** The outcome of an action, from its task. Undefined if it has not begun. */
export function compensationIn(space: Space, task: OutsideTask): Compensation | undefined {
  const known = readOutside(space, task)
  const last = known?.attempts.at(-1)
  if (known === undefined || last === undefined) return undefined
  const phase = phaseOf(known)
  const { at, by, end, life = by } = last
  const about = { key: task.key, node: life.slice(0, 16), at: end?.at ?? at }
  if (phase.kind === 'done') return { ...about, state: 'done', receipt: phase.result ?? undefined }
  const hasFailed = phase.kind === 'asking' || phase.kind === 'dropped'
  return { ...about, state: hasFailed ? 'failed' : 'taken', failure: end && 'error' in end ? end.error : undefined }
}
