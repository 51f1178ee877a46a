/**
 * Retries a write to a budget until the local node has enough escrow rights for it. No separate request for rights is
 * needed: whenever the node rejects such a write, it asks its peers for more rights.
 */
import { SkeinError } from '../base/errors.ts'
import { sleep } from '../base/async/timers.ts'

/** The first delay before a write is retried. Escrow rights usually arrive after one round trip and one disk write. */
const initialBackoffMs = 5
/**
 * The longest delay between retries. It must be short, so that a retry spends newly received escrow rights before the
 * node may pass them on to another node.
 */
const maxBackoffMs = 125

/** Returns a function that sleeps before each retry. It returns undefined once `waitMs` have passed. */
export function rightsBackoff(waitMs: number): () => Promise<void> | undefined {
  const endMs = performance.now() + waitMs
  let retries = 0
  return () => {
    const leftMs = endMs - performance.now()
    return leftMs <= 0 ? undefined : sleep(Math.min(initialBackoffMs * 2 ** retries++, maxBackoffMs, leftMs))
  }
}

/**
 * Retries a write to a budget, for up to `waitMs`, while the local node has too few escrow rights but the fleet as a
 * whole has enough.
 */
export async function withRights<T>(write: () => Promise<T>, waitMs: number): Promise<T> {
  if (!(waitMs >= 0))
    throw new SkeinError('invalid_argument', 'waitMs must be a non-negative number', { argument: 'waitMs' })
  const backoff = rightsBackoff(waitMs)
  for (;;) {
    try {
      return await write()
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'budget_exceeded') throw error
      const { asked, inFleet } = error.details
      // `inFleet` is the amount available in the whole fleet. It is absent if no grant has reached this node yet, in
      // which case keep waiting.
      const pause = inFleet === undefined || Number(inFleet) >= Number(asked) ? backoff() : undefined
      if (pause === undefined) throw error
      await pause
    }
  }
}
