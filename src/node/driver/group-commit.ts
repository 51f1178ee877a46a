/**
 * Group commit: all pending writes go to the store in one batch while the next batch accumulates. This class owns the
 * single write in flight, the callers that wait for it, and the retries when the disk is full.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { satisfiesDurability, type Batch, type Store } from '../../store/store-interface.ts'
import type { Durability } from '../../base/row-interfaces.ts'

/** A batch that the store has accepted. */
export interface Commit {
  /** The batch number. A sync without new rows repeats the number of the last batch. */
  readonly batch: number
  readonly durability: Durability
  readonly fromMs: number
  readonly tookMs: number
}

export interface GroupCommitHost {
  readonly replica: Replica
  readonly store: Store
  now(): number
  /** Called when the store has this batch. `durable` means that it was synced, together with all earlier batches. */
  stored(batch: number, durable: boolean): void
  /** Called when everything in the store has been synced. */
  synced(): void
  committed(commit: Commit): void
  /**
   * Called when the store starts or stops rejecting writes. When it starts, `error` is the reason. When it accepts
   * writes again, `error` is undefined.
   */
  storeRejecting(error: SkeinError | undefined): void
  /**
   * Whether the next batch should be synced, because some outgoing data may be sent to peers only once it is on disk.
   */
  readonly awaitsDisk: boolean
  /** Whether this node has links to peers, which are waiting for its writes. */
  readonly linked: boolean
  /** Whether an exchange with peers is blocked until a batch is stored. */
  readonly awaitsStore: boolean
  /** Whether batches written with `os` durability must be synced to disk later. False on a node without peers. */
  readonly syncs: boolean
}

/** Delay between attempts to write a batch to a full disk. It doubles up to the maximum. */
const retryFirstMs = 100
const retryMaxMs = 5_000
/**
 * If at least this many writers wait for one batch, they are split into two groups that are notified one tick apart.
 * The groups' next writes then go into separate batches, so that one batch can be prepared while the other is being
 * written. See `#commit`. Untuned.
 */
const minWaitersToSplit = 16
/**
 * The threshold for pipelining. If at least this many writers are notified at once, their next writes are prepared as a
 * batch while the store is still busy with the previous batch. Untuned.
 */
const minWaitersToPipeline = 8
/**
 * How long a batch may accumulate writes if no caller is waiting for it. Fewer, larger batches leave more CPU for other
 * work. Untuned: the delay is short compared with a network hop.
 */
const idleMs = 5
/**
 * How long a batch may accumulate if it holds only deltas received from peers. This can be longer than `idleMs`,
 * because the peers already have these deltas. Measured at 50 writes per second, the delay saves a receiving node a
 * quarter of its CPU time, compared with storing each delta separately. Untuned.
 */
const receivedMs = 100
/**
 * A batch of this size is written without further delay, because writing it takes about as long as the delay would.
 * Untuned.
 */
const idleBytes = 262_144
/**
 * How long a batch written with `os` durability may stay unsynced on a node with peers. Peers rely on what this node
 * has on disk, so the sync cannot wait indefinitely. Untuned: a few gossip rounds.
 */
const syncEveryMs = 1_000

const rank: Readonly<Record<Durability, number>> = { memory: 0, os: 1, disk: 2 }

export function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

/** A batch that has been taken from the replica but not yet passed to the store. */
interface PreparedBatch {
  readonly number: number
  readonly durability: Durability
  readonly batch: Batch
}

interface InFlightBatch extends PreparedBatch {
  /** True once the store has the batch; false if the node was closed before the store accepted it. */
  readonly written: Promise<boolean>
}

/**
 * The callers that wait for one batch. They are split into two halves, each with its own promise, so that one half can
 * be notified before the other.
 */
class Waiters {
  readonly batch: number
  count = 0
  readonly #halves: PromiseWithResolvers<void>[] = []

  constructor(batch: number) {
    this.batch = batch
  }

