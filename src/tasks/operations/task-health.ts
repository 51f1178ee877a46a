/** What tasks add to the health report. */
import { isSystemTaskId, systemTaskPrefix } from '../../base/reserved-keys.ts'
import { countText, sentence } from '../../base/text/format.ts'
import { hasPermission, type Caller } from '../../service/auth/authorize.ts'
import { createProblem, type HealthChecks, type HealthFindings, type PluginProblem } from '../../service/health.ts'
import type { Service } from '../../service/service.ts'
import { outnumberedReason } from '../majority.ts'
import { existingTasksOf } from './existing-tasks-lookup.ts'

declare module '../../service/health.ts' {
  interface Symptoms {
    readonly unhandled_tasks: { readonly space: string; readonly taskName: string }
  }
}

export const taskHealth: HealthChecks = {
  async inspect(service, caller, { spaces }) {
    const readable = spaces.filter((space) => hasPermission(caller, 'read', space))
    const effects = await Promise.all(readable.map((space) => unhandledTasks(service, space)))
    const postponed = await Promise.all(readable.map((space) => postponedRepairs(service, space)))
    return { problems: [...blockedTasks(service, caller), ...postponed.flat()], effects: effects.flat() }
  },
}

/** Reports an arbiter that does not respond, and agents that make no progress. */
function blockedTasks({ node }: Service, caller: Caller): readonly PluginProblem[] {
  const problems: PluginProblem[] = []
  const { arbiter } = node.ownStatus()
  if (arbiter !== undefined && arbiter.state !== 'up') {
    const detail = `${countText(arbiter.waiting ?? 0, 'exclusive task')} cannot start. Other tasks are unaffected.`
    const summary = `Arbiter ${arbiter.name} is not responding`
    problems.push(createProblem('tasks', [summary, detail, 'Restart it.'], ['fleet'], { since: arbiter.sinceMs }))
  }
  for (const [[, space = '', name = ''], count] of node.journal.all('stuck')) {
    if (!hasPermission(caller, 'read', space) || typeof count !== 'number') continue
    const summary = `${countText(count, 'agent')} ${count === 1 ? 'is' : 'are'} stuck on ${name} tasks`
    const texts = [
      summary,
      'The tasks have taken ten times their typical duration.',
      'Restart the worker; another attempt takes over.',
    ] as const
    problems.push(createProblem('tasks', texts, ['tasks'], { count, space }))
  }
  return problems
}

async function postponedRepairs(service: Service, space: string): Promise<readonly PluginProblem[]> {
  const { length: count } = (await (await existingTasksOf(service, space))?.postponedRepairs()) ?? []
  if (count === 0) return []
  const texts = [
    `${countText(count, 'repair')} in ${space} ${count === 1 ? 'is' : 'are'} postponed`,
    sentence(outnumberedReason),
    'Reconnect the hosts. If they are down, run each repair with `skein drift repair`, or remove them from the fleet.',
  ] as const
  return [createProblem('tasks', texts, ['drift', space], { count, space })]
}

/** The start of the names of the tasks that run a conflict's compensating action. */
const actionPrefix = `${systemTaskPrefix}action:`

/** Reports tasks that no worker handles, and compensating actions that no node runs. */
async function unhandledTasks(service: Service, space: string): Promise<NonNullable<HealthFindings['effects']>> {
  const all = (await (await existingTasksOf(service, space))?.untaken()) ?? []
  return all
    .filter(({ name }) => name.startsWith(actionPrefix) || !isSystemTaskId(`${name}/`))
    .map(({ name, count, idleMs }) => {
      const action = name.slice(actionPrefix.length)
      const texts = name.startsWith(actionPrefix)
        ? ([
            `No node runs the action ${action}`,
            `${countText(count, 'effect')} in ${space} should have been compensated, and ${count === 1 ? 'is' : 'are'} still in place.`,
            `Start a node that has ${action} among its conflictActions. Or undo the effect yourself, and cancel its task ${name}.`,
          ] as const)
        : ([
            `No worker handles ${name} tasks`,
            `${countText(count, 'task')} in ${space} ${count === 1 ? 'is' : 'are'} waiting.`,
            `Start the worker that defines ${name}, or correct the task name.`,
          ] as const)
      return {
        symptom: { kind: 'unhandled_tasks', space, taskName: name },
        problem: createProblem('tasks', texts, ['tasks'], { count, space, since: service.node.now() - idleMs }),
      }
    })
}
