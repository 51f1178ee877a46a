/** Releases the claims of an agent when it exits, so that the others need not wait for them to expire. */
import type { ClaimState } from '../../crdt/types/claim.ts'
import type { CallOperation, McpSession } from './extension.ts'
import type { ToolInput } from './tool.ts'

/** Knows only the claims that were acquired or renewed on this connection. Any others expire. */
export class SessionClaims implements McpSession {
  readonly #call: CallOperation
  /** The request that releases each unexpired claim, by space and key. */
  readonly #held = new Map<string, { readonly until: number; readonly release: ToolInput }>()

  constructor(call: CallOperation) {
    this.#call = call
  }

  readonly call: CallOperation = async (operation, args, signal) => {
    const response = await this.#call(operation, args, signal)
    if (operation === 'transact') this.#track(args, (response as { readonly results: readonly unknown[] }).results)
    return response
  }

  #track({ operations, space, agent }: ToolInput, results: readonly unknown[]): void {
    const request = { space, ...(agent !== undefined && { agent }) }
    const nowMs = Date.now()
    for (const [id, { until }] of this.#held) if (until < nowMs) this.#held.delete(id)
    for (const [at, { key, type, op }] of (operations as readonly ToolInput[]).entries()) {
      if (type !== 'claim') continue
      const id = JSON.stringify([space, key])
      if (op === 'release') this.#held.delete(id)
      if (op !== 'acquire' && op !== 'renew') continue
      const { holder: owner, fence, until } = results[at] as ClaimState
      this.#held.set(id, { until, release: { ...request, key, operation: { type, op: 'release', fence, owner } } })
    }
  }

  /** No fence protects a file, so the claims of an agent that may still be running must last as it was told. */
  async end(signal: AbortSignal, isCertain: boolean): Promise<void> {
    if (!isCertain) return
    await Promise.allSettled(Array.from(this.#held.values(), ({ release }) => this.#call('op', release, signal)))
  }
}