  join(): Promise<void> {
    return (this.#halves[this.count++ % 2] ??= Promise.withResolvers()).promise
  }

  notifyHalf(): void {
    this.#halves[0]?.resolve()
  }

  notify(): void {
    for (const { resolve } of this.#halves) resolve()
  }

  fail(error: SkeinError): void {
    for (const { reject } of this.#halves) reject(error)
  }
}

export class GroupCommit {
  readonly #host: GroupCommitHost
  readonly #replica: Replica
  readonly #store: Store
  #state: 'open' | 'closing' | 'closed' = 'open'
  /** Why the store is rejecting the batch in flight. This may be temporary, as with a full disk. */
  #transientError: SkeinError | undefined
  /** Called when the store rejects a write, so that `begin` can stop waiting. */
  #onRejected: (() => void) | undefined
  /** The error that has permanently stopped writing. */
  #fatalError: SkeinError | undefined
  #committing: Promise<void> | undefined
  /** The strongest durability requested for the accumulating batch. */
  #requested: Durability = 'memory'
  /** The number of writes in the batch that is currently accumulating. */
  #writes = 0
  /** Whether the previous batch had at most one write. */
  #isSingleWriter = true
  #stored = 0
  /** The number of the last batch that was, or is being, written with `disk` durability. */
  #synced = 0
  /** The next batch, prepared while the store writes the current batch. */
  #ready: PreparedBatch | undefined
  /** The callers waiting for batches in flight and for the accumulating one. */
  #waiting: Waiters[] = []
  #retry: { timer: NodeJS.Timeout; wake: () => void } | undefined
  #syncTimer: NodeJS.Timeout | undefined
  #idleTimer: NodeJS.Timeout | undefined
  #idleFor = 0
  /** Whether `close` has stored every write that preceded it. */
  #isClosedCleanly = false

  constructor(host: GroupCommitHost) {
    this.#host = host
    this.#replica = host.replica
    this.#store = host.store
  }

  /** Why writes are rejected, temporarily or permanently. */
  get rejection(): SkeinError | undefined {
    return this.#fatalError ?? this.#transientError
  }

  /** Stops all writing permanently, because the in-memory state or the disk can no longer be trusted. */
  abort(error: SkeinError): void {
    this.#fatalError ??= error
    this.#fail(this.#fatalError)
  }

  /** The last batch that the store has. */
  get lastStored(): number {
    return this.#stored
  }

  /** Whether there are writes that the store does not have yet. */
  get isWaiting(): boolean {
    return this.#stored < this.#last
  }

  /**
   * The number of bytes that are not stored yet. The replica's own count is updated slightly after a batch has been
   * stored, so it is overridden with zero when the store already has everything. It is also zero after a clean close:
   * deltas that peers sent meanwhile were never acknowledged, so the node will fetch them again.
   */
  get waitingBytes(): number {
    return this.isWaiting && !this.#isClosedCleanly ? this.#replica.waitingBytes : 0
  }

  /**
   * Registers a write and its requested durability. If the store cannot provide that durability, the store's highest
   * level is used. This applies only to the node's internal writes, because an application's write with an unsupported
   * durability has already been rejected.
   */
  request(requested: Durability): void {
    const best = this.#store.supports.durability
    const durability = satisfiesDurability(best, requested) ? requested : best
    if (rank[durability] > rank[this.#requested]) this.#requested = durability
    this.#writes++
  }

  /**
   * Returns the number of a batch to wait for. Once that batch is stored, all data that is readable now has reached the
   * given durability. Requests a sync if one is needed.
   */
  batchToAwait(space: Space, durability: Durability): number {
    if (!this.#replica.dirty) {
      const last = this.#replica.batch - 1
      if (durability !== 'disk' || this.#synced >= last) return last
      // The last batch was written without a sync. Mark the space as changed to force a new batch; syncing that batch
      // also syncs the earlier ones.
      space.touch()
    }
    this.request(durability)
    return this.#replica.batch
  }

  whenStored(batch: number): Promise<void> {
    if (batch <= this.#stored) return Promise.resolve()
    if (this.#state === 'closed') return Promise.reject(new SkeinError('closed', 'the node is closed'))
    if (this.#fatalError !== undefined) return Promise.reject(this.#fatalError)
    for (const waiters of this.#waiting) if (waiters.batch === batch) return waiters.join()
    const waiters = new Waiters(batch)
    this.#waiting.push(waiters)
    this.kick()
    return waiters.join()
  }

  /** Resolves when every write so far has reached its requested durability. */
  async flush(): Promise<void> {
    await this.whenStored(this.#last)
  }

  /** The batch that contains the latest write. */
  get #last(): number {
    return this.#replica.dirty ? this.#replica.batch : this.#replica.batch - 1
  }

  /**
   * Starts a commit if there are changes to store or sync. The commit starts at once, or after a short delay if the
   * batch holds only deltas from peers.
   */
  kick(): void {
    // Do nothing if a commit is already running or the store is rejecting writes. A running commit retries transient
    // errors itself, and a permanent error must not be retried.
    if (this.#state === 'closed' || this.#committing !== undefined || this.rejection !== undefined) return
    if (this.#replica.dirty) {
      const delayMs = this.#delayMs
      if (delayMs === 0) this.#start()
      else this.#startIn(delayMs)
    } else if (this.#host.awaitsDisk && this.#synced < this.#stored && this.#store.supports.durability === 'disk')
      void this.sync()
  }

  /** How long the batch may accumulate before it is written. */
  get #delayMs(): number {
    const { linked, awaitsDisk, awaitsStore } = this.#host
    const isUrgent = awaitsDisk || this.#state === 'closing' || this.#replica.waitingBytes > idleBytes
    // Do not delay a batch with local writes, because they are sent to peers only once they are stored.
    if (!linked || isUrgent || this.#writes > 0 || this.#waiting.length > 0) return 0
    return awaitsStore ? idleMs : receivedMs
  }

  #startIn(ms: number): void {
    if (this.#idleTimer !== undefined) {
      if (ms >= this.#idleFor) return
      clearTimeout(this.#idleTimer)
    }
    this.#idleFor = ms
    this.#idleTimer = setTimeout(() => {
      this.#idleTimer = undefined
      if (this.#replica.dirty && this.#state !== 'closed') this.#start()
    }, ms)
  }

  #start(): void {
    this.#committing ??= this.#accumulate()
      .then(() => this.#commit())
      .catch(this.#onError)
      .finally(() => {
        this.#committing = undefined
        if (this.rejection === undefined) this.kick()
      })
  }

  readonly #onError = (error: unknown): void => {
    const isSkeinError = error instanceof SkeinError
    this.abort(isSkeinError ? error : new SkeinError('store_failed', 'group commit failed', {}, error))
    // Rethrow a programming error, which stops the process. A `SkeinError`, such as from a store that was closed early,
    // only stops writing.
    if (!isSkeinError) throw error
  }

  /** Syncs what the store already has. */
  async sync(): Promise<void> {
    if (this.#store.supports.durability === 'disk') {
      while (this.#committing !== undefined) await this.#committing
      // While closing, no new sync begins.
      if (this.#state !== 'open') return
      const upTo = this.#stored
      this.#committing = this.#write({ batch: this.#store.batch(), durability: 'disk', number: upTo })
        .then((isWritten) => {
          if (!isWritten) return
          this.#synced = Math.max(this.#synced, upTo)
          this.#host.synced()
        })
        .finally(() => {
          this.#committing = undefined
          if (this.rejection === undefined) this.kick()
        })
      await this.#committing
    } else this.#host.synced()
  }

  /**
   * Syncs the data that the store held when it was opened, since peers will rely on that data being on disk. If the
   * disk is full, this method returns while the sync is retried in the background, because the node can still serve
   * reads.
   */
  async begin(): Promise<void> {
    const rejected = new Promise<void>((resolve) => {
      this.#onRejected = resolve
    })
    await Promise.race([this.sync(), rejected])
  }

  /** Waits for all writes so far, then rejects the callers that still wait. */
  async close(): Promise<void> {
    this.#state = 'closing'
    clearTimeout(this.#syncTimer)
    clearTimeout(this.#idleTimer)
    this.#retry?.wake()
    try {
      // After a permanent rejection, there is nothing left to try.
      if (this.rejection === undefined) this.kick()
      const last = this.#last
      // Wait until all writes made before this call are stored, which may take a further batch after the current one.
      // Do not wait for deltas that peers send later.
      do await this.#committing
      while (this.#committing !== undefined && this.#stored < last)
      this.#isClosedCleanly = this.#stored >= last
    } finally {
      this.#state = 'closed'
      this.#fail(new SkeinError('closed', 'the node was closed before this write was stored', {}, this.rejection))
    }
  }

  /**
   * Waits one event loop tick, so that all writes of that tick share a batch. The wait is skipped if the previous batch
   * had at most one write, which suggests a single writer. Waiting would gain nothing then, because the writes that one
   * writer makes without an `await` already share a batch.
   */
  #accumulate(): Promise<void> {
    return this.#isSingleWriter ? Promise.resolve() : nextTurn()
  }

  /**
   * Writes batches back to back while there is work. The next batch is submitted before the callers of the previous
   * batch are notified, so that they make their next writes while the store is busy.
   *
   * If many callers waited for the same batch, they are notified in two halves. From then on the halves alternate: one
   * half fills a batch while the store writes the other half's batch.
   */
  async #commit(): Promise<void> {
    let inFlight = this.#hasWork ? this.#begin() : undefined
    while (inFlight !== undefined) {
      const { number, durability, written } = inFlight
      if (!(await written)) return
      const isDurable = durability === 'disk' || !this.#host.syncs || this.#store.supports.durability !== 'disk'
      const ready = this.#ready
      this.#ready = undefined
      inFlight = ready !== undefined && this.#fatalError === undefined ? this.#send(ready) : undefined
      this.#stored = number
      if (this.#isSingleWriter && inFlight === undefined && !this.#host.linked) await this.#notifyEarly()
      this.#host.stored(number, isDurable)
      if (!isDurable) this.#syncSoon()
      const completed = this.#waiting.filter((waiters) => waiters.batch <= this.#stored)
      this.#waiting = this.#waiting.filter((waiters) => waiters.batch > this.#stored)
      if (inFlight === undefined && this.#isDue) inFlight = this.#begin()
      if (inFlight === undefined && completed.some(({ count }) => count >= minWaitersToSplit)) {
        for (const waiters of completed) waiters.notifyHalf()
        await nextTurn()
        if (this.#hasWork) inFlight = this.#begin()
      }
      for (const waiters of completed) waiters.notify()
      if (inFlight !== undefined) {
        const count = completed.reduce((sum, waiters) => sum + waiters.count, 0)
        if (count < minWaitersToPipeline) continue
        // `nextTick` lets the callers that were just notified make their next writes before the batch is prepared.
        process.nextTick(this.#prepareNext, number, count)
        continue
      }
      if (completed.length === 0) continue
      await this.#accumulate()
      if (this.#hasWork) inFlight = this.#begin()
    }
  }

  /**
   * Notifies the callers that wait for the batch just stored, ahead of the node's own processing of that batch. This is
   * used when there is a single writer, and reduces its latency to little more than the disk write.
   */
  #notifyEarly(): Promise<void> {
    for (const waiters of this.#waiting) if (waiters.batch <= this.#stored) waiters.notify()
    return Promise.resolve()
  }

  /**
   * Whether there are pending writes that can still be stored. Writing may have stopped permanently during the last
   * batch.
   */
  get #hasWork(): boolean {
    return this.#replica.dirty && this.#fatalError === undefined
  }

  /** Whether there are pending writes that should not be delayed any longer. */
  get #isDue(): boolean {
    return this.#hasWork && this.#delayMs === 0
  }

  /**
   * Prepares the next batch while the store is still writing the previous one. `notified` is the number of writers that
   * were just notified. The batch is prepared only once that many new writes have arrived, because no writes can be
   * added to it afterwards.
   */
  readonly #prepareNext = (stored: number, notified: number): void => {
    if (this.#stored !== stored || this.#writes < notified || !this.#isDue) return
    try {
      this.#prune()
      if (!this.#replica.canTakeBatch) return
      this.#ready = this.#take()
      this.#ready.batch.seal()
    } catch (error) {
      this.#onError(error)
    }
  }

  #begin(): InFlightBatch {
    this.#prune()
    return this.#send(this.#take())
  }

  /**
   * Prunes the delta logs if they exceed their size limit. This runs at every commit, so that a burst of writes cannot
   * exceed the limit for long. The age limit is enforced periodically elsewhere.
   */
  #prune(): void {
    if (this.#replica.overfull) this.#replica.prune(this.#host.now())
  }

  #send(prepared: PreparedBatch): InFlightBatch {
    const written = this.#write(prepared)
    // Cancelling the timer takes tens of microseconds, so it happens while the store writes.
    clearTimeout(this.#idleTimer)
    this.#idleTimer = undefined
    return { ...prepared, written }
  }

  #take(): PreparedBatch {
    const batch = this.#store.batch()
    const mayWait = !this.#host.awaitsDisk || this.#store.supports.durability !== 'disk'
    const durability = mayWait ? this.#requested : 'disk'
    this.#requested = 'memory'
    this.#isSingleWriter = this.#writes <= 1
    this.#writes = 0
    const number = this.#replica.takeBatch(batch)
    if (durability === 'disk') this.#synced = number
    return { number, durability, batch }
  }

  /** Resolves to true once the store has the batch, or to false if the node was closed before the store accepted it. */
  async #write({ batch, durability, number }: PreparedBatch): Promise<boolean> {
    const fromMs = this.#host.now()
    const startedMs = performance.now()
    for (let waitMs = retryFirstMs; ; waitMs = Math.min(2 * waitMs, retryMaxMs)) {
      try {
        await this.#store.write(batch, durability)
        this.#setTransientError(undefined)
        this.#host.committed({ batch: number, durability, fromMs, tookMs: performance.now() - startedMs })
        return true
      } catch (error) {
        const failure =
          error instanceof SkeinError ? error : new SkeinError('store_failed', 'the store failed', {}, error)
        this.#setTransientError(failure)
        if (this.#state !== 'open') return false
        if (!failure.retryable) {
          this.abort(failure)
          return false
        }
        await new Promise<void>((wake) => {
          this.#retry = { timer: setTimeout(wake, waitMs), wake }
        })
        clearTimeout(this.#retry?.timer)
        this.#retry = undefined
      }
    }
  }

  #setTransientError(failure: SkeinError | undefined): void {
    const isChanged = this.#transientError?.code !== failure?.code
    this.#transientError = failure
    if (failure !== undefined) this.#onRejected?.()
    if (isChanged) this.#host.storeRejecting(failure)
  }

  #syncSoon(): void {
    if (this.#syncTimer !== undefined || this.#state !== 'open') return
    this.#syncTimer = setTimeout(() => {
      this.#syncTimer = undefined
      if (this.#state === 'open' && this.#synced < this.#stored) void this.sync()
    }, syncEveryMs)
    this.#syncTimer.unref()
  }

  /** Rejects all waiting callers: their writes will not become durable. */
  #fail(error: SkeinError): void {
    for (const waiters of this.#waiting) waiters.fail(error)
    this.#waiting = []
  }
}
