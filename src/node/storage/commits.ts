/**
 * Group commit: all pending writes go to the store in one batch while the next batch accumulates. This class owns the
 * single write in flight, the callers that wait for it, and the retries when the disk is full.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { satisfiesDurability, type Batch, type Store } from '../../store/store.ts'
import type { Durability } from '../../base/rows.ts'

/** A batch that the store has accepted. */
export interface Commit {
  /** Its number in the replica. A sync without new rows has the number of the last batch. */
  readonly batch: number
  readonly durability: Durability
  readonly fromMs: number
  readonly tookMs: number
}

export interface CommitsHost {
  readonly replica: Replica
  readonly store: Store
  now(): number
  /** This batch is in the store. `durable`: it was synced, together with all batches before it. */
  stored(batch: number, durable: boolean): void
  /** Everything in the store was synced. */
  synced(): void
  committed(commit: Commit): void
  /** The store started rejecting writes with this error or, if it is undefined, accepts them again. */
  refusing(error: SkeinError | undefined): void
  /** Whether the next batch should be synced, because something can be sent only once it is on disk. */
  readonly awaitsDisk: boolean
  /** This node has links to peers, which wait for its writes. */
  readonly linked: boolean
  /** An exchange with peers continues only once a batch is stored. */
  readonly awaitsStore: boolean
  /** Whether batches written at `os` must be synced later. False on a node without peers. */
  readonly syncs: boolean
}

/** Delay between attempts to write a batch to a full disk. It doubles up to the maximum. */
const retryFirstMs = 100
const retryMaxMs = 5_000
/** With this many writers waiting for one batch, they are notified in two halves. Untuned. */
const minWaitersToSplit = 16
/** With this many writers notified at once, their next batch is prepared while the store writes another. Untuned. */
const minWaitersToPipeline = 8
/**
 * How long a batch accumulates while no caller waits for it, which frees the CPU for other work. Untuned: short
 * compared with a network hop.
 */
const idleMs = 5
/**
 * The same delay for a batch that holds only deltas pushed by peers, which also have them. Untuned. At 50 writes per
 * second, a node that only receives uses a quarter less CPU than if it stored each delta separately.
 */
