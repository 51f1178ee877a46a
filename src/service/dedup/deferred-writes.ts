/**
 * Keeps the requests of a session in order when one of its writes fails with `catching_up`. The client resends that
 * write later, but has already sent further requests. If those ran first, `delete(key)` followed by `set(key)` would end
 * with the deletion. So later requests for the same space fail in the same way, until the client has resent the write or
 * has confirmed its number.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'

/** The delay that the error asks the client to leave between attempts. Untuned. */
const retryAfterMs = 100

export class DeferredWrites {
  /** The writes that the client has yet to resend, by write number. */
  readonly #writes = new Map<number, { readonly space: string; readonly requestId: number }>()

  add(space: string, requestId: number, number: number): void {
    if (this.#writes.size < limits.sessionResponses) this.#writes.set(number, { space, requestId })
  }

  /** Throws `catching_up` if an earlier write to the space has yet to be resent. `number` is undefined for a read. */
  check(space: string, requestId: number, number: number | undefined): void {
    if (this.#writes.size === 0) return
    for (const [otherNumber, other] of this.#writes) {
      const isEarlier = number === undefined ? other.requestId < requestId : otherNumber < number
      if (!isEarlier || other.space !== space) continue
      if (number !== undefined) this.add(space, requestId, number)
      const message = `an earlier write to space ${space} failed with catching_up: resend it, or confirm its number`
      throw new SkeinError('catching_up', message, { space, retryAfterMs })
    }
    if (number !== undefined) this.#writes.delete(number)
  }

  /** Forgets the writes that the client will not resend. */
  confirm(upTo: number): void {
    for (const number of this.#writes.keys()) if (number <= upTo) this.#writes.delete(number)
  }
}
