/**
 * Rejects the use of a space handle inside the function of its own `transact` or `update`. Such a read would not be checked, and
 * such a write would be applied by every run. All handles that an application has on a space, from one node or
 * client, share a guard.
 */
import type { TransactionRun } from './transaction-run.ts'
import { invalidOption, type WriteSettings } from './write-settings.ts'

const rejections = {
  transact:
    'inside transact, every read and write must go through its argument tx; for a call that is no part of the transaction, use space.as({ local: true })',
  update:
    'the function of update may run again, so it must not use the space: to read or write several entries, use space.transact; for a call that may be repeated, use space.as({ local: true })',
}

interface Scope {
  readonly guard: TransactionGuard
  readonly run: TransactionRun
  readonly call: keyof typeof rejections
  /** The running function, on another space or client, inside which this one was started. */
  readonly outer: Scope | undefined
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

/** Spares programs without transactions the lookup. */
let isUsed = false

export class TransactionGuard {
  readonly #owner: object
  readonly #space: string | undefined

  /** Guards with the same owner and space act as one. */
  constructor(owner?: object, space?: string) {
    this.#owner = owner ?? this
    this.#space = space
  }

  during(run: TransactionRun, work: () => unknown, call: Scope['call'] = 'transact'): unknown {
    isUsed = true
    const current = scopes.getStore()
    return scopes.run({ guard: this, run, call, outer: current?.run.hasEnded === false ? current : undefined }, work)
  }

  check({ local }: WriteSettings): void {
    if (!isUsed || local === true) return
    for (let scope = scopes.getStore(); scope?.run.hasEnded === false; scope = scope.outer)
      if (scope.guard.#owner === this.#owner && scope.guard.#space === this.#space)
        throw invalidOption(rejections[scope.call])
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
