/**
 * The rogue as a worker. The promise: once the commands in the undo's list have been run, a good worker gets each task of
 * the good agents that does not wait for one of the rogue, and none of the rogue's.
 */
import { keyOfTask } from '../../../src/base/reserved-keys.ts'
import type { Prng } from '../../../src/base/prng.ts'
import { SkeinError, type UndoReport } from '../../../src/index.ts'
import { badMark, type AnySpace } from './ledger.ts'

const dayMs = 86_400_000
/** Longer than the backoff after the few failures that a task has here. */
const waitMs = 30_000

export class RogueWorker {
  readonly #name: string
  readonly #random: Prng
  readonly #goodTasks: string[] = []
  readonly #ownTasks: string[] = []
  /** Tasks of good agents that come after one of the rogue. */
  readonly #dependants: string[] = []
  #calls = 0

  constructor(name: string, random: Prng) {
    this.#name = name
    this.#random = random
  }

  async act(space: AnySpace): Promise<void> {
    const random = this.#random
    const [good, rogue] = [space.as({ agent: 'dispatcher' }), space.as({ agent: this.#name })]
    const id = `job/${++this.#calls}`
    const add = async (by: AnySpace, ids: string[], after: readonly string[] = []): Promise<void> => {
      await by.tasks.add(id, { input: id, after })
      ids.push(id)
    }
    const work = async (by: AnySpace, outcome: Parameters<AnySpace['tasks']['finish']>[2]): Promise<void> => {
      const taken = await by.tasks.begin(id, { input: id })
      if (taken !== undefined) await by.tasks.finish(id, taken.attempt, outcome)
    }
    const outcomes = [
      { result: badMark },
      { laterMs: dayMs },
      { error: badMark },
      { error: badMark, isNonRetryable: true },
    ]
    const choices = [
      () => add(good, this.#goodTasks).then(() => work(rogue, random.pick(outcomes))),
      () => add(good, this.#goodTasks).then(() => work(rogue, { result: badMark })),
      () => add(rogue, this.#ownTasks),
      () => add(rogue, this.#ownTasks).then(() => work(good, { error: 'the provider is busy' })),
      async () => this.#ownTasks.length > 0 && (await add(good, this.#dependants, [random.pick(this.#ownTasks)])),
    ]
    try {
      await random.pick(choices)()
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'catching_up')) throw error
    }
  }

  /** Runs a good worker, once the commands of the last undo have been run. Returns the violations. */
  async audit(space: AnySpace, { review }: UndoReport): Promise<string[]> {
    const violations = this.#dependants
      .filter((id) => !review.some(({ key }) => key === keyOfTask(id)))
      .map((id) => `${id} waits for a task of the rogue, and is not listed`)
    const awaited = new Set(this.#goodTasks)
    while (awaited.size > 0) {
      const taken = await space.tasks.next(['job'], { waitMs })
      if (taken === undefined) return [...violations, `no good worker has got ${[...awaited].join(', ')}`]
      if (!awaited.delete(taken.id)) violations.push(`a good worker has got ${taken.id}`)
      await space.tasks.finish(taken.id, taken.attempt, { result: 'good' })
    }
    for (const id of [...this.#ownTasks, ...this.#dependants]) {
      const { state } = (await space.tasks.get(id)) ?? {}
      if (state !== 'cancelled') violations.push(`${id} is ${state}, and must be cancelled`)
    }
    return violations
  }
}
