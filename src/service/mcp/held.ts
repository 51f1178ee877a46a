/**
 * Tracks the tasks that the agent on one connection is running. When its client disconnects, they are released at once
 * rather than after the ten-minute lease.
 */
import type { ToolInput } from './tool.ts'
import type { McpOptions } from './server.ts'

type Ask = McpOptions['ask']

export class AgentTasks {
  readonly #ask: Ask
  /** The `finishTask` arguments for each running attempt, by attempt id. */
  readonly #attempts = new Map<unknown, ToolInput>()

  constructor(ask: Ask) {
    this.#ask = ask
  }

  /** Forwards a call to the node, and records which tasks are taken and finished. */
  readonly ask: Ask = async (operation, args, signal) => {
    const response = await this.#ask(operation, args, signal)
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
   * Fails all running attempts after the client has disconnected. Their external effects are unknown, as after a crash.
   * An attempt that another agent has taken over is left unchanged.
   */
  async release(signal: AbortSignal): Promise<void> {
    const attempts = [...this.#attempts.values()]
    this.#attempts.clear()
    const error = 'the client of the agent has gone'
    await Promise.allSettled(attempts.map((args) => this.#ask('finishTask', { ...args, error }, signal)))
  }
}
