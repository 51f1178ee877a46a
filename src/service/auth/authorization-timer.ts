/** Ends streams and waiting requests whose token has expired or was revoked. */
import { recheckIntervalMs } from '../../base/lease-timing.ts'

/**
 * Calls `recheck` once a second. When it throws, stops and passes the error to `onLost`. Returns a function that stops
 * the checks.
 */
export function whileAuthorized(recheck: () => unknown, onLost: (error: unknown) => void): () => void {
  const timer = setInterval(() => {
    try {
      recheck()
    } catch (error) {
      clearInterval(timer)
      onLost(error)
    }
  }, recheckIntervalMs).unref()
  return () => clearInterval(timer)
}
