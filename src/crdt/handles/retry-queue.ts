/**
 * Lets the rejected transactions of one client or embedded node run again one at a time, if they share an entry that one
 * of them writes. Together, all but one would be rejected again, and on a client's stream the reads of the one whose turn
 * has come would wait behind the commits of the others. The queue only saves work: every commit is checked all the same.
 */
import type { Timer } from '../../base/async/timers.ts'
import { TurnQueue, type TurnKeys } from '../../base/collections/turn-queue.ts'

/** Transactions share a queue if both fields are equal. */
export interface RetryScope {
  readonly owner: object
  readonly name: string
}

/** Only the queues that are not empty. */
const queues = new WeakMap<object, Map<string, TurnQueue<RetryPlace>>>()

export class RetryPlace implements TurnKeys {
  readonly written: readonly string[]
  readonly read: readonly string[]
  readonly #scope: RetryScope
  readonly #reached = Promise.withResolvers<void>()
  #queue: TurnQueue<RetryPlace> | undefined
  #timer: Timer | undefined

  /** Joins the end of the queue. */
  constructor(scope: RetryScope, { written, read }: TurnKeys) {
    this.written = written
    this.read = read
    this.#scope = scope
    const byName = queues.get(scope.owner) ?? new Map<string, TurnQueue<RetryPlace>>()
    this.#queue = byName.get(scope.name) ?? new TurnQueue()
    queues.set(scope.owner, byName.set(scope.name, this.#queue))
    this.#queue.add(this)
    RetryPlace.#advance(this.#queue)
  }

  /** Joins the queue only if another transaction is in the way. */
  static ifContended(scope: RetryScope, run: { keys(): TurnKeys }): RetryPlace | undefined {
    const isContended = queues.get(scope.owner)?.get(scope.name)?.wouldBlock(run.keys()) === true
    return isContended ? new RetryPlace(scope, run.keys()) : undefined
  }

  static #advance(queue: TurnQueue<RetryPlace>): void {
    for (const place of queue.takeUnblocked()) place.#reached.resolve()
  }

  /** Resolves when no earlier transaction is in the way. */
  get reached(): Promise<void> {
    return this.#reached.promise
  }

  get isHeld(): boolean {
    return this.#queue !== undefined
  }

  /** Replaces any earlier time limit. */
  leaveAfter(ms: number): void {
    clearTimeout(this.#timer)
    if (this.isHeld) this.#timer = setTimeout(() => this.leave(), ms)
  }

  leave(): void {
    const queue = this.#queue
    if (queue === undefined) return
    this.#queue = undefined
    clearTimeout(this.#timer)
    queue.remove(this)
    if (queue.isEmpty) queues.get(this.#scope.owner)?.delete(this.#scope.name)
    else RetryPlace.#advance(queue)
  }
}
