/**
 * Storage with conditional writes that decides which node does an exclusive task. Requests and responses get lost, or come very late. A node may
 * be partitioned from it for a while.
 */
import type { CheckerContext } from '../../packages/testing/sim/checker-interface.ts'
import type { Prng } from '../../src/base/prng.ts'
import { TaskLocks } from '../../src/tasks/exclusive/locks.ts'
import { FleetArbiter, noResponse } from '../../src/tasks/exclusive/arbiter-identity.ts'
import type { ArbiterId } from '../../src/tasks/exclusive/arbiter-record.ts'
import type {
  Announcement,
  Pause,
  Reply,
  ArbiterRequest,
  ArbiterObject,
} from '../../src/tasks/exclusive/arbiter-identity.ts'
import type { Clocks } from '../../src/tasks/task-index.ts'
import { drive, type Carry } from './drive.ts'

/** Short, like the task leases, because a run is short. */
const sessionMs = 4_000
const tickMs = 500
/** How long a node waits for a response. */
const timeoutMs = 1_500
const operatorMs = 3_000
/** The operator gives one command after another, and waits for its end. */
const commandMs = 12_000

type Timeline = Pick<CheckerContext, 'now' | 'plan'>

/** Objects with conditional writes, which never fail. */
export class Storage {
  readonly #objects: Map<string, ArbiterObject>
  /** Distinguishes its versions from those of other storage. */
  readonly #server: string | undefined
  #versions = 0

  constructor(server?: string, objects: ReadonlyMap<string, ArbiterObject> = new Map()) {
    this.#server = server
    this.#objects = new Map(objects)
  }

  get objects(): ReadonlyMap<string, ArbiterObject> {
    return this.#objects
  }

  clear(): void {
    this.#objects.clear()
  }

