/** An agent that makes every kind of conditional write through `skein/client`, one at a time, on a fleet without faults. */
import type { SkeinClient } from '../../packages/client/index.ts'
import { SkeinError } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/prng.ts'
import type { Space } from './caller.ts'
import type { History, Result, Swap } from './history.ts'

/** No claim expires during a run. */
const claimMs = 3_600_000

interface Stamped {
  readonly stamp: string
}

const stampOf = (value: unknown): string | null => (value as Stamped | undefined)?.stamp ?? null

export class Contender {
  readonly #name: string
  readonly #node: number
  readonly #client: SkeinClient
  readonly #history: History
  readonly #random: Prng
  #stamps = 0

  constructor(name: string, node: number, client: SkeinClient, history: History, random: Prng) {
    this.#name = name
    this.#node = node
    this.#client = client
    this.#history = history
    this.#random = random
  }

  /** Takes steps on four entries under the prefix: a claim, a record, and two records that are also deleted. */
  async contend(prefix: string, steps: number, local: boolean): Promise<void> {
    const space = this.#client.space(this.#history.space).as({ local })
    const activities = [
      () => this.#holdClaim(space, `${prefix}claim`),
      () => this.#writeRecord(space, `${prefix}kept`, 0),
      () => this.#writeRecord(space, `${prefix}deleted-0`, 0.3),
      () => this.#writeRecord(space, `${prefix}deleted-1`, 0.3),
    ]
    for (let step = 0; step < steps; step++) await this.#random.pick(activities)()
  }

  async #holdClaim(space: Space, key: string): Promise<void> {
    const owner = this.#newStamp()
    const claim = space.as({ agent: owner }).claim(key)
    const held = await this.#do({ f: 'swap', via: 'acquire', key, from: null, to: owner }, async () => {
      const receipt = claim.acquire(claimMs)
      return { fence: (await receipt).fence, withoutTurn: await receipt.withoutTurn }
    })
    const fence = held?.fence
    if (fence === undefined) return
    await this.#do({ f: 'swap', via: 'release', key, from: owner, to: null }, async () => {
      await claim.release(fence)
      return {}
    })
  }

  async #writeRecord(space: Space, key: string, deletedShare: number): Promise<unknown> {
    const stamp = this.#newStamp()
    const swap = (via: Swap['via'], from: string | null, send: () => Pick<Receipt, 'withoutTurn'>): Promise<unknown> =>
      this.#do({ f: 'swap', via, key, from, to: via === 'delete' ? null : stamp }, async () => ({
        withoutTurn: await send().withoutTurn,
      }))
    const via = this.#random.pick(['create', 'basedOn', 'transact', 'update', 'update(fn)'] as const)
    if (via === 'create') return swap(via, null, () => space.as({ basedOn: '' }).record(key).set({ stamp }))
    const read = await space.record(key).get()
    const from = stampOf(read.value)
    const based = space.as({ basedOn: { [key]: read.version } })
    if (from !== null && this.#random.chance(deletedShare)) return swap('delete', from, () => based.delete(key))
    switch (via) {
      case 'basedOn':
        return swap(via, from, () => based.record(key).set({ stamp }))
      case 'transact':
        return swap(via, from, () => based.transact((tx) => void tx.record(key).set({ stamp })))
      case 'update':
        return swap(via, from, () => ({ withoutTurn: read.update({ stamp }).then(({ withoutTurn }) => withoutTurn) }))
      case 'update(fn)': {
        // Each attempt is a write of its own. The caller sees no rejection, so only the last one has an outcome.
        let id = 0
        const { withoutTurn } = await read.update((value) => {
          id = this.#invoke({ f: 'swap', via, key, from: stampOf(value), to: stamp })
          return { stamp }
        })
        return this.#history.end(id, 'ok', { result: { withoutTurn } })
      }
    }
  }

  async #do(work: Swap, call: () => Promise<Result>): Promise<Result | undefined> {
    const id = this.#invoke(work)
    try {
      const result = await call()
      this.#history.end(id, 'ok', { result })
      return result
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      const { code, details } = error
      const found = code === 'claim_held' ? String(details['holder']) : stampOf(details['value'])
      this.#history.end(id, 'fail', { reason: code, result: { found } })
      return undefined
    }
  }

  #invoke(work: Swap): number {
    return this.#history.invoke(this.#name, this.#node, 1, work)
  }

  #newStamp(): string {
    return `${this.#name}.${++this.#stamps}`
  }
}

type Receipt = ReturnType<Space['delete']>
