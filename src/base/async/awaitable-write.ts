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
