import { SkeinError } from '../errors.ts'
import { checkOptions } from '../check-options.ts'

// oxlint-disable-next-line typescript/no-explicit-any -- as in `Promise`, so that a handler may declare its parameter
type RejectionHandler<Result> = ((error: any) => Result | PromiseLike<Result>) | null

/**
 * The base class of receipts, which makes `await write` wait until the write is durable, resolve with its result, and
 * throw its rejection. A receipt is not a real promise, because most writes are never awaited one by one, and a promise
 * for each would slow them down.
 */
export abstract class AwaitableWrite<Result> {
  /** Resolves with the result of the write once it is durable. */
  protected abstract outcome(): Promise<Result>

  // oxlint-disable-next-line unicorn/no-thenable -- being awaitable is the purpose of this class
  then<Fulfilled = Result, Rejected = never>(
    onFulfilled?: ((result: Result) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: RejectionHandler<Rejected>,
  ): Promise<Fulfilled | Rejected> {
    return this.outcome().then(onFulfilled, onRejected)
  }

  catch<Rejected = never>(onRejected?: RejectionHandler<Rejected>): Promise<Result | Rejected> {
    return this.outcome().catch(onRejected)
  }

  finally(onSettled?: (() => void) | null): Promise<Result> {
    return this.outcome().finally(onSettled)
  }

  /** Makes a receipt assignable to `Promise<Result>`. */
  get [Symbol.toStringTag](): string {
    return 'Receipt'
  }
}

// Implements the first half of a receipt's `reached` method, for both embedded and remote nodes. `reached` waits until
// a write is durable on its own node, and then until peers have it. The caller's timeout covers both waits, so that a
// full disk cannot block the caller indefinitely.

/** The default timeout of `reached`. It is ample for a slow disk and a few round trips. */
const defaultTimeoutMs = 10_000
/** The maximum delay of a timer. A longer delay would fire immediately. */
export const maxTimerMs: number = 2 ** 31 - 1

/** Waits for local durability, and resolves with the time that remains for waiting on other members. */
export async function awaitLocalDurability(
  durable: () => Promise<void>,
  options: { readonly peers?: unknown; readonly timeoutMs?: number; readonly signal?: AbortSignal },
): Promise<number> {
  const { timeoutMs = defaultTimeoutMs, signal } = checkOptions(options, ['peers', 'timeoutMs', 'signal'])
  if (!(timeoutMs >= 0)) throw new SkeinError('invalid_argument', 'timeoutMs must be a non-negative number')
  const startedMs = performance.now()
  const interrupted = Promise.withResolvers<never>()
  const onTimeout = (): void =>
    interrupted.reject(
      new SkeinError('replication_timeout', `the write was not locally durable after ${timeoutMs} ms`, { reached: [] }),
    )
  const abort = (): void => interrupted.reject(new SkeinError('aborted', 'the call was aborted', {}, signal?.reason))
  const timer = setTimeout(onTimeout, Math.min(timeoutMs, maxTimerMs))
  signal?.addEventListener('abort', abort, { once: true })
  if (signal?.aborted === true) abort()
  try {
    await Promise.race([durable(), interrupted.promise])
  } finally {
    clearTimeout(timer)
    signal?.removeEventListener('abort', abort)
  }
  return Math.max(0, timeoutMs - Math.floor(performance.now() - startedMs))
}
