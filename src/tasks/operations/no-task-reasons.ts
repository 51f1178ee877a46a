/** Explains why an agent got no task. Without an explanation, a misspelt name would look like an idle fleet. */
import { taskPrefix } from '../../base/reserved-keys.ts'
import { SkeinError } from '../../base/errors.ts'
import { didYouMean } from '../../base/text/suggest.ts'
import { unlessNotFound, type ToolContext, type ToolInput } from '../../service/mcp/tool.ts'

async function explainNoTask(context: ToolContext, space: string, names: readonly string[]): Promise<string> {
  try {
    const listing = await unlessNotFound(context.read('prefixes', { space, prefix: taskPrefix, limit: 1_000 }))
    const existing = (listing?.prefixes ?? []).map(({ prefix }) => prefix.slice(taskPrefix.length, -1))
    const unknown = names.filter((name) => !existing.includes(name))
    if (unknown.length === names.length) {
      const others = existing.length === 0 ? `Space ${space} has no tasks.` : `Names in use: ${formatNames(existing)}.`
      return `No task is named ${formatNames(names)}.${didYouMean(names[0] ?? '', existing)} ${others}`
    }
    const parts = await Promise.all(
      names.filter((name) => existing.includes(name)).map((name) => stateOf(context, space, name)),
    )
    return parts.join(' ')
  } catch (error) {
    // The caller's token may allow taking tasks but not reading them. In that case, give no explanation.
    if (error instanceof SkeinError && error.code === 'forbidden') return 'No task is ready.'
    throw error
  }
}

async function stateOf(context: ToolContext, space: string, name: string): Promise<string> {
  const { spaces } = await context.read('taskCounts', { space, name })
  const { ready = 0, waiting = 0, running = 0, escalated = 0 } = spaces[0]?.all ?? {}
  const states = [
    ...(escalated === 0
      ? []
      : [`${escalated} waiting for a decision, such as an approval (list_tasks with state "escalated")`]),
    ...(running === 0 ? [] : [`${running} taken by others`]),
    ...(waiting === 0 ? [] : [`${waiting} waiting for their start time or for other tasks`]),
    ...(ready === 0
      ? []
      : [`${ready} ready, but you reused a request id or are paused after failures: retry in 30 s with a new id`]),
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
    : { summary: await explainNoTask(context, String(space), names as readonly string[]) }
}
