/** Compare-and-swap storage for small objects: of several concurrent writers, exactly one wins. */
import type { ArbiterObject } from '../../exclusive/arbiter-identity.ts'
export interface Arbiter {
  read(key: string): Promise<ArbiterObject | undefined>
  /**
   * Writes the object if it still has `version` or, without a version, if it does not exist. Returns the new version,
   * or undefined if another write won. Throws if there was no response, in which case the write may have happened or
   * may still happen.
   *
   * Every write must use a value that the object has never had, because some backends derive the version from a hash of
   * the value.
   */
  write(key: string, value: string, version?: string): Promise<string | undefined>
}

/**
 * How long to wait for a response from an arbiter backend. It is much longer than a slow request takes. It is also only
 * about a tenth of the default `sessionMs`, which is how long an unreachable node keeps its exclusive tasks.
 */
export const arbiterTimeoutMs = 5_000
