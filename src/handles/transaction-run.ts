/**
 * Optimistic transactions, for embedded nodes and clients. A *run* of the application's function notes the version of
 * each entry that it reads, and buffers its writes. They are then committed as one conditional write. If an entry has
 * changed meanwhile, the function runs again. A turn is kept only briefly while it runs.
 */
import { AwaitableWrite } from '../base/async/awaitable-write.ts'
import { anyVersion, splitBasedOn, type EntryVersions } from '../base/based-on-validation.ts'
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { SkeinError } from '../base/errors.ts'
import type { Arguments } from '../crdt/argument-validators.ts'
import type { TypeOperation } from '../crdt/crdt-type-interface.ts'
import { Retries, type RetryScope } from './retry-queue.ts'
import { invalidOption } from './write-settings.ts'

/** A transaction fails once it has used up both: the time since its second run began, and the runs. */
const retryTimeoutMs = 30_000
const minRuns = 5

export interface BufferedWrite {
  readonly key: string
  /** Undefined for the deletion of the entry. */
  readonly type: string | undefined
  readonly op: string
  readonly args: Arguments
}

/** Returns the form that a write has in a request. */
export function operationOf({
  key,
  type,
  op,
  args,
}: BufferedWrite): Arguments & { key: string; type?: string; op: string } {
  return { ...args, key, ...(type !== undefined && { type }), op }
}

export class TransactionRun {
  /** Empty if the function has thrown. */
  writes: BufferedWrite[] = []
  /** What the function has returned. */
  result: unknown
  failure: { readonly error: unknown } | undefined
  hasEnded = false
  /** Resolves when the function has ended. Undefined if it was synchronous. */
  readonly ended: Promise<void> | undefined
  readonly #work: (run: TransactionRun) => unknown
  /** The versions that the caller has named. Another run cannot help if one of them is stale. */
  readonly #named: EntryVersions | undefined
  #read: Map<string, string> | undefined
  /** An entry of which the function has seen two states. */
  #tornKey: string | undefined
  #pendingReads = 0
  /** When the run began, moved forward by the time for which it has waited for its node. */
  #startedMs = performance.now()
  #answeredMs = 0
  #isUsedLate = false

