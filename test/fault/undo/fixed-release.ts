/**
 * The fixed release, which works under the names of the rogues. The promise: no undo loses any of its writes, also in the
 * entries that the rogues had damaged, or cancels its tasks.
 */
import type { Prng } from '../../../src/base/prng.ts'
import type { AnySpace, Ledger } from './ledger.ts'

export class FixedRelease {
  readonly #names: readonly string[]
  readonly #ledger: Ledger
  readonly #random: Prng
  readonly #tasks: string[] = []
  #calls = 0

  constructor(names: readonly string[], ledger: Ledger, random: Prng) {
    this.#names = names
    this.#ledger = ledger
    this.#random = random
  }

  async act(base: AnySpace): Promise<void> {
    const [ledger, random] = [this.#ledger, this.#random]
    const space = base.as({ agent: random.pick(this.#names) })
    const value = `fixed${++this.#calls}`
    const [card, counter] = [`card/${random.below(14)}`, `counter/${random.below(4)}`]
    const [set, text] = [`set/${random.below(2)}`, `text/${random.below(2)}`]
    const write = async (key: string, field: string, expected: unknown, call: PromiseLike<unknown>): Promise<void> => {
      await call
      ledger.set([key, field], expected)
    }
    await random.pick([
      () => write(`deal/${value}`, 'name', value, space.record(`deal/${value}`).set({ name: value })),
      () => write(card, value, value, space.record(card).set({ [value]: value })),
      () => write(set, value, true, space.set(set).add(value)),
      () => write(text, value, true, space.text(text).append(`${value} `)),
      async () => {
        await space.counter(counter).incr(7)
        ledger.add([counter, ''], 7)
      },
      async () => {
        await space.tasks.add(`invoice/${value}`, { input: 1 })
        this.#tasks.push(`invoice/${value}`)
      },
    ])()
  }

  /** Returns the violations. The ledger judges the entries. */
  async audit(space: AnySpace): Promise<string[]> {
    const tasks = await Promise.all(this.#tasks.map((id) => space.tasks.get(id)))
    return this.#tasks.flatMap((id, at) =>
      tasks[at]?.state === 'cancelled' ? `${id} of the fixed release is cancelled` : [],
    )
  }
}
