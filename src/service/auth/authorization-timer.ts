/** Ends streams and waiting requests whose token has expired, was revoked, or has got other grants. */
import { isDeepStrictEqual } from 'node:util'
import { SkeinError } from '../../base/errors.ts'
import { recheckIntervalMs } from '../../base/lease-timing.ts'
import type { Caller } from './authorize.ts'

/**
 * Calls `recheck` periodically. When it throws, stops and passes the error to `onLost`. Returns a function that stops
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

/**
 * Wraps the function that identifies the caller of a connection or a request, so that it throws once the agent or the
 * grants differ from the first. Watches and editors are authorized only when they open, so they must end then. The error
 * is temporary, which makes clients connect again and keep what is still allowed.
 */
export function withFixedGrants(identify: (requests: number) => Caller, first?: Caller): (requests?: number) => Caller {
  return (requests = 0) => {
    const caller = identify(requests)
    first ??= caller
    if (caller.agent === first.agent && isDeepStrictEqual(caller.grants, first.grants)) return caller
    throw new SkeinError('aborted', 'the grants of the token have changed: try again')
  }
}
