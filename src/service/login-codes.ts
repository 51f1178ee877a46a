/**
 * Short-lived, single-use codes that can be exchanged for a token. A link may contain a code but never a token, because
 * URLs end up in browser history and in logs.
 */
import { randomBytes } from 'node:crypto'
import { SkeinError } from '../base/errors.ts'
import { FairQuota, type QuotaItem } from './shares.ts'

/** Long enough to open a link. Untuned. */
const validMs = 60_000
/** Above this many codes, the caller with the most loses its oldest. Untuned; more than users open at once. */
const maxCodes = 100

interface Code {
  readonly token: string
  readonly untilMs: number
  readonly held: QuotaItem<string>
}

export class LoginCodes {
  readonly #now: () => number
  readonly #codes = new Map<string, Code>()
  readonly #shares = new FairQuota<string>()

  constructor(now: () => number = () => performance.now()) {
    this.#now = now
  }

  make(caller: string, token: string): { readonly code: string; readonly validMs: number } {
    const code = randomBytes(24).toString('base64url')
    this.#codes.set(code, { token, untilMs: this.#now() + validMs, held: this.#shares.hold(caller, code) })
    const oldest = this.#codes.size > maxCodes ? this.#shares.oldestOfLargest() : undefined
    if (oldest !== undefined) this.#take(oldest.item)
    return { code, validMs }
  }

  /** Exchanges a code for its token. Each code works only once. */
  redeem(code: string): string {
    const record = this.#take(code)
    if (record !== undefined && this.#now() < record.untilMs) return record.token
    throw new SkeinError('unauthenticated', 'the code was used before, or is older than a minute')
  }

  #take(code: string): Code | undefined {
    const record = this.#codes.get(code)
    if (record !== undefined) this.#shares.release(record.held)
    this.#codes.delete(code)
    return record
  }
}