  answer(request: ArbiterRequest): Reply {
    const found = this.#objects.get(request.key)
    if (request.kind === 'read') return found && { ...found, ...(this.#server && { server: this.#server }) }
    if (found?.version !== request.version) return undefined
    const version = `${this.#server ?? ''}${++this.#versions}`
    this.#objects.set(request.key, { value: request.value, version })
    return version
  }
}

export type Replacement = 'empty' | 'older'

export class SimulatedArbiter {
  #storage = new Storage('a')
  #servers = 0
  #operatedMs = 0
  #isHealed = false
  /** The contents of a standby, which lags behind. */
  #standby: ReadonlyMap<string, ArbiterObject> = new Map()
  readonly #chance: Prng
  readonly time: Timeline
  /** By node: the arbiter that its spaces remember. */
  readonly accepted: Map<number, ArbiterId> = new Map()
  /** Until then, the node with this number gets no response. */
  readonly #cutUntil = new Map<number, number>()

  constructor(chance: Prng, time: Timeline) {
    this.#chance = chance
    this.time = time
  }

  /** The object as it is now. */
  peek(key: string): string | undefined {
    return this.#storage.objects.get(key)?.value
  }

  /** From one moment to the next there is empty storage in its place, or a standby without the last writes. */
  replace(kind: Replacement): void {
    const [copyMs, failMs] = [this.time.now, this.time.now + this.#chance.below(3_000)]
    this.time.plan(copyMs, () => (this.#standby = new Map(this.#storage.objects)))
    this.time.plan(failMs, () => {
      this.#storage = new Storage(`b${++this.#servers}-`, kind === 'empty' ? undefined : this.#standby)
    })
  }

  /** Whether the operator now attends to this node, if it reports that the arbiter must be accepted. */
  operates(): boolean {
    const isFree = this.time.now > this.#operatedMs + commandMs
    if (isFree) this.#operatedMs = this.time.now
    return isFree
  }

  cut(host: number, forMs: number): void {
    this.#cutUntil.set(host, Math.max(this.#cutUntil.get(host) ?? 0, this.time.now + forMs))
  }

  /** From now on, every request gets its response in time. */
  heal(): void {
    this.#isHealed = true
  }

  ask(host: number, request: ArbiterRequest, answer: (reply: Reply | Error) => void): void {
    const { now } = this.time
    if (this.#isHealed) return this.time.plan(now + 1, () => answer(this.#storage.answer(request)))
    const chance = this.#chance.fork(1)
    let isAnswered = false
    const reply = (value: Reply | Error): void => {
      if (!isAnswered) answer(value)
      isAnswered = true
    }
    this.time.plan(now + timeoutMs, () => reply(noResponse))
    const isCut = (this.#cutUntil.get(host) ?? 0) > now
    const fate = chance.below(40)
    if (isCut || fate === 0) return
    // A few arrive long after their node has given up.
    const arrivesMs = fate === 1 ? chance.below(2 * sessionMs) : 1 + chance.below(chance.pick([5, 50, 300, 1_400]))
    this.time.plan(now + arrivesMs, () => {
      const done = this.#storage.answer(request)
      if (fate !== 2) this.time.plan(this.time.now + 1 + chance.below(chance.pick([5, 100, 1_400])), () => reply(done))
    })
  }
}

export interface ClaimantOptions {
  readonly arbiter: SimulatedArbiter
  readonly node: string
  readonly host: number
  readonly chance: Prng
  /** Continues when the process runs, unless it has ended. */
  readonly resume: (run: () => void) => void
  /** All members remember this arbiter, and have what was done until now. `reply` gets an error if one is unreachable. */
  readonly announce: (arbiter: ArbiterId, reply: (isCertain: boolean | Error) => void) => void
}

/** Drives the claims of one run of a node, as `src/tasks/driver/arbiter/exclusive-tasks.ts` does. */
export class Claimant {
  readonly locks: TaskLocks
  readonly fleet: FleetArbiter
  readonly #options: ClaimantOptions
  #names = 0

  constructor(options: ClaimantOptions) {
    this.#options = options
    const { arbiter, node, chance } = options
    const run = chance.uint32().toString(36)
    const unique = (): string => `${run}.${this.#names++}`
    // Clocks run up to a twentieth faster or slower.
    const speed = 0.95 + chance.below(100) / 1_000
    const monotonicMs = (): number => arbiter.time.now * speed
    this.fleet = new FleetArbiter({
      node,
      name: 'it',
      sessionMs,
      monotonicMs,
      unique,
      recordedIds: () => this.#known,
      isMember: () => true,
    })
    const clocks = (): Clocks => ({ monotonicMs: monotonicMs(), wallMs: monotonicMs() })
    this.locks = new TaskLocks({ node, sessionMs, arbiter: this.fleet, clocks, unique })
    this.#tick()
    this.#operate()
  }

  get #known(): readonly ArbiterId[] {
    const one = this.#options.arbiter.accepted.get(this.#options.host)
    return one === undefined ? [] : [one]
  }

  #look(): void {
    const { arbiter, host } = this.#options
    this.fleet.compare(this.#known, (one) => arbiter.accepted.set(host, one))
  }

  /** The claims, as far as this node may use them now. */
  use(): TaskLocks {
    this.#look()
    if (this.fleet.rejection !== undefined) throw this.fleet.rejection
    return this.locks
  }

  /** The node may act for the task now. */
  has(task: string): boolean {
    this.#look()
    return this.locks.held(task) !== undefined
  }

  #after(ms: number, run: () => void): void {
    const { arbiter, resume } = this.#options
    arbiter.time.plan(arbiter.time.now + ms, () => resume(run))
  }

  #tick(): void {
    const again = (): void => this.#after(tickMs, () => this.#tick())
    this.perform(this.locks.tick(), again, again)
  }

  /** An operator sees that the arbiter has lost its data, and accepts it. */
  #operate(): void {
    this.#after(operatorMs, () => {
      const again = (): void => this.#operate()
      if (this.fleet.rejection === undefined || !this.#options.arbiter.operates()) again()
      else this.perform(this.fleet.accept(false), again, again)
    })
  }

  perform<T>(
    steps: Generator<ArbiterRequest | Pause | Announcement, T, unknown>,
    then: (result: T) => void = () => undefined,
    failed: () => void = () => undefined,
  ): void {
    const carry: Carry<ArbiterRequest | Pause | Announcement> = (output, reply, fail) =>
      this.carryOut(output, (came) => (came instanceof Error ? fail(came) : reply(came)))
    drive(steps, carry, then, failed)
  }

  carryOut(output: ArbiterRequest | Pause | Announcement, reply: (reply: unknown) => void): void {
    const { arbiter, host, resume, announce } = this.#options
    if (output.kind === 'time') return this.#after(output.ms, () => reply(undefined))
    const answer = (came: unknown): void => resume(() => reply(came))
    if (output.kind === 'announce') return announce(output.arbiter, answer)
    return arbiter.ask(host, output, answer)
  }
}
