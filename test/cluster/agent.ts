/**
 * An agent that never rests. It uses one client for the whole run, `skein/client` or one of Python's, on several lanes at
 * once. Each lane does one of the activities in `activities.ts` and `cards.ts` after another, so calls are in flight
 * whenever a fault begins or ends.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import type { connect, SkeinClient } from '../../packages/client/index.ts'
import { errorTable, SkeinError } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/prng.ts'
import type { WatchEvent } from '../../src/index.ts'
import type { Activity, Caller, Space } from './caller.ts'
import type { TestCluster } from './cluster.ts'
import type { History, Outcome, Result, Work } from './history.ts'
import { space } from './workload.ts'

/** The maximum pause of a lane between two bursts of calls. */
const maxThinkMs = 400
/** The share of the calls that the agent aborts, and the maximum time after which it does so. */
const abortedShare = 0.03
const maxAbortMs = 40
/** After the faults, a node answers as soon as it is dialled again, which may take 10 s. */
const responseTimeoutMs = 30_000
const watchedPrefix = 'note-'

export interface AgentSettings {
  readonly number: number
  readonly name: string
  readonly connect: (options: NonNullable<Parameters<typeof connect>[0]>) => Promise<SkeinClient>
  readonly lanes: number
  /** Its nodes, in the order in which it tries them. */
  readonly nodes: readonly number[]
  /** How long a call waits for a node. */
  readonly timeoutMs: number
  readonly activities: readonly Activity[]
  /** Runs again and again on a further lane, and makes its own pauses. */
  readonly routine?: Activity
}

export class Agent implements Caller {
  readonly name: string
  readonly random: Prng
  readonly #settings: AgentSettings
  readonly #cluster: TestCluster
  readonly #history: History
  #client: SkeinClient | undefined
  /** The node of the newest connection. */
  #place = { node: 0, run: 0 }
  #state = 'disconnected'
  #names = 0
  #isStopped = false
  #lanes: Promise<unknown> = Promise.resolve()
  /** The registers as the watch reported them. */
  readonly #seen = new Map<string, unknown>()
  readonly #stopWatching = new AbortController()
  #watching: Promise<unknown> = Promise.resolve()

  constructor(settings: AgentSettings, cluster: TestCluster, history: History, random: Prng) {
    this.name = settings.name
    this.random = random
    this.#settings = settings
    this.#cluster = cluster
    this.#history = history
  }

  get client(): SkeinClient {
    if (this.#client === undefined) throw new Error(`${this.name} has not been started`)
    return this.#client
  }

  get nowMs(): number {
    return this.#history.nowMs
  }

  async start(): Promise<void> {
    const { number, lanes, nodes, timeoutMs, activities, routine } = this.#settings
    const members = nodes.map((node) => this.#cluster.member(node))
    const ids = members.map(({ id }) => id)
    this.#client = await this.#settings.connect({
      node: await Promise.all(members.map((member) => this.#cluster.clientLinks.addressOf(number, member))),
      agent: this.name,
      timeoutMs,
      onEvent: (event) => {
        this.#state = event.kind
        const member = event.kind === 'connected' ? members[ids.indexOf(event.node)] : undefined
        if (member !== undefined) this.#place = { node: member.index, run: member.run }
      },
    })
    const watch = this.client
      .space(space)
      .watch({ prefix: watchedPrefix, values: true, signal: this.#stopWatching.signal })
    this.#watching = this.#follow(watch).catch((error: unknown) => error)
    await watch.ready
    const runLane = async (): Promise<void> => {
      while (await this.think()) await this.random.pick(activities)(this)
    }
    const runRoutine = async (): Promise<void> => {
      if (routine !== undefined) while (!this.#isStopped) await routine(this)
    }
    this.#lanes = Promise.all([...Array.from({ length: lanes }, runLane), runRoutine()]).then(
      () => undefined,
      (error: unknown) => `${this.name} failed: ${inspect(error)}`,
    )
  }

  /** Ends the lanes, whose calls must all be answered. Returns the problems that it found. */
  async stop(): Promise<string[]> {
    this.#isStopped = true
    const isLate = sleep(responseTimeoutMs, undefined, { ref: false }).then(
      () => `${this.name} still waits for a call, and is ${this.#state}`,
    )
    const problem = await Promise.race([this.#lanes, isLate])
    return typeof problem === 'string' ? [problem] : []
  }

  async close(): Promise<void> {
    this.#isStopped = true
    await this.#client?.close({ timeoutMs: 0 }).catch(() => undefined)
  }

  unique(): string {
    return `${this.name}.${++this.#names}`
  }

  async think(): Promise<boolean> {
    await sleep(this.random.below(maxThinkMs))
    return !this.#isStopped
  }

  async do(work: Work, call: (space: Space) => PromiseLike<Result | undefined>): Promise<Result | undefined> {
    const id = this.#history.invoke(this.name, this.#place.node, this.#place.run, work)
    const handle = this.client.space(space)
    const signal = this.random.chance(abortedShare) && AbortSignal.timeout(this.random.below(maxAbortMs))
    try {
      const result = (await call(signal === false ? handle : handle.as({ signal }))) ?? {}
      this.#history.end(id, 'ok', { result, ...this.#place })
      return result
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#history.end(id, outcomeOf(error), { reason: error.code, ...this.#place })
      return undefined
    }
  }

  async #follow(watch: AsyncIterable<WatchEvent<{ readonly value?: unknown }>>): Promise<void> {
    const { signal } = this.#stopWatching
    for await (const event of watch) {
      if (event.kind === 'change') this.#seen.set(event.key, event.value)
      else while (!signal.aborted && !(await this.#readWatched(this.#seen))) await sleep(100)
    }
  }

  /** Reads the watched registers into the map. Returns false if no node could answer. */
  async #readWatched(values: Map<string, unknown>): Promise<boolean> {
    try {
      for await (const { key, value } of this.client.space(space).entries({ prefix: watchedPrefix }))
        values.set(key, value)
      return true
    } catch (error) {
      if (error instanceof SkeinError && error.retryable) return false
      throw error
    }
  }

  /** After all nodes are equal: returns a problem unless the watch has reported the last value of every register. */
  async missedChanges(): Promise<string[]> {
    let missed: string[] = []
    for (const untilMs = performance.now() + responseTimeoutMs; performance.now() < untilMs; await sleep(100)) {
      const values = new Map<string, unknown>()
      missed = (await this.#readWatched(values)) ? [] : ['no node answers']
      for (const [key, value] of values) {
        const seen = this.#seen.get(key)
        if (seen !== value) missed.push(`${key} is ${JSON.stringify(value)}, not ${JSON.stringify(seen)}`)
      }
      if (missed.length === 0) break
    }
    this.#stopWatching.abort()
    const failure = await this.#watching
    if (failure !== undefined) missed.push(inspect(failure))
    return missed.length === 0 ? [] : [`${this.name} missed changes in its watch: ${missed.join(', ')}`]
  }
}

/** A caller believes the reference, which says of each error code whether the call changed anything. */
function outcomeOf({ code }: SkeinError): Outcome {
  return errorTable[code].state === 'unchanged' ? 'fail' : 'info'
}