const receivedMs = 100
/** A batch of this size is written without further delay. Untuned: writing it takes about as long as the delay. */
const idleBytes = 262_144
/**
 * How long a batch written at `os` waits for a sync on a node with peers, which rely on its disk. Untuned: a few gossip
 * rounds.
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

/** The callers that wait for one batch, in two halves. Each half shares one promise. */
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

  tellHalf(): void {
    this.#halves[0]?.resolve()
  }

  tell(): void {
    for (const { resolve } of this.#halves) resolve()
  }

  fail(error: SkeinError): void {
    for (const { reject } of this.#halves) reject(error)
  }
}

export class Commits {
  readonly #host: CommitsHost
  readonly #replica: Replica
  readonly #store: Store
  #state: 'open' | 'closing' | 'closed' = 'open'
  /** Why the store is rejecting the batch in flight. This may be temporary, as with a full disk. */
  #transientError: SkeinError | undefined
  /** Called on the first rejection. */
  #onRejected: (() => void) | undefined
  /** The error that has permanently stopped writing. */
  #fatalError: SkeinError | undefined
  #committing: Promise<void> | undefined
  /** The strongest durability requested for the accumulating batch. */
  #requested: Durability = 'memory'
  /** The number of writes in the accumulating batch, and whether the last batch had at most one. */
  #writes = 0
  #isSingleWriter = true
  #stored = 0
  /** The last batch that was, or is being, written at `disk`. */
  #synced = 0
  /** The next batch, prepared while the store writes the current batch. */
  #ready: PreparedBatch | undefined
  /** The callers waiting for batches in flight and for the accumulating one. */
  #waiting: Waiters[] = []
  #retry: { timer: NodeJS.Timeout; wake: () => void } | undefined
  #syncTimer: NodeJS.Timeout | undefined
  #idleTimer: NodeJS.Timeout | undefined
  #idleFor = 0

  constructor(host: CommitsHost) {
    this.#host = host
    this.#replica = host.replica
    this.#store = host.store
  }

  /** Why writes are rejected, temporarily or permanently. */
  get refusal(): SkeinError | undefined {
    return this.#fatalError ?? this.#transientError
  }

  /** Stops all writing permanently, because the in-memory state or the disk can no longer be trusted. */
  refuse(error: SkeinError): void {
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

  /** Bytes not yet stored. Zero once the store has them all, even if the replica learns of that a moment later. */
  get waitingBytes(): number {
    return this.isWaiting ? this.#replica.waitingBytes : 0
  }

  /**
   * Registers a write. The node's internal writes may request more durability than the store offers, and get its best;
   * a caller's requested durability has already been validated.
   */
  want(requested: Durability): void {
    const best = this.#store.supports.durability
    const durability = satisfiesDurability(best, requested) ? requested : best
    if (rank[durability] > rank[this.#requested]) this.#requested = durability
    this.#writes++
  }

  /**
   * Returns the batch to wait for until everything readable now has this durability, and requests a sync if one is
   * needed.
   */
  settled(space: Space, durability: Durability): number {
    if (!this.#replica.dirty) {
      const last = this.#replica.batch - 1
      if (durability !== 'disk' || this.#synced >= last) return last
      // The last batch was written without a sync. The next synced batch includes it.
      space.touch()
    }
    this.want(durability)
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
   * Starts a commit if something waits for the disk: at once or, if there are only deltas from peers, after a short
   * delay.
   */
  kick(): void {
    // Outside a commit, a rejection is permanent.
    if (this.#state === 'closed' || this.#committing !== undefined || this.refusal !== undefined) return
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
    // A node's own writes are sent to peers only once they are stored, so a batch that contains some starts at once.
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
    clearTimeout(this.#idleTimer)
    this.#idleTimer = undefined
    this.#committing ??= this.#accumulate()
      .then(() => this.#commit())
      .catch(this.#onError)
      .finally(() => {
        this.#committing = undefined
        if (this.refusal === undefined) this.kick()
      })
  }

  readonly #onError = (error: unknown): void => {
    const isSkeinError = error instanceof SkeinError
    this.refuse(isSkeinError ? error : new SkeinError('store_failed', 'committing failed', {}, error))
    // A programming error stops the process. A store that was closed early does not.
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
          if (this.refusal === undefined) this.kick()
        })
      await this.#committing
    } else this.#host.synced()
  }

  /**
   * Syncs what the store had when it was opened, since peers will rely on it. On a full disk, the sync is retried like
   * any batch and this method returns anyway, because reads need no space.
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
      if (this.refusal === undefined) this.kick()
      const last = this.#last
      // Writes that arrived during the last batch or sync need one more batch. Deltas that peers still send are not
      // waited for.
      do await this.#committing
      while (this.#committing !== undefined && this.#stored < last)
    } finally {
      this.#state = 'closed'
      this.#fail(new SkeinError('closed', 'the node was closed before the disk had this write', {}, this.refusal))
    }
  }

  /**
   * Waits one event loop tick, so that all writes of that tick share a batch. A single writer is not delayed, since its
   * writes without an intervening `await` share a batch anyway.
   */
  #accumulate(): Promise<void> {
    return this.#isSingleWriter ? Promise.resolve() : nextTurn()
  }

  /**
   * Writes batches back to back while there is work. The next batch is submitted before the previous one's callers are
   * notified, so that they write while the store does. If many callers waited for the same batch, half are notified
   * first. From then on the halves alternate: one half's batch is prepared while the store writes the other's.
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
        for (const waiters of completed) waiters.tellHalf()
        await nextTurn()
        if (this.#hasWork) inFlight = this.#begin()
      }
      for (const waiters of completed) waiters.tell()
      if (inFlight !== undefined) {
        const count = completed.reduce((sum, waiters) => sum + waiters.count, 0)
        if (count < minWaitersToPipeline) continue
        // The notified callers write before this runs.
        process.nextTick(this.#prepareNext, number, count)
        continue
      }
      if (completed.length === 0) continue
      await this.#accumulate()
      if (this.#hasWork) inFlight = this.#begin()
    }
  }

  /**
   * Notifies a single writer before the node processes the stored batch, so that it waits for little more than the
   * disk.
   */
  #notifyEarly(): Promise<void> {
    for (const waiters of this.#waiting) if (waiters.batch <= this.#stored) waiters.tell()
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
   * Prepares the next batch while another is being written, once all notified callers have written again. A write that
   * comes later must wait for one more batch.
   */
  readonly #prepareNext = (stored: number, notified: number): void => {
    if (this.#stored !== stored || this.#writes < notified || !this.#isDue) return
    try {
      this.#prune()
      if (!this.#replica.mayTake) return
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
   * Enforces the size limit of the logs at every commit, so that a burst cannot exceed it for long. Their age is
   * checked periodically elsewhere.
   */
  #prune(): void {
    if (this.#replica.overfull) this.#replica.prune(this.#host.now())
  }

  #send(prepared: PreparedBatch): InFlightBatch {
    return { ...prepared, written: this.#write(prepared) }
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
          this.refuse(failure)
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
    if (isChanged) this.#host.refusing(failure)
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
