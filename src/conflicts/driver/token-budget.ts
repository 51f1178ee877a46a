/**
 * The daily token limit of one node for one model. Each call first reserves the most tokens that it could use, and
 * begins only when the local row with that reservation is durable. Neither concurrent calls nor a crash can therefore
 * exceed the limit.
 *
 * The replicated budget type is not used, because such a budget belongs to one space, where every agent with write
 * access could refill it.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asList } from '../../base/encoding/value.ts'
import { localKey } from '../../replica/rows/row-keys.ts'
import { NonRetryableError } from '../../egress/call-endpoint.ts'

const dayMs = 86_400_000

/** The call would exceed the day's remaining tokens, and was not made. */
export class BudgetExhausted extends Error {}

export interface BudgetHost {
  now(): number
  get(key: Uint8Array): Uint8Array | undefined
  /** Resolves when the row is as durable as the store allows. */
  keep(key: Uint8Array, value: Uint8Array): Promise<void>
}

export class TokenBudget {
  readonly #host: BudgetHost
  readonly #model: string
  readonly #tokensPerDay: number
  readonly #rowKey: Uint8Array
  #day: number
  #spentTokens: number

  constructor(host: BudgetHost, model: string, tokensPerDay: number) {
    this.#host = host
    this.#model = model
    this.#tokensPerDay = tokensPerDay
    this.#rowKey = localKey(`tokens/${digestOf(model)}`)
    const row = host.get(this.#rowKey)
    const [day = 0, spentTokens = 0] = asList(row && tryDecodeValue(row))
    this.#day = Number(day)
    this.#spentTokens = Number(spentTokens)
  }

  /**
   * Reserves tokens for a call, or throws `BudgetExhausted`. Returns a function to invoke afterwards, which replaces
   * the reserved amount with the number of tokens actually used.
   */
  async reserve(tokens: number): Promise<(usedTokens: number) => void> {
    const limit = this.#tokensPerDay
    if (tokens > limit) throw new NonRetryableError(`the call may use ${tokens} tokens, but tokensPerDay is ${limit}`)
    // Never return to an earlier day if the clock is set back. The token count would be reset when the clock reached
    // the current day again.
    const day = Math.max(this.#day, Math.floor(this.#host.now() / dayMs))
    if (day > this.#day) this.#spentTokens = 0
    this.#day = day
    if (this.#spentTokens + tokens > limit) {
      const spent = `${this.#spentTokens} of ${limit} tokens for ${this.#model} have been spent today`
      throw new BudgetExhausted(`${spent}, and the call may use ${tokens}`)
    }
    await this.#spend(tokens)
    return (usedTokens) => {
      // Ignore a failure to store the adjustment. The stored row then keeps the full reservation.
      if (day === this.#day) this.#spend(Math.min(usedTokens, limit) - tokens).catch(() => undefined)
    }
  }

  async #spend(tokens: number): Promise<void> {
    this.#spentTokens += tokens
    await this.#host.keep(this.#rowKey, encodeValue([this.#day, this.#spentTokens]))
  }
}
