/**
 * Fetches the provider's current state for an operator who must decide an escalated task. A worker with access to the
 * provider performs the query.
 */
import { SkeinError } from '../../src/base/errors.ts'
import type { Value } from '../../src/base/value.ts'
import { fieldsIn, seenPrefix } from '../../src/tasks/drift/known.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { adviceOf, optionsAfterObservation, type CurrentObservation } from '../../src/tasks/answers.ts'
import { keyOfTask, stripSystemPrefix } from '../../src/tasks/task.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import { hasPermission, requirePermission, type Caller } from '../../src/service/access-rights.ts'
import { DriftReport } from './report.ts'
import type { Service } from '../../src/service/service.ts'
import { maxAttempts } from '../../src/tasks/new-task.ts'

/** An operator is waiting interactively. Untuned. */
const waitMs = 5_000
/** Requests about the same escalation within this time share one query. */
const sharingWindowMs = 10_000

export async function lookAtTask(
  service: Service,
  caller: Caller,
  { space: name, task: id }: { readonly space: string; readonly task: string },
): Promise<TaskView> {
  requirePermission(caller, 'resolve', name, keyOfTask(id))
  requirePermission(caller, 'read', name, keyOfTask(id))
  const space = service.known(name)
  const task = await space.tasks.get(id)
  if (task === undefined) throw new SkeinError('not_found', `there is no task ${id} in space ${name}`, { task: id })
  const { question } = task
  if (question === undefined) return task
  const nowMs = service.node.now()
  const observation =
    question.canLook === true
      ? await queryProvider(space, task, nowMs)
      : await observeResource(service, caller, space, task)
  if (observation === undefined) return task
  const answers = optionsAfterObservation(question.answers, observation)
  return { ...task, question: { ...question, look: observation, answers, advice: adviceOf(question.why, answers) } }
}

/** Adds a task and returns its result, if it completes within `waitMs`. */
async function runTask(space: SpaceHandle, id: string, input: Value): Promise<unknown> {
  await space.tasks.add(id, { input, attempts: maxAttempts })
  return (await space.tasks.get(id, { waitMs }))?.result
}

async function queryProvider(space: SpaceHandle, task: TaskView, nowMs: number): Promise<CurrentObservation> {
  const end = task.id.indexOf('/')
  const id = `${task.id.slice(0, end)}:find${task.id.slice(end)}/${Math.floor(nowMs / sharingWindowMs)}`
  const { input, idempotencyKey = '', attempts } = task
  const lookup = fieldsIn(await runTask(space, id, { input, idempotencyKey }))
  const { at, error, result, receipt, findAfterMs } = lookup
  if (typeof at !== 'number') {
    return { at: nowMs, says: 'No program that can ask the provider is at work. Look there yourself.' }
  }
  if (typeof error === 'string') return { at, says: `The provider could not be asked: ${error}` }
  if (typeof receipt === 'string')
    return { at, says: `The provider has it: ${receipt}.`, receipt, shows: result ?? null }
  if (result !== undefined) return { at, says: 'The provider has it, without a receipt.', shows: result }
  const isMissing = at - (attempts.at(-1)?.at ?? 0) > Number(findAfterMs)
  return isMissing
    ? { at, says: 'The provider does not have it.', isMissing }
    : { at, says: 'The provider does not have it yet. It may still show.' }
}

/** Observes the resource that a reconciler's escalation is about, falling back to its last recorded state. */
async function observeResource(
  service: Service,
  caller: Caller,
  space: SpaceHandle,
  task: TaskView,
): Promise<CurrentObservation | undefined> {
  const name = task.id.slice(0, task.id.indexOf('/')).replace(/:[^:]*$/, '')
  const kind = stripSystemPrefix(name)
  const { id: singleId, ids } = fieldsIn(task.input)
  // An escalation about many similar resources is shown with the first of them.
  const id = singleId ?? (Array.isArray(ids) ? (ids as readonly Value[])[0] : undefined)
  if (typeof id !== 'string' || !hasPermission(caller, 'read', space.name, `${seenPrefix}${kind}/${id}`))
    return undefined
  const report = new DriftReport(space, caller, () => [])
  if (report.known(kind, id) === undefined) return undefined
  const request = `${id}/${Math.floor(service.node.now() / sharingWindowMs)}`
  const isFresh = (await runTask(space, `${name}:look/${request}`, { id, request, isLookOnly: true })) !== undefined
  const recorded = report.known(kind, id)
  const { at = 0 } = isFresh ? { at: service.node.now() } : await report.kind(kind)
  const desired = report.want(kind, id)
  const sides = Object.entries(recorded?.looks ?? {}).map(([system, resources]) => [
    system,
    resources.map(({ id: name, fields, link }) => ({ id: name, ...fields, ...(link !== undefined && { link }) })),
  ])
  const differences = recorded?.drift.map(({ why }) => why) ?? []
  return {
    at,
    says: differences.length === 0 ? 'Nothing differs any more.' : `${differences.join('. ')}.`,
    shows: { ...Object.fromEntries(sides), wanted: desired ?? null } as Value,
  }
}
