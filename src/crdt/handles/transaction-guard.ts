/**
 * Rejects the use of a space handle inside the function of its own transaction. Such a read would not be checked, and
 * such a write would be applied by every run. The handles that `as` derives from a handle share its guard.
 */
import type { TransactionRun } from './transaction-run.ts'
import { invalidOption, type WriteSettings } from './write-settings.ts'

interface Scope {
  readonly guard: TransactionGuard
  readonly run: TransactionRun
}

interface ScopeStorage {
  run(scope: Scope, work: () => unknown): unknown
  getStore(): Scope | undefined
}

/** Browsers cannot follow a function across an `await`. */
class SynchronousStorage implements ScopeStorage {
  #scope: Scope | undefined

  run(scope: Scope, work: () => unknown): unknown {
    const outer = this.#scope
    this.#scope = scope
    try {
      return work()
    } finally {
      this.#scope = outer
    }
  }

  getStore(): Scope | undefined {
    return this.#scope
  }
}

interface Runtime {
  readonly process?: { getBuiltinModule?(name: string): { AsyncLocalStorage: new () => ScopeStorage } | undefined }
}

const asyncHooks = (globalThis as Runtime).process?.getBuiltinModule?.('async_hooks')
const scopes = new (asyncHooks?.AsyncLocalStorage ?? SynchronousStorage)()

export class TransactionGuard {
  /** Spares handles without transactions the lookup. */
  #isUsed = false

  during(run: TransactionRun, work: () => unknown): unknown {
    this.#isUsed = true
    return scopes.run({ guard: this, run }, work)
  }

  check({ local }: WriteSettings): void {
    const scope = this.#isUsed && local !== true ? scopes.getStore() : undefined
    if (scope?.guard !== this || scope.run.hasEnded) return
    throw invalidOption(
      'inside transact, every read and write must go through its argument tx; for a call that is no part of the transaction, use space.as({ local: true })',
    )
  }
}

/** Gives a class of transactions the methods that would list entries, so that their callers learn what to do instead. */
export function rejectListings(transaction: { readonly prototype: object }): void {
  for (const name of ['query', 'first', 'count', 'entries']) {
    const value = (): never => {
      throw invalidOption(
        `${name} cannot be used in a transaction, which would not notice new entries: call it beforehand, and read the entries that matter again through tx`,
      )
    }
    Object.defineProperty(transaction.prototype, name, { value })
  }
}
