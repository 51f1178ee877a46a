/** Polls the resources of a host to detect changes promptly, because a process that exits sends no notification. */
import { sleep, unlessAborted } from '@skein/core/primitives'
import { errorText } from '../effect.ts'
import type { ResourceAdapter } from './adapter-interface.ts'
import type { ObservedResource } from './resource-types.ts'

/** Minimum interval between polls. The value is short enough to notice an exited process promptly. */
const pollMs = 3_000
/** Maximum fraction of time spent polling the host. */
const maxDutyCycle = 1 / 30
const listTimeoutMs = 30_000

export class HostWatch {
  readonly #adapters: readonly ResourceAdapter[]
  readonly #stuckMs: (id: string) => number
  /** The state of the host at the last complete observation. */
  #lastState = ''

  constructor(adapters: readonly ResourceAdapter[], stuckMs: (id: string) => number) {
    this.#adapters = adapters
    this.#stuckMs = stuckMs
  }

  /**
   * Discards the last known state of the host, so that the next poll triggers an observation. This is needed when a
   * process starts and exits between two polls. Both polls then see the same state, and the exit would go unnoticed.
   */
  forget(): void {
    this.#lastState = ''
  }

  /**
   * Calls `observe` whenever the host's state has changed, and at every poll while a resource looks stuck. Resolves when
   * the signal aborts.
   */
  async run(observe: () => Promise<unknown>, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const startMs = Date.now()
      const listing = AbortSignal.any([signal, AbortSignal.timeout(listTimeoutMs)])
      const state = await unlessAborted(this.#readState(listing), listing).catch(errorText)
      const pauseMs = Math.max(pollMs, (Date.now() - startMs) / maxDutyCycle)
      if (state !== this.#lastState) {
        this.#lastState = state
        await observe().catch(() => this.forget())
      }
      await sleep(pauseMs, signal).catch(() => undefined)
    }
  }

  async #readState(listing: AbortSignal): Promise<string> {
    const resources: Omit<ObservedResource, 'activity'>[] = []
    let isAnyStuck = false
    for (const adapter of this.#adapters) {
      for await (const { activity, ...resource } of adapter.list({ signal: listing })) {
        resources.push(resource)
        if (activity === undefined || resource.desiredId === undefined) continue
        const { lastHeartbeatMs = 0, lastProgressMs = 0 } = activity
        isAnyStuck ||= Date.now() - Math.max(lastHeartbeatMs, lastProgressMs) > this.#stuckMs(resource.desiredId)
      }
    }
    return JSON.stringify([resources, isAnyStuck && Date.now()])
  }
}
