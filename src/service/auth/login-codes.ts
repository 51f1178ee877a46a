/**
 * Short-lived, single-use codes that can be exchanged for a token. A link may contain a code but never a token, because
 * URLs end up in browser history and in logs.
 */
import { randomBytes } from 'node:crypto'
import { SkeinError } from '../../base/errors.ts'
import { FairQuota, type QuotaItem } from '../fair-quota.ts'

/** How long a login code is valid: long enough for a user to open the link that contains it. */
const defaultValidMs = 60_000
/** How long a code is valid if it is printed without being asked for, as when a node starts. */
export const printedCodeValidMs: number = 60 * 60_000
/**
 * Maximum number of unredeemed login codes. Beyond it, the caller with the most codes loses its oldest code. Users open
 * far fewer links at once.
 */
const maxCodes = 100

interface Code {
  readonly token: string
  readonly untilMs: number
  readonly quotaItem: QuotaItem<string>
}

export class LoginCodes {
  readonly #now: () => number
  readonly #codes = new Map<string, Code>()
  readonly #quota = new FairQuota<string>()

  constructor(now: () => number = () => performance.now()) {
    this.#now = now
  }

  create(
    caller: string,
    token: string,
    validMs: number = defaultValidMs,
  ): { readonly code: string; readonly validMs: number } {
    const code = randomBytes(24).toString('base64url')
    this.#codes.set(code, { token, untilMs: this.#now() + validMs, quotaItem: this.#quota.hold(caller, code) })
    const oldest = this.#codes.size > maxCodes ? this.#quota.oldestOfLargest() : undefined
    if (oldest !== undefined) this.#take(oldest.item)
    return { code, validMs }
  }

  /** Exchanges a code for its token. Each code works only once. */
  redeem(code: string): string {
    const record = this.#take(code)
    if (record !== undefined && this.#now() < record.untilMs) return record.token
    throw new SkeinError('unauthenticated', 'the login code has already been used or has expired')
  }

  #take(code: string): Code | undefined {
    const record = this.#codes.get(code)
    if (record !== undefined) this.#quota.release(record.quotaItem)
    this.#codes.delete(code)
    return record
  }
}
