/** The receipt of a conditional write, which may have to wait for its turn before it is applied. */
import { AwaitableWrite } from '../../base/async/awaitable-write.ts'
import { isFields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { invalidOption } from '../../crdt/handles/write-settings.ts'
import type { ReachOptions } from '../fleet/replication-progress.ts'
import type { WriteTurn } from '../hooks.ts'
import type { Receipt } from './receipt.ts'

/** Rolls back a write that must run again in this turn. */
export class NeedsTurn extends Error {
  readonly turn: WriteTurn

  constructor(turn: WriteTurn) {
    super('the write must wait for its turn')
    this.turn = turn
  }
}

/** A write that has asked for another turn this often goes on without. It may choose its entries at random. Untuned. */
const maxTurns = 32

/**
 * Runs `write` in its turn. Throws at once if this node already knows that it must reject the write. With `mayWait`,
 * `write` may throw `NeedsTurn`. `keepArguments` is called before the write waits, because the caller may then change
 * what it passed.
 */
export function writeInTurn<Result>(
  firstTurn: WriteTurn | undefined,
  write: (mayWait: boolean) => Receipt<Result>,
  keepArguments?: () => void,
): Receipt<Result> {
  let turn = firstTurn
  let turns = 1
  const attempt = (): Applied<Result> | Promise<void> => {
    const pause = turn?.wait()
    if (pause !== undefined) return pause
    const mayWait = turns < maxTurns
    try {
      const receipt = write(mayWait)
      turn?.end(receipt.changed)
      return { receipt, withoutTurn: !mayWait || turn?.withoutTurn === true }
    } catch (error) {
      turn?.end(false)
      if (!(error instanceof NeedsTurn)) throw error
      ;({ turn } = error)
      turns++
      return attempt()
    }
  }
  const finish = async (first: Applied<Result> | Promise<void>): Promise<Applied<Result>> => {
    let step = first
    for (; step instanceof Promise; step = attempt()) await step
    return step
  }
  const first = attempt()
  if (first instanceof Promise) keepArguments?.()
  const receipt: Pick<Receipt<Result>, PublicMember> = new ConditionalReceipt(finish(first))
  return receipt as Receipt<Result>
}

type PublicMember = Exclude<keyof Receipt, 'dot'>

/** A promise must not resolve with the receipt itself, which it would await. */
interface Applied<Result> {
  readonly receipt: Receipt<Result>
  readonly withoutTurn: boolean
}

/**
 * Its properties throw until the write has been awaited, even if it was applied at once. Code that reads them earlier
 * would otherwise work on a single node, and fail in a fleet.
 */
class ConditionalReceipt<Result> extends AwaitableWrite<Result> {
  readonly #applied: Promise<Applied<Result>>
  #observed: Applied<Result> | undefined
  #durable: Promise<void> | undefined

  constructor(applied: Promise<Applied<Result>>) {
    super()
    this.#applied = applied
  }

  get result(): Result {
    return this.#require('result').receipt.result
  }

  get changed(): boolean {
    return this.#require('changed').receipt.changed
  }

  get version(): string {
    return this.#require('version').receipt.version
  }

  get withoutTurn(): boolean {
    return this.#require('withoutTurn').withoutTurn
  }

  get durable(): Promise<void> {
    return (this.#durable ??= this.#applied.then((applied) => (this.#observed = applied).receipt.durable))
  }

  protected outcome(): Promise<Result> {
    return this.durable.then(() => this.result)
  }

  async reached(options?: ReachOptions): Promise<readonly string[]> {
    this.#observed = await this.#applied
    return this.#observed.receipt.reached(options)
  }

  #require(property: string): Applied<Result> {
    if (this.#observed !== undefined) return this.#observed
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
