/** Budgets whose refills were declared on the previous version, judged by the spends that were confirmed. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { TestCluster } from '../../cluster/cluster.ts'
import type { TestMember } from '../../cluster/member.ts'
import { eventually, hangTimeoutMs, requesterOf, type Body, type Requester } from './api.ts'

const entries = '/v1/spaces/refilled/entries'
const minuteMs = 60_000
/** The callers try to spend several times as much. */
const amountPerMinute = 20
const pauseMs = 1_000

const minuteOf = (ms: number): number => Math.floor(ms / minuteMs)

export class Refills {
  readonly problems: string[] = []
  readonly #members: readonly TestMember[]
  readonly #first: Requester
  /** The number of confirmed spends, by minute. One that was made across the end of a minute is left out. */
  readonly #spent = new Map<number, number>()

  constructor(cluster: TestCluster) {
    this.#members = cluster.members
    this.#first = requesterOf(cluster.member(0))
  }

  async begin(): Promise<void> {
    await this.#apply('minutely', { op: 'refill', amount: amountPerMinute, every: '* * * * *' })
    await this.#apply('yearly', { op: 'refill', amount: 1_000, every: '0 0 1 1 *' })
    await eventually(() => this.#apply('yearly', { op: 'spend', amount: 30 }), {})
  }

  #apply(key: string, operation: Body): Promise<Body> {
    return this.#first('POST', `${entries}/${key}/ops`, { type: 'budget', ...operation })
  }

  async work(isOver: () => boolean): Promise<void> {
    const request = { body: { type: 'budget', op: 'spend', amount: 1 }, timeoutMs: hangTimeoutMs }
    const spend = async (member: TestMember): Promise<void> => {
      for (; !isOver(); await sleep(pauseMs)) {
        const minute = minuteOf(Date.now())
        this.#spent.getOrInsert(minute, 0)
        const response = await member.request('POST', `${entries}/minutely/ops`, request)
        if (response.kind === 'response' && response.status === 200 && minuteOf(Date.now()) === minute)
          this.#spent.set(minute, (this.#spent.get(minute) as number) + 1)
      }
    }
    await Promise.all(this.#members.map(spend))
  }

  /** Call this after `work`. Also lowers a refill in a period that the previous version has granted. */
  async finish(): Promise<void> {
    for (const [at, spent] of this.spentByMinute.entries()) {
      const isWhole = at > 0 && at < this.#spent.size - 1
      if (spent > amountPerMinute || (isWhole && spent === 0))
        this.problems.push(`in minute ${at}, ${spent} were spent of a refill of ${amountPerMinute}`)
    }
    if (this.spentByMinute.filter((spent) => spent > 0).length < 2) this.problems.push('no second refill was spent')
    await this.#expectAvailable(970)
    await this.#apply('yearly', { op: 'refill', amount: 100 })
    await this.#expectAvailable(70)
  }

  async #expectAvailable(available: number): Promise<void> {
    for (const request of this.#members.map(requesterOf))
      await eventually(() => request('GET', `${entries}/yearly`), { value: { available, spent: 30, overspent: 0 } })
  }

  get spentByMinute(): readonly number[] {
    return [...this.#spent.values()]
  }
}
