/** What tasks add to every MCP client: a prompt, and the release of its tasks when it disconnects. */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { object, string } from '../../base/schema.ts'
import type { CallOperation, McpExtension, McpSession } from '../../service/mcp/extension.ts'
import { defaultToolSpace, type ToolInput } from '../../service/mcp/tool.ts'

export const taskMcp: McpExtension = {
  prompts: [
    {
      name: 'hand_over',
      description: 'Hand over your current task to the next agent',
      input: object({ task: string, 'space?': string }),
      operation: 'task',
      needs: 'finish_task',
      argumentsOf: ({ task, space = defaultToolSpace }) => ({ task, space }),
      instructions:
        'Hand over the task below. Write a note with heartbeat_task: what is done, what is not, and any external changes that you made. Then call finish_task with laterMs 0, so that another agent can take it. If you are unsure whether an external change took effect, use isUnknown instead.',
    },
  ],
  openSession: (call, id) => new AgentTasks(call, id),
}

/** Returns the client in a default name of `skein mcp`, such as `claude-code-3f9a`. */
function clientOf(agent: unknown): string | undefined {
  return typeof agent === 'string' ? /^(.+)-[0-9a-f]{4}$/.exec(agent)?.[1] : undefined
}

/**
 * Tracks the tasks that the agent on one MCP connection is running. When the agent's client disconnects, these tasks
 * are released at once, rather than when their ten-minute leases expire.
 */
class AgentTasks implements McpSession {
  readonly #call: CallOperation
  readonly #id: string
  /** The `finishTask` arguments for each running attempt, by attempt id. */
  readonly #attempts = new Map<unknown, ToolInput>()
  #hasCalled = false

  constructor(call: CallOperation, id: string) {
    this.#call = call
    this.#id = id
  }

  /** Forwards a call to the node, and records which tasks are taken and finished. */
  readonly call: CallOperation = async (operation, args, signal) => {
    const { request } = args
    // Copies of one model choose the same request ids, and would get the same attempt.
    const scoped = operation === 'nextTask' && typeof request === 'string' && { request: digestOf([this.#id, request]) }
    const response = await this.#callAsHolder(operation, { ...args, ...scoped }, signal)
    const { task } = Object(response) as { readonly task?: { readonly id: string; readonly attempt: string } }
    if (operation === 'finishTask') this.#attempts.delete(args['attempt'])
    if (operation === 'nextTask' && task !== undefined) {
      const { space, agent } = args
      this.#attempts.set(task.attempt, {
        space,
        task: task.id,
        attempt: task.attempt,
        ...(agent !== undefined && { agent }),
      })
    }
    return response
  }

  /**
   * A framework that starts `skein mcp` for each call gets a name with a new random suffix each time. Its attempt then
   * continues under the name that began it. The node still rejects a name that the caller's token does not allow.
   *
   * A session that has called before keeps its name, so the attempt is that of another agent, seen in a listing.
   */
  async #callAsHolder(operation: string, args: ToolInput, signal: AbortSignal): Promise<unknown> {
    if (this.#hasCalled) return this.#call(operation, args, signal)
    this.#hasCalled = true
    try {
      return await this.#call(operation, args, signal)
    } catch (error) {
      const isRefused = 'attempt' in args && error instanceof SkeinError && error.code === 'not_permitted'
      const holder = isRefused ? error.details['by'] : undefined
      const client = clientOf(holder)
      if (client === undefined || client !== clientOf(args['agent'])) throw error
      return this.#call(operation, { ...args, agent: holder }, signal)
    }
  }

  /**
   * Fails all running attempts after the client has disconnected. Their external effects are unknown, as after a crash.
   * An attempt that another agent has taken over is left unchanged.
   */
  async end(signal: AbortSignal): Promise<void> {
    const attempts = [...this.#attempts.values()]
    this.#attempts.clear()
    const error = "the agent's client disconnected"
    await Promise.allSettled(attempts.map((args) => this.#call('finishTask', { ...args, error }, signal)))
  }
}
