/**
 * Explains the state of one external resource to an operator: its values on all sides, what is blocking it, and what
 * will happen automatically.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { emptyRecordedState, type Difference } from '../../src/tasks/drift/difference.ts'
import { seenPrefix, wantPrefix } from '../../src/tasks/drift/known.ts'
import { idOfTask, keyOfTask } from '../../src/tasks/task.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import { hasPermission, requirePermission, type Caller } from '../../src/service/access-rights.ts'
import { DriftReport, agentKindsPrefix, possibleIds } from './report.ts'
import type { Service } from '../../src/service/service.ts'
import { existingTasksOf } from '../../src/service/tasks-in.ts'
import type { cause, resourceDetails } from './operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'

type Cause = ValueOf<typeof cause>

export type ResourceDetails = ValueOf<typeof resourceDetails>

/** Maximum number of blocking tasks reported. Untuned: no operator reads more. */
const maxTasks = 20

/** Maximum number of tasks read to find them, since most steps of a workflow may have finished. */
const maxTasksRead = 100
/** Maximum number of scheduled observations reported. Untuned: each change schedules one. */
const maxObservations = 10

export async function describeResource(
  service: Service,
  caller: Caller,
  { space: name, kind, id }: { readonly space: string; readonly kind: string; readonly id: string },
): Promise<ResourceDetails> {
  requirePermission(caller, 'read', name, `${seenPrefix}${kind}/${id}`)
  const mayRead = (key: string): boolean => hasPermission(caller, 'read', name, key)
  const space = service.known(name)
  const report = new DriftReport(space, caller, () => service.node.tasks.names(name))
  const wanted = report.want(kind, id)
  const recorded = report.known(kind, id) ?? (wanted && emptyRecordedState)
  if (recorded === undefined) {
    throw new SkeinError('not_found', `nothing of the kind ${kind} called ${id} is on record in space ${name}`, { id })
  }
  const [resource, { at, pause }] = [await report.thing(kind, id, recorded), await report.kind(kind)]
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
    ...tasks.map((task) => [task, `work on task ${task.id}`] as const),
    ...observations.tasks
      .filter((task) => mayRead(keyOfTask(task.id)))
      .map((task) => [task, `look at it${repairs}`] as const),
    ...(sweep === undefined ? [] : [[sweep, `look at all things of the kind ${kind}${repairs}`] as const]),
  ]
  return {
    ...resource,
    ...(wanted !== undefined && mayRead(`${wantPrefix}${kind}/${id}`) && { wanted }),
    agreed: recorded.agreed,
    seen: recorded.looks,
    ...(at !== undefined && { seenAt: at }),
    causes: [
      ...differencesOf(kind, id, recorded.drift),
      ...(await report.kinds()).flatMap((otherKind) =>
        possibleIds(recorded)
          .filter((other) => (otherKind !== kind || other !== id) && mayRead(`${seenPrefix}${otherKind}/${other}`))
          .flatMap((other) => differencesOf(otherKind, other, report.known(otherKind, other)?.drift ?? [])),
      ),
      ...tasks.map(causeOf),
    ],
    next: planned
      .flatMap(([{ waitsUntil }, does]) => (waitsUntil === undefined ? [] : [{ atMs: waitsUntil, does }]))
      .sort((a, b) => a.atMs - b.atMs),
  }
}

/** Returns the tasks that the resource is running, if it is an agent. */
async function runningTasksOf(
  service: Service,
  space: string,
  kind: string,
  id: string,
): Promise<readonly { readonly id: string }[]> {
  const tasks: { readonly id: string }[] = []
  if (!`${seenPrefix}${kind}`.startsWith(agentKindsPrefix)) return tasks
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
    if (task === undefined || task.state === 'done' || task.state === 'dropped') continue
    tasks.push(task)
    for (const next of [...(task.steps ?? []), ...(task.after ?? [])]) ids.add(next)
  }
  return tasks
}

function differencesOf(kind: string, id: string, drift: readonly Difference[]): readonly Cause[] {
  return drift.map((difference) => ({
    what: `${kind} ${id}`,
    state: difference.class,
    says: difference.why,
    source: difference.system,
    atMs: difference.since,
  }))
}

function causeOf({ id, state, says, attempts }: TaskView): Cause {
  const atMs = attempts.at(-1)?.at
  return { what: `task ${id}`, state, says, source: 'tasks', ...(atMs !== undefined && { atMs }) }
}

/** Describes what the next observation will repair, unless the drift is gone by then. */
function repairText(drift: readonly Difference[]): string {
  const due = drift.flatMap(({ would, system, leftAlone }) =>
    would === undefined || leftAlone !== undefined
      ? []
      : [`${would} it in ${system === 'want' ? 'the record' : system}`],
  )
  return due.length === 0 ? '' : `, and ${due.join(' and ')} if it is still so`
}
