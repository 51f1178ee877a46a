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

/** The share of the calls that the agent aborts, and the maximum time after which it does so. */
const abortedShare = 0.03
const maxAbortMs = 40
/** After the faults, a node answers as soon as it is dialled again, which may take 10 s. */
const responseTimeoutMs = 30_000
export const watchedPrefix = 'note-'

export interface ConnectionSettings {
  readonly number: number
  readonly name: string
  readonly connect: (options: NonNullable<Parameters<typeof connect>[0]>) => Promise<SkeinClient>
  /** Its nodes, in the order in which it tries them. */
  readonly nodes: readonly number[]
  /** How long a call waits for a node. */
  readonly timeoutMs: number
}

/** An agent's client. It outlives the rounds of a run, and may work in several spaces at once. */
export class Connection {
  readonly settings: ConnectionSettings
  /** The node of the newest connection. */
  place = { node: 0, run: 0 }
  state = 'disconnected'
  #client: SkeinClient | undefined

  constructor(settings: ConnectionSettings) {
    this.settings = settings
  }

  get client(): SkeinClient {
    if (this.#client === undefined) throw new Error(`${this.settings.name} has not been connected`)
    return this.#client
  }

  async open(cluster: TestCluster): Promise<void> {
    const { number, name, nodes, timeoutMs, connect: open } = this.settings
    const members = nodes.map((node) => cluster.member(node))
    this.#client = await open({
      node: await Promise.all(members.map((member) => cluster.clientLinks.addressOf(number, member))),
      agent: name,
      timeoutMs,
      onEvent: (event) => {
        this.state = event.kind
        const member = event.kind === 'connected' ? members.find(({ id }) => id === event.node) : undefined
        if (member !== undefined) this.place = { node: member.index, run: member.run }
      },
    })
  }

  async close(): Promise<void> {
    await this.#client?.close({ timeoutMs: 0 }).catch(() => undefined)
  }
}

export interface Workload {
  readonly lanes: number
  /** The maximum pause of a lane between two bursts of calls. */
  readonly maxThinkMs: number
  readonly activities: readonly Activity[]
  /** Runs again and again on a further lane, and makes its own pauses. */
  readonly routine?: Activity
}

/** Works in the space of one history. */
export class Agent implements Caller {
  readonly name: string
  readonly random: Prng
  readonly #connection: Connection
  readonly #workload: Workload
  readonly #history: History
  #names = 0
  #isStopped = false
  #lanes: Promise<unknown> = Promise.resolve()
  /** The registers as the watch reported them. */
  readonly #seen = new Map<string, unknown>()
  readonly #stopWatching = new AbortController()
  #watching: Promise<unknown> = Promise.resolve()

  constructor(connection: Connection, workload: Workload, history: History, random: Prng) {
    this.name = connection.settings.name
    this.random = random
    this.#connection = connection
    this.#workload = workload
    this.#history = history
  }

  get client(): SkeinClient {
    return this.#connection.client
  }

  get space(): string {
    return this.#history.space
  }

  get nowMs(): number {
    return this.#history.nowMs
  }

  async start(): Promise<void> {
    const { lanes, activities, routine } = this.#workload
    await this.#watch()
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
      () => `${this.name} still waits for a call, and is ${this.#connection.state}`,
    )
    const problem = await Promise.race([this.#lanes, isLate])
    return typeof problem === 'string' ? [problem] : []
  }

  /** Starts no further activity, and does not wait for those that run. */
  abandon(): void {
    this.#isStopped = true
  }

  unique(): string {
    return `${this.name}.${++this.#names}`
  }

  async think(): Promise<boolean> {
    await sleep(this.random.below(this.#workload.maxThinkMs))
    return !this.#isStopped
  }

  async do(work: Work, call: (space: Space) => PromiseLike<Result | undefined>): Promise<Result | undefined> {
    const id = this.#history.invoke(this.name, this.#connection.place.node, this.#connection.place.run, work)
    const handle = this.client.space(this.space)
    const signal = this.random.chance(abortedShare) && AbortSignal.timeout(this.random.below(maxAbortMs))
    try {
      const result = (await call(signal === false ? handle : handle.as({ signal }))) ?? {}
      this.#history.end(id, 'ok', { result, ...this.#connection.place })
      return result
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#history.end(id, outcomeOf(error), { reason: error.code, ...this.#connection.place })
      return undefined
    }
  }

  /** An impatient client may give up on a node that is busy. */
  async #watch(): Promise<void> {
    const { signal } = this.#stopWatching
    for (const endMs = performance.now() + responseTimeoutMs; ; await sleep(100)) {
      const watch = this.client.space(this.space).watch({ prefix: watchedPrefix, values: true, signal })
      this.#watching = this.#follow(watch).catch((error: unknown) => error)
      try {
        return await watch.ready
      } catch (error) {
        if (!(error instanceof SkeinError && error.retryable) || performance.now() > endMs) throw error
      }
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
      for await (const { key, value } of this.client.space(this.space).entries({ prefix: watchedPrefix }))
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
export function outcomeOf({ code }: Pick<SkeinError, 'code'>): Outcome {
  return errorTable[code].state === 'unchanged' ? 'fail' : 'info'
}
