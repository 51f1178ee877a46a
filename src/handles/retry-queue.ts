/**
 * Lets the rejected transactions of one client or embedded node run again one at a time, if they share an entry that one
 * of them writes. Together, all but one would be rejected again, and on a client's stream the one whose turn has come
 * would wait behind the commits of the others. The queue only saves work: every commit is checked all the same.
 */
import { afterTick, type Timer } from '../base/async/timers.ts'
import { joinKeys, TurnQueue, type TurnKeys } from '../base/collections/turn-queue.ts'
import { limits } from '../base/limits.ts'

/** Transactions share a queue if both fields are equal. */
export interface RetryScope {
  readonly owner: object
  readonly name: string
}

/** A function that takes longer is *slow*, such as one that calls a model. Slow ones have a queue of their own. */
const maxQuickRunMs = 250
/** A run that takes this many times as long as the last, plus `maxQuickRunMs`, no longer holds the others up. */
const overrunFactor = 3
const maxCommitHoldMs = 2_000
/** After so many lost runs, a transaction goes to the end of the queue. */
const maxRunsInPlace = 3
const maxHotEntries = 64

/** Only the queues that are not empty. */
const queues = new WeakMap<object, Map<string, TurnQueue<RetryPlace>>>()
/**
 * The entries on which the last transaction had to run again before it could write, oldest first. The next one queues at
 * once, which saves it a run. The losers of a single race do not count: they learn the outcome sooner without a turn.
 */
const hotEntries = new WeakMap<object, Set<string>>()

class RetryPlace implements TurnKeys {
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
    const byName = queues.getOrInsertComputed(scope.owner, () => new Map())
    this.#queue = byName.getOrInsertComputed(scope.name, () => new TurnQueue())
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

  /** Returns the keys of the first transactions that wait only for this one, or for each other. */
  followers(): TurnKeys {
    const chain = new Set<RetryPlace | undefined>([this])
    const isInChain = (key: string): boolean => chain.has(this.#queue?.firstFor(key))
    const followers: RetryPlace[] = []
    let keyCount = 0
    for (const rival of this.#queue?.rivalsOf(this) ?? []) {
      if (chain.has(rival)) continue
      chain.add(rival)
      keyCount += rival.written.length + rival.read.length
      if (keyCount > limits.followerKeys || !rival.written.every(isInChain)) break
      followers.push(rival)
    }
    return joinKeys(followers)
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

/** The way of one transaction through the queues. */
export class Retries {
  readonly #scope: RetryScope
  #runMs = 0
  #place: RetryPlace | undefined
  #isInSlowQueue = false
  #runsInPlace = 0
  /**
   * The place of a slow transaction among the quick ones, once it has lost a run in its own queue. They wait for one run
   * only. If that is lost too, they are not the cause.
   */
  #shield: RetryPlace | undefined

  constructor(scope: RetryScope) {
    this.#scope = scope
  }

  get #isSlow(): boolean {
    return this.#runMs >= maxQuickRunMs
  }

  /** Takes note of a run that has read. Returns a promise if its commit must wait for other transactions. */
  ran(run: { keys(): TurnKeys }, runMs: number): Promise<void> | undefined {
    this.#runMs = runMs
    // In a burst, the first runs of quick functions seem slow.
    if (this.#place !== undefined && this.#isInSlowQueue && !this.#isSlow) {
      this.leave()
      this.#join(run.keys())
    }
    const hot = hotEntries.get(this.#scope.owner)
    if (hot !== undefined && this.#place === undefined && this.#namesOf(run.keys()).some((name) => hot.has(name)))
      this.#join(run.keys())
    this.#place ??= RetryPlace.ifContended(this.#chooseQueue(), run)
    return this.#place?.reached
  }

  /** Returns the commit's `PlannedWrite.retry`. No node keeps a turn for as long as a slow function runs. */
  committing(hasWrites: boolean): TurnKeys | undefined {
    const place = this.#place
    if (place === undefined) return undefined
    const retry = this.#isSlow ? undefined : place.followers()
    // The losers of a race, which now decline, can have their reads checked together.
    if (place.written.length > 0 && !hasWrites) this.leave()
    else this.#leaveAfter(maxCommitHoldMs)
    return retry
  }

  /** Resolves when the function may run again. */
  async rejected(keys: TurnKeys): Promise<void> {
    this.#shield?.leave()
    if (this.#place?.isHeld !== true || this.#isInSlowQueue !== this.#isSlow || this.#runsInPlace === maxRunsInPlace) {
      this.#place?.leave()
      await this.#join(keys).reached
    } else if (this.#isSlow && this.#runsInPlace > 0 && this.#shield === undefined)
      await (this.#shield = new RetryPlace(this.#scope, keys)).reached
    this.#runsInPlace++
    // The runs of an embedded node need no I/O, and would otherwise block the event loop.
    await new Promise<void>((resolve) => afterTick(resolve))
    this.#leaveAfter(maxQuickRunMs + overrunFactor * this.#runMs)
  }

  committed(run: { keys(): TurnKeys }): void {
    if (this.#place === undefined) return
    const { owner } = this.#scope
    const hot = hotEntries.get(owner) ?? new Set<string>()
    for (const name of this.#namesOf(this.#place)) hot.delete(name)
    if (this.#runsInPlace > 0) for (const name of this.#namesOf(run.keys())) hot.add(name)
    for (const name of hot) if (hot.size > maxHotEntries) hot.delete(name)
    if (hot.size === 0) hotEntries.delete(owner)
    else hotEntries.set(owner, hot)
  }

  leave(): void {
    this.#place?.leave()
    this.#shield?.leave()
  }

  #join(keys: TurnKeys): RetryPlace {
    this.#runsInPlace = 0
    return (this.#place = new RetryPlace(this.#chooseQueue(), keys))
  }

  #leaveAfter(ms: number): void {
    this.#place?.leaveAfter(ms)
    this.#shield?.leaveAfter(ms)
  }

  #namesOf({ written }: TurnKeys): string[] {
    return written.map((key) => `${this.#scope.name}/${key}`)
  }

  #chooseQueue(): RetryScope {
    this.#isInSlowQueue = this.#isSlow
    return this.#isSlow ? { ...this.#scope, name: `slow/${this.#scope.name}` } : this.#scope
  }
}
