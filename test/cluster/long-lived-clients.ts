/**
 * Clients that stay connected to their node. Each uses `skein/client` for the whole run, with many writes in flight
 * when the node is killed, paused or stopped. They check the session guarantees: a write is applied exactly once,
 * however often its node went down; writes are applied in order; every write eventually gets a response; and a watcher
 * ends with the node's state.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import type { Prng } from '../../src/base/prng.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { connect, type SkeinClient } from '../../packages/client/index.ts'
import type { History, Outcome, Work } from './history.ts'
import type { Member } from './member.ts'
import { budgets, counters, sets, space, type Shared } from './workload.ts'

const pauseMs = 300
const mostAtOnce = 20
/** After the faults, a node answers as soon as it is dialled again, which may take 10 s. */
const answersWithinMs = 30_000
const notes = 'note-'

/** Writes that were certainly not applied. The outcome of all others is unknown. */
const refusals: readonly string[] = ['budget_exceeded', 'busy', 'closed']

export class LongLivedClient {
  readonly #name: string
  readonly #member: Member
  readonly #history: History
  readonly #chance: Prng
  readonly #client: SkeinClient
  #elements = 0
  #number = 0
  /** The registers as the watch reported them. */
  readonly #seen = new Map<string, unknown>()
  readonly #leaving = new AbortController()
  #watching: Promise<unknown> = Promise.resolve()

  private constructor(member: Member, history: History, chance: Prng, shared: Shared, client: SkeinClient) {
    this.#name = `resident-${member.index}`
    this.#member = member
    this.#history = history
    this.#chance = chance
    this.#client = client
    shared.registers.push(this.#register)
  }

  static async open(member: Member, history: History, chance: Prng, shared: Shared): Promise<LongLivedClient> {
    const node = `unix:${member.socket}`
    const client = await connect({ node, agent: 'resident', onEvent: () => undefined })
    return new LongLivedClient(member, history, chance, shared, client)
  }

  get #register(): string {
    return `${notes}${this.#name}`
  }

  /** Runs until the signal. Then all writes in flight must be answered. Returns the problems that it found. */
  async run(isOver: () => boolean): Promise<string | undefined> {
    const open = new Set<Promise<void>>()
    this.#watching = this.#watch().catch((error: unknown) => error)
    while (!isOver()) {
      for (let count = 1 + this.#chance.below(mostAtOnce); count > 0 && this.#client.pending < 500; count--) {
        const done = this.#write(this.#choose()).finally(() => open.delete(done))
        open.add(done)
      }
      await sleep(this.#chance.below(2 * pauseMs))
    }
    const late = sleep(answersWithinMs, 'late')
    const isLate = (await Promise.race([Promise.all(open), late])) === 'late'
    return isLate ? `${this.#name} still waits for ${open.size} writes: ${this.#client.state}` : undefined
  }

  async #watch(): Promise<void> {
    const here = this.#client.space(space)
    for await (const event of here.watch({ prefix: notes, signal: this.#leaving.signal })) {
      if (event.kind === 'change') this.#seen.set(event.key, (await here.register(event.key).get()).value)
      else for await (const { key, value } of here.entries({ prefix: notes })) this.#seen.set(key, value)
    }
  }

  /** After all nodes are equal: whether the watch reported everything. */
  async missed(): Promise<string | undefined> {
    const here = this.#client.space(space)
    let missed: string[] = []
    for (const untilMs = performance.now() + answersWithinMs; performance.now() < untilMs; await sleep(100)) {
      missed = []
      for await (const { key, value } of here.entries({ prefix: notes })) {
        if (this.#seen.get(key) !== value)
          missed.push(`${key} is ${JSON.stringify(value)}, not ${JSON.stringify(this.#seen.get(key))}`)
      }
      if (missed.length === 0) break
    }
    this.#leaving.abort()
    const failure = await this.#watching
    if (failure !== undefined) missed.push(inspect(failure))
    return missed.length === 0 ? undefined : `${this.#name} watches, and was not told: ${missed.join(', ')}`
  }

  async close(): Promise<void> {
    await this.#client.close({ timeoutMs: 0 })
  }

  #choose(): Work {
    const chance = this.#chance
    const choice = chance.below(100)
    if (choice < 35) return { f: 'add', key: chance.pick(sets), element: `${this.#name}.${++this.#elements}` }
    if (choice < 70) return { f: 'incr', key: chance.pick(counters), by: 1 + chance.below(5) }
    if (choice < 95) return { f: 'write', key: this.#register, number: ++this.#number, session: this.#name }
    if (choice < 97) return { f: 'grant', key: chance.pick(budgets), amount: 1 + chance.below(8) }
    return { f: 'spend', key: chance.pick(budgets), amount: 1 + chance.below(8) }
  }

  async #write(work: Work): Promise<void> {
    const { index, life } = this.#member
    const id = this.#history.invoke(this.#name, index, life, work)
    let outcome: Outcome = 'ok'
    let why: string | undefined
    try {
      await this.#send(work)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      why = error.code
      outcome = refusals.includes(error.code) ? 'fail' : 'info'
    }
    this.#history.end(id, outcome, why === undefined ? {} : { why })
  }

  #send(work: Work): Promise<unknown> {
    const here = this.#client.space(space)
    switch (work.f) {
      case 'add':
        return here.set(work.key).add(work.element).durable
      case 'incr':
        return here.counter(work.key).incr(work.by).durable
      case 'write':
        return here.register(work.key).set(work.number).durable
      case 'grant':
        return here.budget(work.key).grant(work.amount).durable
      case 'spend':
        return here.budget(work.key).spend(work.amount).durable
      default:
        throw new Error(`a resident does not ${work.f}`)
    }
  }
}
