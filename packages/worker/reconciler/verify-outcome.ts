/**
 * Fetches the provider's current state for an operator who must decide an escalated task. A worker with access to the
 * provider performs the query.
 */
import { asFields, SkeinError, type Value } from '@skein/core/base'
import { keyOfTask } from '@skein/core/primitives'
import {
  adviceOf,
  maxAttempts,
  optionsAfterObservation,
  recordedStatePrefix,
  stripSystemPrefix,
  type CurrentObservation,
} from '@skein/core/tasks'
import type { SpaceHandle, TaskView } from '@skein/core'
import { hasPermission, requirePermission, type Caller, type Service } from '@skein/core/plugin'
import { DriftReport } from './drift-report.ts'

/** Maximum time to wait for a worker's answer. It is short because an operator is waiting interactively. */
const waitMs = 5_000
/** Requests about the same escalation within this time share one query. */
const sharingWindowMs = 10_000

export async function verifyTask(
  service: Service,
  caller: Caller,
  { space: name, task: id }: { readonly space: string; readonly task: string },
  signal: AbortSignal | undefined,
): Promise<TaskView> {
  requirePermission(caller, 'approve', name, keyOfTask(id))
  requirePermission(caller, 'read', name, keyOfTask(id))
  const space = service.requireSpace(name)
  const task = await space.tasks.get(id)
  if (task === undefined) throw new SkeinError('not_found', `task ${id} not found in space ${name}`, { task: id })
  const { escalation } = task
  if (escalation === undefined) return task
  const nowMs = service.node.now()
  const observation =
    escalation.canVerify === true
      ? await queryProvider(space, task, nowMs)
      : await observeResource(service, caller, space, task)
  // The caller may have lost its grants during the wait.
  if (signal?.aborted === true) throw new SkeinError('aborted', 'the request ended while the provider was queried')
  if (observation === undefined) return task
  const choices = optionsAfterObservation(escalation.choices, observation)
  return { ...task, escalation: { ...escalation, observation, choices, advice: adviceOf(escalation.reason, choices) } }
}

/** Adds a task and returns its result, if it completes within `waitMs`. */
async function runTask(space: SpaceHandle, id: string, input: Value, context?: Value): Promise<unknown> {
  await space.tasks.add(id, { input, ...(context !== undefined && { context }), attempts: maxAttempts })
  return (await space.tasks.get(id, { waitMs }))?.result
}

async function queryProvider(space: SpaceHandle, task: TaskView, nowMs: number): Promise<CurrentObservation> {
  const end = task.id.indexOf('/')
  const id = `${task.id.slice(0, end)}:find${task.id.slice(end)}/${Math.floor(nowMs / sharingWindowMs)}`
  const { input, idempotencyKey = '', attempts } = task
  const lookup = asFields(await runTask(space, id, { input, idempotencyKey }, task.context))
  const { at, error, result, receipt, visibilityDelayMs } = lookup
  if (typeof at !== 'number') {
    return { at: nowMs, summary: 'No worker that can query the provider is running. Check the provider manually.' }
  }
  if (typeof error === 'string') return { at, summary: `Querying the provider failed: ${error}` }
  if (typeof receipt === 'string')
    return { at, summary: `The provider has it: ${receipt}.`, receipt, state: result ?? null }
  if (result !== undefined) return { at, summary: 'The provider has it, without a receipt.', state: result }
  const isMissing = at - (attempts.at(-1)?.at ?? 0) > Number(visibilityDelayMs)
  return isMissing
    ? { at, summary: 'The provider does not have it.', isMissing }
    : { at, summary: 'The provider does not have it yet, but its visibility delay has not passed.' }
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
  const { id: singleId, ids } = asFields(task.input)
  // If the escalation covers many similar resources, observe only the first one.
  const id = singleId ?? (Array.isArray(ids) ? (ids as readonly Value[])[0] : undefined)
  if (typeof id !== 'string' || !hasPermission(caller, 'read', space.name, `${recordedStatePrefix}${kind}/${id}`))
    return undefined
  const report = new DriftReport(space, caller, service.node)
  if (report.recorded(kind, id) === undefined) return undefined
  const request = `${id}/${Math.floor(service.node.now() / sharingWindowMs)}`
  const isFresh = (await runTask(space, `${name}:look/${request}`, { id, request, isLookOnly: true })) !== undefined
  const recorded = report.recorded(kind, id)
  const { at = 0 } = isFresh ? { at: service.node.now() } : await report.kind(kind)
  const desired = report.desired(kind, id)
  const sides = Object.entries(recorded?.observed ?? {}).map(([system, resources]) => [
    system,
    resources.map(({ id: name, fields, link }) => ({ id: name, ...fields, ...(link !== undefined && { link }) })),
  ])
  const differences = recorded?.drift.map(({ reason }) => reason) ?? []
  return {
    at,
    summary: differences.length === 0 ? 'No drift remains.' : `${differences.join('. ')}.`,
    state: { ...Object.fromEntries(sides), wanted: desired ?? null } as Value,
  }
}
