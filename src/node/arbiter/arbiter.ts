/** Compare-and-swap storage for small objects: of several concurrent writers, exactly one wins. */
import type { Stored } from '../../tasks/fleet-arbiter.ts'
export interface Arbiter {
  read(key: string): Promise<Stored | undefined>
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

/** A backend's response timeout. Untuned: much longer than a slow request, and a tenth of a session. */
export const arbiterTimeoutMs = 5_000
