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
import type { TestMember } from './member.ts'
import { budgets, counters, sets, space, type SharedKeys } from './workload.ts'

const pauseMs = 300
const maxWritesAtOnce = 20
/** After the faults, a node answers as soon as it is dialled again, which may take 10 s. */
const responseTimeoutMs = 30_000
const notes = 'note-'

/** Writes that were certainly not applied. The outcome of all others is unknown. */
const rejections: readonly string[] = ['budget_exceeded', 'busy', 'closed']

export class LongLivedClient {
  readonly #name: string
  readonly #member: TestMember
  readonly #history: History
  readonly #random: Prng
  readonly #client: SkeinClient
  #elements = 0
  #number = 0
  /** The registers as the watch reported them. */
  readonly #seen = new Map<string, unknown>()
  readonly #stopWatching = new AbortController()
  #watching: Promise<unknown> = Promise.resolve()

  private constructor(member: TestMember, history: History, random: Prng, shared: SharedKeys, client: SkeinClient) {
    this.#name = `long-lived-${member.index}`
    this.#member = member
    this.#history = history
    this.#random = random
    this.#client = client
    shared.registers.push(this.#register)
  }

  static async open(member: TestMember, history: History, random: Prng, shared: SharedKeys): Promise<LongLivedClient> {
    const node = `unix:${member.socket}`
    // Calls wait out every fault, so that writes are resent to the restarted node.
    const client = await connect({ node, agent: 'long-lived', timeoutMs: Infinity })
    return new LongLivedClient(member, history, random, shared, client)
  }

  get #register(): string {
    return `${notes}${this.#name}`
  }

  /** Runs until the signal. Then all writes in flight must be answered. Returns the problems that it found. */
  async run(isStopped: () => boolean): Promise<string | undefined> {
    const open = new Set<Promise<void>>()
    this.#watching = this.#watch().catch((error: unknown) => error)
    while (!isStopped()) {
      for (let count = 1 + this.#random.below(maxWritesAtOnce); count > 0 && this.#client.pending < 500; count--) {
        const done = this.#write(this.#choose()).finally(() => open.delete(done))
        open.add(done)
      }
      await sleep(this.#random.below(2 * pauseMs))
    }
    const late = sleep(responseTimeoutMs, 'late', { ref: false })
    const isLate = (await Promise.race([Promise.all(open), late])) === 'late'
    return isLate ? `${this.#name} still waits for ${open.size} writes: ${this.#client.state}` : undefined
  }

  async #watch(): Promise<void> {
    const handle = this.#client.space(space)
    for await (const event of handle.watch({ prefix: notes, signal: this.#stopWatching.signal })) {
      if (event.kind === 'change') this.#seen.set(event.key, (await handle.register(event.key).get()).value)
      else for await (const { key, value } of handle.entries({ prefix: notes })) this.#seen.set(key, value)
    }
  }

  /** After all nodes are equal: whether the watch reported everything. */
  async missed(): Promise<string | undefined> {
    const handle = this.#client.space(space)
    let missed: string[] = []
    for (const untilMs = performance.now() + responseTimeoutMs; performance.now() < untilMs; await sleep(100)) {
      missed = []
      for await (const { key, value } of handle.entries({ prefix: notes })) {
        if (this.#seen.get(key) !== value)
          missed.push(`${key} is ${JSON.stringify(value)}, not ${JSON.stringify(this.#seen.get(key))}`)
      }
      if (missed.length === 0) break
    }
    this.#stopWatching.abort()
    const failure = await this.#watching
    if (failure !== undefined) missed.push(inspect(failure))
    return missed.length === 0 ? undefined : `${this.#name} missed changes in its watch: ${missed.join(', ')}`
  }

  async close(): Promise<void> {
    await this.#client.close({ timeoutMs: 0 })
  }

  #choose(): Work {
    const random = this.#random
    const choice = random.below(100)
    if (choice < 35) return { f: 'add', key: random.pick(sets), element: `${this.#name}.${++this.#elements}` }
    if (choice < 70) return { f: 'incr', key: random.pick(counters), by: 1 + random.below(5) }
    if (choice < 95) return { f: 'write', key: this.#register, number: ++this.#number, session: this.#name }
    if (choice < 97) return { f: 'grant', key: random.pick(budgets), amount: 1 + random.below(8) }
    return { f: 'spend', key: random.pick(budgets), amount: 1 + random.below(8) }
  }

  async #write(work: Work): Promise<void> {
    const { index, run } = this.#member
    const id = this.#history.invoke(this.#name, index, run, work)
    let outcome: Outcome = 'ok'
    let reason: string | undefined
    try {
      await this.#send(work)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      reason = error.code
      outcome = rejections.includes(error.code) ? 'fail' : 'info'
    }
    this.#history.end(id, outcome, reason === undefined ? {} : { reason })
  }

  #send(work: Work): Promise<unknown> {
    const handle = this.#client.space(space)
    switch (work.f) {
      case 'add':
        return handle.set(work.key).add(work.element).durable
      case 'incr':
        return handle.counter(work.key).incr(work.by).durable
      case 'write':
        return handle.register(work.key).set(work.number).durable
      case 'grant':
        return handle.budget(work.key).grant(work.amount).durable
      case 'spend':
        return handle.budget(work.key).spend(work.amount).durable
      default:
        throw new Error(`a long-lived client does not support ${work.f}`)
    }
  }
}
