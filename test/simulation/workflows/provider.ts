/** A provider with a ledger. It fails before or after it acts, responds late, and refuses for now or for good. */
import { setTimeout as sleep } from 'node:timers/promises'
import { RejectedError } from '../../../packages/worker/index.ts'
import type { Prng } from '../../../src/base/prng.ts'

/**
 * What the provider offers for an effect: idempotency keys, nothing, a lookup, or names that the caller chooses.
 * `approved` and `mail` have keys too. The former needs an approval, and the latter has no compensation.
 */
export const kinds = ['keyed', 'plain', 'found', 'named', 'approved', 'mail'] as const
export type Kind = (typeof kinds)[number]

const faults = ['down', 'lost', 'late', 'rejected', 'refused'] as const
export type Fault = (typeof faults)[number]

export const timeoutMs = 4_000

export interface Resource {
  /** The id of the task. */
  readonly effect: string
  readonly receipt: string
  isStanding: boolean
  /** Its removal was requested. */
  isUnwanted: boolean
  /** The lowest release that was given the receipt. An earlier one does not know where the resource is. */
  release: number
  /** A worker has received the receipt, or an operator has named it. */
  isKnown: boolean
}

export function kindOf(effect: string): Kind {
  return effect.slice(0, effect.indexOf('/')) as Kind
}

export function hasKeys(kind: Kind): boolean {
  return kind === 'keyed' || kind === 'approved' || kind === 'mail'
}

export class Provider {
  faultRate: number
  /** The effects whose creation was refused for good. */
  readonly refused: Set<string> = new Set()
  readonly #ledger: Resource[] = []
  readonly #byKey = new Map<string, Resource>()
  readonly #faults: readonly Fault[]
  readonly #random: Prng
  readonly #log: (action: string, detail: string) => void

  constructor(random: Prng, log: (action: string, detail: string) => void, chosen?: readonly Fault[]) {
    this.faultRate = chosen === undefined ? random.pick([0, 0.2, 0.4, 0.6]) : 0.5
    this.#faults =
      chosen ?? random.pick([faults, faults, ['lost'], ['lost', 'late'], ['lost', 'refused'], ['down', 'rejected']])
    this.#random = random
    this.#log = log
  }

  standing(effect: string): readonly Resource[] {
    return this.#ledger.filter((resource) => resource.effect === effect && resource.isStanding)
  }

  has(receipt: string): boolean {
    return this.#ledger.some((resource) => resource.receipt === receipt && resource.isStanding)
  }

  find(effect: string, release: number): string | undefined {
    const resource = this.standing(effect).at(0)
    return resource && receiptOf(resource, release)
  }

  create(effect: string, idempotencyKey: string, release: number): Promise<string> {
    const kind = kindOf(effect)
    const named = kind === 'named' ? this.standing(effect).at(0) : undefined
    const known = hasKeys(kind) ? this.#byKey.get(idempotencyKey) : named
    return this.#call(effect, known === undefined, () => {
      if (known !== undefined) return receiptOf(known, release)
      const receipt = kind === 'named' ? effect : `${effect}#${this.#ledger.length}`
      const resource = { effect, receipt, isStanding: true, isUnwanted: false, release, isKnown: false }
      this.#ledger.push(resource)
      this.#byKey.set(idempotencyKey, resource)
      this.#log('created', receipt)
      return receipt
    })
  }

  markKnown(receipt: string): void {
    for (const resource of this.#ledger) resource.isKnown ||= resource.receipt === receipt
  }

  markUnwanted(receipt: string): void {
    for (const resource of this.#ledger) resource.isUnwanted ||= resource.receipt === receipt
  }

  remove(receipt: string, release: number): Promise<void> {
    this.markUnwanted(receipt)
    return this.#call(`undo of ${receipt}`, this.has(receipt), () => this.removeByHand(receipt, release))
  }

  removeByHand(receipt: string, release: number = Infinity): void {
    for (const resource of this.#ledger) {
      if (resource.receipt !== receipt || !resource.isStanding) continue
      // All releases know where a named resource is.
      if (resource.release > release && kindOf(resource.effect) !== 'named') continue
      resource.isStanding = false
      this.#log('removed', receipt)
    }
  }

  /** A rejection asserts that nothing has changed, so a repetition of a call that has acted is never rejected. */
  async #call<T>(subject: string, mayReject: boolean, act: () => T): Promise<T> {
    const possible = this.#faults.filter((fault) => mayReject || (fault !== 'rejected' && fault !== 'refused'))
    const fault = this.#random.chance(this.faultRate) ? this.#random.pick(possible) : undefined
    if (fault !== undefined) this.#log(`provider ${fault}`, subject)
    if (fault === 'down') throw new Error('service unavailable')
    if (fault === 'refused') this.refused.add(subject)
    if (fault === 'rejected' || fault === 'refused')
      throw new RejectedError(fault, { nonRetryable: fault === 'refused' })
    const result = act()
    await sleep(fault === 'late' ? timeoutMs + 600 : this.#random.below(1_000))
    if (fault === 'lost') throw new Error('connection reset')
    return result
  }
}

export function receiptOf(resource: Resource, release: number): string {
  resource.release = Math.min(resource.release, release)
  return resource.receipt
}
