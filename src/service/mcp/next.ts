/** Explains why an agent got no task. Without an explanation, a misspelt name would look like an idle fleet. */
import { SkeinError } from '../../base/errors.ts'
import { didYouMean } from '../../base/nearest.ts'
import { taskPrefix } from '../../tasks/task.ts'
import { unlessNotFound, type ToolContext, type ToolInput } from './tool.ts'

async function explainNoTask(context: ToolContext, space: string, names: readonly string[]): Promise<string> {
  try {
    const listing = await unlessNotFound(context.ask('prefixes', { space, prefix: taskPrefix, limit: 1_000 }))
    const existing = (listing?.prefixes ?? []).map(({ prefix }) => prefix.slice(taskPrefix.length, -1))
    const unknown = names.filter((name) => !existing.includes(name))
    if (unknown.length === names.length) {
      const others =
        existing.length === 0 ? `There are no tasks in space ${space}.` : `Names in use: ${formatNames(existing)}.`
      return `No task is called ${formatNames(names)}.${didYouMean(names[0] ?? '', existing)} ${others}`
    }
    const parts = await Promise.all(
      names.filter((name) => existing.includes(name)).map((name) => stateOf(context, space, name)),
    )
    return parts.join(' ')
  } catch (error) {
    // A token may be allowed to take tasks but not to read them.
    if (error instanceof SkeinError && error.code === 'forbidden') return 'No task can be taken now.'
    throw error
  }
}

async function stateOf(context: ToolContext, space: string, name: string): Promise<string> {
  const { spaces } = await context.ask('taskCounts', { space, name })
  const { ready = 0, waiting = 0, running = 0, asking = 0 } = spaces[0]?.all ?? {}
  const states = [
    ...(asking === 0 ? [] : [`${asking} waiting for an answer, such as an approval (list_tasks with state "asking")`]),
    ...(running === 0 ? [] : [`${running} taken by others`]),
    ...(waiting === 0 ? [] : [`${waiting} waiting for their time or for other tasks`]),
    ...(ready === 0 ? [] : [`${ready} ready, but you have failed at several: try again in half a minute`]),
  ]
  return `${name}: ${states.length === 0 ? 'all tasks are done' : states.join(', ')}.`
}

function formatNames(names: readonly string[]): string {
  const max = 20
  return names.slice(0, max).join(', ') + (names.length > max ? ', …' : '')
}

/** Completes the response of `nextTask` with an explanation if it contains no task. */
export async function explainEmptyResponse(
  context: ToolContext,
  { space, names }: ToolInput,
  response: object,
): Promise<object> {
  return 'task' in response
    ? response
    : { says: await explainNoTask(context, String(space), names as readonly string[]) }
}
