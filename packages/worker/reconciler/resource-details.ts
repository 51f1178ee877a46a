/**
 * Explains the state of one external resource to an operator: its desired and observed values, what is blocking it, and
 * what will happen automatically.
 */
import { SkeinError } from '@skein/core/base'
import { idOfTask, keyOfTask } from '@skein/core/primitives'
import { desiredStatePrefix, recordedStatePrefix, type Difference } from '@skein/core/tasks'
import type { TaskView } from '@skein/core'
import { existingTasksOf } from '@skein/core/tasks/node'
import { hasPermission, requirePermission, type Caller, type Service } from '@skein/core/plugin'
import { DriftReport, agentKindsPrefix, possibleIds } from './drift-report.ts'
import type { cause, resourceDetails } from './responses.ts'
import type { ValueOf } from '@skein/core/schema'
import { emptyRecordedState } from './resource-types.ts'

type Cause = ValueOf<typeof cause>

export type ResourceDetails = ValueOf<typeof resourceDetails>

/** Maximum number of blocking tasks reported. No operator reads more. */
const maxTasks = 20

/**
 * Maximum number of tasks read while searching for blocking tasks. It exceeds `maxTasks`, because most steps of a
 * workflow may have finished.
 */
const maxTasksRead = 100
/**
 * Maximum number of scheduled observations reported. Several may be pending, because each change to the resource
 * schedules an observation.
 */
const maxObservations = 10

export async function describeResource(
  service: Service,
  caller: Caller,
  { space: name, kind, id }: { readonly space: string; readonly kind: string; readonly id: string },
): Promise<ResourceDetails> {
  requirePermission(caller, 'read', name, `${recordedStatePrefix}${kind}/${id}`)
  const mayRead = (key: string): boolean => hasPermission(caller, 'read', name, key)
  const space = service.requireSpace(name)
  const report = new DriftReport(space, caller, service.node)
  const desired = report.desired(kind, id)
  const recorded = report.recorded(kind, id) ?? (desired && emptyRecordedState)
  if (recorded === undefined) {
    throw new SkeinError('not_found', `no resource of kind ${kind} with id ${id} in space ${name}`, { id })
  }
  const [resource, { at, pause }] = [await report.resource(kind, id, recorded), await report.kind(kind)]
  const read = async (task: string): Promise<TaskView | undefined> =>
    mayRead(keyOfTask(task)) ? space.tasks.get(task) : undefined
  const tasks = await blockingTasks(
    [...(await runningTasksOf(service, name, kind, id)), ...resource.repairs, ...(await report.tasksOf(id))],
    read,
  )
  const observations = await space.tasks.list({
    name: `${resource.tasks}:look/${id}`,
    state: 'waiting',
    limit: maxObservations,
  })
  const sweep = await read(`${resource.tasks}:sweep/all`)
  const repairs = pause === undefined ? repairText(recorded.drift) : ''
  const planned = [
    ...tasks.map((task) => [task, `run task ${task.id}`] as const),
    ...observations.tasks
      .filter((task) => mayRead(keyOfTask(task.id)))
      .map((task) => [task, `observe it${repairs}`] as const),
    ...(sweep === undefined ? [] : [[sweep, `observe all resources of kind ${kind}${repairs}`] as const]),
  ]
  return {
    ...resource,
    ...(desired !== undefined && mayRead(`${desiredStatePrefix}${kind}/${id}`) && { desired }),
    baseline: recorded.baseline,
    observed: recorded.observed,
    ...(at !== undefined && { observedAt: at }),
    causes: [
      ...differencesOf(kind, id, recorded.drift),
      ...(await report.kinds()).flatMap((otherKind) =>
        possibleIds(recorded)
          .filter(
            (other) => (otherKind !== kind || other !== id) && mayRead(`${recordedStatePrefix}${otherKind}/${other}`),
          )
          .flatMap((other) => differencesOf(otherKind, other, report.recorded(otherKind, other)?.drift ?? [])),
      ),
      ...tasks.map(causeOf),
    ],
    next: planned
      .flatMap(([{ waitsUntil }, action]) => (waitsUntil === undefined ? [] : [{ atMs: waitsUntil, action }]))
      .sort((a, b) => a.atMs - b.atMs),
  }
}

/** If the resource is a managed agent, returns the tasks that this agent is running. */
async function runningTasksOf(
  service: Service,
  space: string,
  kind: string,
  id: string,
): Promise<readonly { readonly id: string }[]> {
  const tasks: { readonly id: string }[] = []
  if (!`${recordedStatePrefix}${kind}`.startsWith(agentKindsPrefix)) return tasks
  for await (const { key, by } of (await existingTasksOf(service, space))?.running() ?? []) {
    if (by === id) tasks.push({ id: idOfTask(key) })
  }
  return tasks
}

/** Returns the unfinished tasks among the given ones and, transitively, their workflow steps and dependencies. */
async function blockingTasks(
  first: readonly { readonly id: string }[],
  read: (id: string) => Promise<TaskView | undefined>,
): Promise<readonly TaskView[]> {
  const tasks: TaskView[] = []
  const ids = new Set(first.map(({ id }) => id))
  let count = 0
  for (const id of ids) {
    if (tasks.length === maxTasks || ++count > maxTasksRead) break
    const task = await read(id)
    if (task === undefined || task.state === 'done' || task.state === 'cancelled') continue
    tasks.push(task)
    for (const next of [...(task.steps ?? []), ...(task.after ?? [])]) ids.add(next)
  }
  return tasks
}

function differencesOf(kind: string, id: string, drift: readonly Difference[]): readonly Cause[] {
  return drift.map((difference) => ({
    subject: `${kind} ${id}`,
    state: difference.class,
    summary: difference.reason,
    source: difference.adapter,
    atMs: difference.since,
  }))
}

function causeOf({ id, state, summary, attempts }: TaskView): Cause {
  const atMs = attempts.at(-1)?.at
  return { subject: `task ${id}`, state, summary, source: 'tasks', ...(atMs !== undefined && { atMs }) }
}

/** Describes what the next observation will repair, unless the drift is gone by then. */
function repairText(drift: readonly Difference[]): string {
  const due = drift.flatMap(({ plannedAction, adapter, skipReason }) =>
    plannedAction === undefined || skipReason !== undefined
      ? []
      : [`${plannedAction} it in ${adapter === 'want' ? 'the record' : adapter}`],
  )
  return due.length === 0 ? '' : `, and ${due.join(' and ')} if the difference persists`
}
