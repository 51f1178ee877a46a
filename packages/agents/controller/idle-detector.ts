/**
 * Detects agents that are running but not working, because they do not pick up a waiting task within the time that
 * their plan's `checks` allow.
 */
import type { ClientSpace } from '@skein/client'
import { spanMs } from '../manifest.ts'
import { readAgentSnapshot } from './agent-recorded-state.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'

/**
 * The default and maximum interval between checks of an agent. That is half the time that most plans allow for taking a
 * task.
 */
const defaultIntervalMs = 30_000
const idleIntervalMs = 2_000

export class IdleDetector {
  readonly #checks = new Map<string, { readonly isIdle: boolean; readonly atMs: number }>()

  has(id: string): boolean {
    return this.#checks.get(id)?.isIdle === true
  }

  /**
   * Checks the agents that are due, and returns the delay until the next call. `changed` is called for each agent that
   * has become idle or ceased to be.
   */
  async check(
    { tasks }: ClientSpace,
    entries: WatchedEntries,
    agents: Iterable<string>,
    changed: (id: string) => void,
  ): Promise<number> {
    const nowMs = performance.now()
    let waitMs = defaultIntervalMs
    for (const id of agents) {
      let { atMs = 0 } = this.#checks.get(id) ?? {}
      if (atMs <= nowMs) {
        const { takesTaskWithin = '' } = readAgentSnapshot(entries, id)?.plan?.checks ?? {}
        const page = takesTaskWithin && (await tasks.list({ name: id, state: 'running', limit: 1 }))
        // Compute how much time the agent has left to take its waiting task. While the agent is running another task,
        // the wait does not count against it.
        const leftMs = page
          ? spanMs(takesTaskWithin) - (page.tasks.length > 0 ? 0 : (page.waitingMs ?? 0))
          : defaultIntervalMs
        if (leftMs < 0 !== this.has(id)) changed(id)
        atMs = nowMs + (leftMs < 0 ? idleIntervalMs : Math.min(leftMs + 1, defaultIntervalMs))
        this.#checks.set(id, { isIdle: leftMs < 0, atMs })
      }
      waitMs = Math.min(waitMs, atMs - nowMs)
    }
    return waitMs
  }
}
