/** Keeps a presence value alive: republishes it well before it expires, and withdraws it at the end. */
import { SkeinError } from '../base/errors.ts'
import { renewAfter, defaultLeaseMs } from '../base/lease-timing.ts'
import { checkOptions } from '../base/check-options.ts'
import { sleep } from '../base/async/timers.ts'

/** The presence value of one agent, on an embedded or remote node. */
interface PresenceTarget {
  /** Publishes the value. Like `clear`, it fails with `aborted` when the signal aborts. */
  set(ttlMs: number, signal: AbortSignal): Promise<void>
  clear(signal: AbortSignal): Promise<void>
}

export interface KeepOptions {
  /** Ends the presence. */
  readonly signal: AbortSignal
  /** How long the presence value remains visible after its process crashes. Defaults to 30 s. */
  readonly ttlMs?: number
}

/** How long to try withdrawing the value from an unreachable node. After that, the value is left to expire. */
const withdrawMs = 1_000

/**
 * Resolves once the signal has aborted and the value is withdrawn. Rejects if the node rejects the value. Retries while
 * the node is unreachable.
 */
export async function keepPresent(presence: PresenceTarget, options: KeepOptions): Promise<void> {
  const { signal, ttlMs = defaultLeaseMs } = checkOptions(options, ['signal', 'ttlMs'])
  if (!(signal instanceof AbortSignal))
    throw new SkeinError('invalid_argument', 'keep requires a signal that ends the presence')
  if (signal.aborted) return
  let isPublished = false
  while (!signal.aborted) {
    try {
      await presence.set(ttlMs, signal)
      isPublished = true
    } catch (error) {
      const mayRetry = error instanceof SkeinError && (error.retryable || error.code === 'outcome_unknown')
      const isTransient = signal.aborted || (isPublished && mayRetry)
      if (!isTransient) throw error
    }
    await sleep(ttlMs * renewAfter, signal).catch(() => undefined)
  }
  await presence.clear(AbortSignal.timeout(withdrawMs)).catch((error: unknown) => {
    // Ignore `closed`, because the value disappears with its node, and `aborted`, because the value will expire.
    if (!(error instanceof SkeinError && (error.code === 'closed' || error.code === 'aborted'))) throw error
  })
}
