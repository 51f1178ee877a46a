/** Polls the resources of a host to detect changes promptly, because a process that exits sends no notification. */
import { sleep } from '../../src/base/waiting/timers.ts'
import type { Found } from '../../src/tasks/drift/difference.ts'
import { errorText } from './effect.ts'
import type { System } from './system.ts'

/** Untuned: prompt enough to notice an exited process. */
const pollMs = 3_000
/** Maximum fraction of time spent polling the host. Untuned. */
const maxDutyCycle = 1 / 30
const listTimeoutMs = 30_000

export class HostWatch {
  readonly #adapters: readonly System[]
  /** The state of the host at the last complete observation. */
  #lastState = ''

  constructor(adapters: readonly System[]) {
    this.#adapters = adapters
  }

  /** Forces an observation at the next poll, because a process may have been started and may exit again before then. */
  forget(): void {
    this.#lastState = ''
  }

  /** Calls `observe` whenever the host's state has changed. Resolves when the signal aborts. */
  async run(observe: () => Promise<unknown>, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const startMs = Date.now()
      const state = await this.#readState(signal).catch(errorText)
      const pauseMs = Math.max(pollMs, (Date.now() - startMs) / maxDutyCycle)
      if (state !== this.#lastState) {
        this.#lastState = state
        await observe().catch(() => this.forget())
      }
      await sleep(pauseMs, signal).catch(() => undefined)
    }
  }

  async #readState(signal: AbortSignal): Promise<string> {
    const resources: Omit<Found, 'activity'>[] = []
    const listing = AbortSignal.any([signal, AbortSignal.timeout(listTimeoutMs)])
    for (const adapter of this.#adapters) {
      for await (const { activity: _, ...resource } of adapter.list({ signal: listing })) resources.push(resource)
    }
    return JSON.stringify(resources)
  }
}
