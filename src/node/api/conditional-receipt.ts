/** The receipt of a conditional write, which may have to wait for its turn before it is applied. */
import { AwaitableWrite } from '../../base/async/awaitable-write.ts'
import { isFields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { invalidOption } from '../../crdt/handles/write-settings.ts'
import type { ReachOptions } from '../fleet/replication-progress.ts'
import type { Turn } from '../hooks.ts'
import type { Receipt } from './receipt.ts'

/**
 * Runs `write` in its turn. Throws at once if this node already knows that it must reject the write. `keepArguments` is
 * called before the write waits, because the caller may then change what it passed.
 */
export function writeInTurn<Result>(
  turn: Turn | undefined,
  write: () => Receipt<Result>,
  keepArguments?: () => void,
): Receipt<Result> {
  const writeNow = (): Receipt<Result> => {
    let receipt: Receipt<Result> | undefined
    try {
      return (receipt = write())
    } finally {
      turn?.end(receipt?.changed === true)
    }
  }
  const writeLater = async (first: Promise<void>): Promise<Applied<Result>> => {
    for (let pause: Promise<void> | undefined = first; pause !== undefined; pause = turn?.wait()) await pause
    return { receipt: writeNow() }
  }
  const pause = turn?.wait()
  if (pause !== undefined) keepArguments?.()
  const applied = pause === undefined ? Promise.resolve({ receipt: writeNow() }) : writeLater(pause)
  return new ConditionalReceipt(applied, turn) satisfies Pick<
    Receipt<Result>,
    PublicMember
  > as unknown as Receipt<Result>
}

type PublicMember = Exclude<keyof Receipt, 'dot'>

/** A promise must not resolve with the receipt itself, which it would await. */
interface Applied<Result> {
  readonly receipt: Receipt<Result>
}

/**
 * Its properties throw until the write has been awaited, even if it was applied at once. Code that reads them earlier
 * would otherwise work on a single node, and fail in a fleet.
 */
class ConditionalReceipt<Result> extends AwaitableWrite<Result> {
  readonly #applied: Promise<Applied<Result>>
  readonly #turn: Turn | undefined
  #receipt: Receipt<Result> | undefined
  #durable: Promise<void> | undefined

  constructor(applied: Promise<Applied<Result>>, turn: Turn | undefined) {
    super()
    this.#applied = applied
    this.#turn = turn
  }

  get result(): Result {
    return this.#require('result').result
  }

  get changed(): boolean {
    return this.#require('changed').changed
  }

  get version(): string {
    return this.#require('version').version
  }

  get confirmed(): boolean {
    this.#require('confirmed')
    return this.#turn?.isConfirmed ?? true
  }

  get durable(): Promise<void> {
    return (this.#durable ??= this.#applied.then(({ receipt }) => (this.#receipt = receipt).durable))
  }

  protected outcome(): Promise<Result> {
    return this.durable.then(() => this.result)
  }

  async reached(options?: ReachOptions): Promise<readonly string[]> {
    this.#receipt = (await this.#applied).receipt
    return this.#receipt.reached(options)
  }

  #require(property: string): Receipt<Result> {
    if (this.#receipt !== undefined) return this.#receipt
    throw invalidOption(
      `await this write before reading its ${property}: a conditional write waits for its turn, unless it has the setting local`,
    )
  }
}

/** Copies the plain containers in arguments, in the order of their fields. The write rejects or accepts the rest. */
export function copyArguments<T>(args: T): T {
  // A value that exceeds these limits is invalid, and may be cyclic.
  let itemsLeft: number = limits.deltaBytes
  const copy = (value: unknown, depth: number): unknown => {
    if (depth > 2 * limits.valueDepth || itemsLeft-- < 0) return value
    if (value instanceof Uint8Array) return Uint8Array.from(value)
    if (Array.isArray(value)) return value.map((item) => copy(item, depth + 1))
    if (!isFields(value)) return value
    return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, copy(field, depth + 1)]))
  }
  return copy(args, 0) as T
}
