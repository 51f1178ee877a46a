/** The receipt of a conditional write, which may have to wait for its turn before it is applied. */
import { AwaitableWrite } from '../../base/async/awaitable-write.ts'
import { isFields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { invalidOption } from '../../handles/write-settings.ts'
import { nextTurn } from '../driver/group-commit.ts'
import type { ReachOptions } from '../fleet/replication/replication-progress.ts'
import type { WriteTurn } from '../hooks.ts'
import type { Receipt } from './receipt.ts'

/**
 * Runs `write` in its turn. Throws at once if this node already knows that it must reject the write. `keepArguments` is
 * called before the write waits, because the caller may then change what it passed.
 */
export function applyInTurn<Result>(
  turn: WriteTurn | undefined,
  write: () => Receipt<Result>,
  keepArguments?: () => void,
): Promise<Applied<Result>> {
  const pause = turn?.wait()
  if (pause !== undefined) {
    keepArguments?.()
    return pause.then(() => applyInTurn(turn, write))
  }
  let receipt: Receipt<Result> | undefined
  try {
    receipt = write()
    return Promise.resolve({ receipt, withoutTurn: turn?.withoutTurn === true, hasPeers: turn?.hasPeers })
  } finally {
    turn?.end(receipt?.dot !== undefined)
  }
}

/** Like `applyInTurn`, with a receipt for the caller. */
export function writeInTurn<Result>(
  turn: WriteTurn | undefined,
  write: () => Receipt<Result>,
  keepArguments?: () => void,
): Receipt<Result> {
  return conditionalReceipt(applyInTurn(turn, write, keepArguments))
}

export function conditionalReceipt<Result>(applied: Promise<Applied<Result>>): Receipt<Result> {
  const receipt: Pick<Receipt<Result>, PublicMember> = new ConditionalReceipt(applied)
  return receipt as Receipt<Result>
}

type PublicMember = Exclude<keyof Receipt, 'dot'>

/** A promise must not resolve with the receipt itself, which it would await. */
export interface Applied<Result> {
  readonly receipt: Receipt<Result>
  readonly withoutTurn: boolean | undefined
  readonly hasPeers?: boolean | undefined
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

  get withoutTurn(): boolean | undefined {
    return this.#require('withoutTurn').withoutTurn
  }

  /**
   * A committed delta leaves for the peers by the end of the event loop's iteration. A winner that resumed before, and
   * blocked the loop, would keep its rivals from learning that they have lost.
   */
  get durable(): Promise<void> {
    return (this.#durable ??= this.#applied.then((applied) => {
      const { durable } = (this.#observed = applied).receipt
      return applied.hasPeers === true ? durable.then(nextTurn) : durable
    }))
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
    if (itemsLeft-- < 0 || typeof value !== 'object' || depth > 2 * limits.valueDepth) return value
    if (value instanceof Uint8Array) return Uint8Array.from(value)
    if (Array.isArray(value)) return value.map((item) => copy(item, depth + 1))
    if (!isFields(value)) return value
    const fields: Record<string, unknown> = { ...value }
    for (const name of Object.keys(fields)) fields[name] = copy(fields[name], depth + 1)
    return fields
  }
  return copy(args, 0) as T
}