  /** Calls `work`, and never throws. */
  constructor(work: (run: TransactionRun) => unknown, named?: EntryVersions) {
    this.#work = work
    this.#named = named
    try {
      const result = work(this)
      if (!isPromise(result)) this.#succeed(result)
      else this.ended = Promise.resolve(result).then(this.#succeed.bind(this), this.#fail.bind(this))
    } catch (error) {
      this.#fail(error)
    }
  }

  get hasRead(): boolean {
    return this.#read !== undefined
  }

  /** The time that the function has taken so far, without its waits for the node. */
  get ownMs(): number {
    return performance.now() - this.#startedMs
  }

  again(): TransactionRun {
    return new TransactionRun(this.#work, this.#named)
  }

  checkOpen(): void {
    if (!this.hasEnded) return
    this.#isUsedLate = true
    throw invalidOption('the transaction has ended, and its handles can no longer be used')
  }

  /** Throws unless the function may read an entry of this type. */
  checkReadable(type: string): void {
    this.checkOpen()
    // Spending takes no turn, and what is left differs between nodes.
    if (type === 'budget')
      throw invalidOption('a budget cannot be read in a transaction: spend from it, which fails if too little is left')
  }

  noteRead(key: string, version: string): void {
    if (this.hasEnded) return
    const first = (this.#read ??= new Map<string, string>()).get(key)
    if (first === undefined) this.#read.set(key, version)
    else if (!isSameState(first, version)) this.#tornKey = key
  }

  /** Makes the run fail if its function returns before this read has. Writes that follow the read would be left out. */
  async awaitRead<T>(read: Promise<T>): Promise<T> {
    this.#pendingReads++
    try {
      return await read
    } finally {
      this.#pendingReads--
    }
  }

  /** Leaves a request out of `ownMs`. It may wait behind its client's commits, which does not make the function slow. */
  async awaitNode<T>(request: Promise<T>): Promise<T> {
    const sentMs = performance.now()
    const response = await request
    const nowMs = performance.now()
    this.#startedMs += nowMs - Math.max(sentMs, this.#answeredMs)
    this.#answeredMs = nowMs
    return response
  }

  /** Returns the index of the write. The caller must not change its arguments afterwards. */
  add(write: BufferedWrite): number {
    this.checkOpen()
    return this.writes.push(write) - 1
  }

  keys(): TurnKeys {
    const written = new Set(this.writes.map(({ key }) => key))
    return { written: [...written], read: [...(this.#read?.keys() ?? [])].filter((key) => !written.has(key)) }
  }

  writesTo(key: string): BufferedWrite[] {
    return this.writes.filter((write) => write.key === key)
  }

  /** Throws if the run has written the entry. For the reads that cannot show such writes. */
  checkUnwritten(key: string): void {
    if (this.writes.some((write) => write.key === key))
      throw invalidOption(`after a transaction has written ${key}, it must read that entry with get()`)
  }

  /** Returns the condition of the commit, if it has one. Throws `version_mismatch` if no state can meet it. */
  versions(): EntryVersions | undefined {
    if (this.#isUsedLate && this.failure === undefined) throw notAwaited()
    if (this.#read === undefined) return this.#named
    if (this.#tornKey !== undefined) throw changed(this.#tornKey)
    for (const [key, named] of Object.entries(this.#named ?? {})) {
      const read = this.#read.get(key)
      if (read === undefined) continue
      if (named === anyVersion ? isSameState(read, '') : !isSameState(read, named)) throw changed(key)
    }
    return { ...this.#named, ...Object.fromEntries(this.#read) }
  }

  /** Returns the key of the stale read, if that is why the commit was rejected, and another run may succeed. */
  staleKey(error: unknown): string | undefined {
    if (!(error instanceof SkeinError) || error.code !== 'version_mismatch') return undefined
    const key = String(error.details['key'])
    const read = this.#read?.get(key)
    if (read === undefined) return undefined
    if (this.#named === undefined || !Object.hasOwn(this.#named, key)) return key
    return this.#named[key] === anyVersion && !isSameState(read, '') ? key : undefined
  }

  #succeed(result: unknown): void {
    if (this.#pendingReads > 0) return this.#fail(notAwaited())
    this.result = result instanceof PendingTotal ? result.receipt : result
    this.hasEnded = true
  }

  #fail(error: unknown): void {
    this.failure = { error }
    this.writes = []
    this.hasEnded = true
  }
}

/**
 * Commits the first run whose reads are current. A run that has thrown or written nothing is committed too, without writes,
 * so that it never declines because of a stale read. Only `version_mismatch` leads to another run, because it shows that
 * nothing was applied.
 *
 * There is no backoff. The node keeps a rejected caller's place only briefly, so one that paused would starve.
 */
export async function commitWhenCurrent<Committed>(
  first: TransactionRun,
  commit: (run: TransactionRun, retry: TurnKeys | undefined) => Promise<Committed>,
  scope: RetryScope,
): Promise<Committed> {
  let endMs: number | undefined
  const retries = new Retries(scope)
  try {
    for (let run = first, runs = 1; ; run = run.again(), runs++) {
      if (run.ended !== undefined) await run.ended
      if (run.failure !== undefined && !run.hasRead) throw run.failure.error
      const reached = run.hasRead ? retries.ran(run, run.ownMs) : undefined
      if (reached !== undefined) await reached
      try {
        const committed = await commit(run, retries.committing(run.writes.length > 0))
        retries.committed(run)
        if (run.failure === undefined) return committed
      } catch (error) {
        const key = run.staleKey(error)
        if (key === undefined) throw error
        if (runs >= minRuns && performance.now() > (endMs ?? Infinity)) throw contended(key, runs, error)
        await retries.rejected(run.keys())
        endMs ??= performance.now() + retryTimeoutMs
        continue
      }
      throw run.failure.error
    }
  } finally {
    retries.leave()
  }
}

/** Stands for the result of `incr` before the commit. The function may ignore or return it, but not calculate with it. */
class PendingTotal {
  readonly receipt: object

  constructor(receipt: object) {
    this.receipt = receipt
  }

  [Symbol.toPrimitive](): never {
    throw invalidOption('in a transaction, incr does not know the total: read it with tx.counter(key).get()')
  }
}

/** The outcome of awaiting a write while its transaction's function runs. It must not wait for the commit. */
export function outcomeBeforeCommit(op: string, result: TypeOperation['result'], receipt: object): Promise<never> {
  if (result === 'total') return Promise.resolve(new PendingTotal(receipt) as never)
  return result === 'value' ? Promise.reject(notCommitted(`the result of ${op}`)) : Promise.resolve(undefined as never)
}

export function notCommitted(subject: string): SkeinError {
  return invalidOption(`${subject} is known only after the commit: keep the receipt, and await transact first`)
}

function notAwaited(): SkeinError {
  return invalidOption('the function of a transaction must await its reads and updates')
}

function changed(key: string): SkeinError {
  return new SkeinError('version_mismatch', `${key} has changed since it was read`, { key })
}

function contended(key: string, runs: number, cause: unknown): SkeinError {
  const message = `nothing was written, because an entry changed during each of ${runs} runs of the function, last ${key}: read fewer entries, do slow work beforehand, or hold a claim`
  return new SkeinError('version_mismatch', message, { key, runs }, cause)
}

function isSameState(a: string, b: string): boolean {
  return a === b || splitBasedOn(a).digest === splitBasedOn(b).digest
}

/** A function that consists of one write returns that write's receipt, and is synchronous all the same. */
export function isPromise(value: unknown): value is PromiseLike<unknown> {
  if (typeof value !== 'object' || value === null || value instanceof AwaitableWrite) return false
  return 'then' in value && typeof value.then === 'function'
}
