/**
 * The node's arbiter client. It sends no request until the storage has proven that it enforces conditional writes.
 * `src/tasks/fleet-arbiter.ts` decides whether the arbiter belongs to this fleet.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Arbiter } from '../arbiter/arbiter.ts'
import { examine, findArbiterFault, type Examination } from '../arbiter/check.ts'
import { SkeinError } from '../../base/errors.ts'
import { FleetArbiter, noAnswer } from '../../tasks/fleet-arbiter.ts'
import type { Announcement, FleetArbiterHost, Pause, Reply, ArbiterRequest } from '../../tasks/fleet-arbiter.ts'
import { runOperation } from '../../base/waiting/perform.ts'
import { object, oneOf, string, integer, type ValueOf } from '../../base/schema.ts'

export interface ArbiterSource {
  /** A display name, without secrets. */
  readonly name: string
  /**
   * Whether this is the bucket through which the members converge. It then belongs to this fleet, and is checked when a
   * task first needs it.
   */
  readonly isFleetBucket?: boolean
  /** `memberArbiter` opens an arbiter hosted by a node of the fleet. */
  open(memberArbiter: (node: string) => Arbiter): Promise<OpenArbiter> | OpenArbiter
}

type OpenArbiter = Arbiter & Partial<AsyncDisposable>

interface CheckedArbiterHost extends Omit<FleetArbiterHost, 'name' | 'isFleetBucket'> {
  readonly source: ArbiterSource
  /** The response timeout. */
  readonly answerMs: number
  memberArbiter(node: string): Arbiter
  now(): number
  announce(announcement: Announcement): Promise<boolean>
  asked(outcome: 'answered' | 'failed'): void
  /** Reports a new status for the log. */
  changed(status: ArbiterStatus): void
}

export const arbiterStatus = object({
  name: { ...string, description: 'Its address, without secrets.' },
  state: oneOf(
    ['up', 'away', 'closed'],
    '`away`: it does not answer. `closed`: this node must not use it. Exclusive work waits then.',
  ),
  sinceMs: integer,
  'why?': string,
  'waiting?': { ...integer, description: 'Exclusive tasks that could go on if it answered.' },
})
export interface ArbiterStatus extends ValueOf<typeof arbiterStatus> {}

/**
 * The delay before a failed check is repeated. Untuned: an operator who fixes the problem checks the result right away.
 */
const recheckMs = 2_000

export class CheckedArbiter implements AsyncDisposable {
  readonly fleet: FleetArbiter
  readonly #host: CheckedArbiterHost
  #engine: Promise<OpenArbiter> | undefined
  #reportedState: ArbiterStatus['state'] = 'up'
  /** Why the storage cannot be an arbiter. */
  #unsupported: SkeinError | undefined
  #proof: Promise<void> | undefined
  #provedMs = -Infinity
  #state: { readonly isUp: boolean; readonly sinceMs: number; readonly why?: string }

  constructor(host: CheckedArbiterHost) {
    const { name, isFleetBucket = false } = host.source
    this.#host = host
    this.#state = { isUp: true, sinceMs: host.now() }
    this.fleet = new FleetArbiter({ ...host, name, isFleetBucket })
  }

  get name(): string {
    return this.#host.source.name
  }

  /** Why this node cannot run exclusive tasks, if so. */
  get refusal(): SkeinError | undefined {
    return this.#unsupported ?? this.fleet.refusal
  }

  get status(): ArbiterStatus {
    const { isUp, sinceMs, why = this.refusal?.message } = this.#state
    const state = this.refusal !== undefined ? 'closed' : isUp ? 'up' : 'away'
    return { name: this.name, state, sinceMs, ...(why !== undefined && { why }) }
  }

  /** Runs an arbiter or lock operation. */
  async perform<T>(operation: Generator<ArbiterRequest | Pause | Announcement, T, unknown>): Promise<T> {
    try {
      return await runOperation(operation, (output) =>
        output.kind === 'time'
          ? sleep(output.ms, undefined, { ref: false })
          : output.kind === 'announce'
            ? this.#host.announce(output)
            : this.answer(output),
      )
    } finally {
      const { status } = this
      if (status.state !== this.#reportedState) this.#host.changed(status)
      this.#reportedState = status.state
    }
  }

  /** Executes a request. Throws `noAnswer` if its outcome is unknown. */
  async answer(request: ArbiterRequest): Promise<Reply> {
    try {
      const engine = await this.#proven()
      const { key } = request
      return await this.#request<Reply>(() =>
        request.kind === 'read' ? engine.read(key) : engine.write(key, request.value, request.version),
      )
    } catch {
      throw noAnswer
    }
  }

  #timed(engine: Arbiter): Arbiter {
    return {
      read: (key) => this.#request(() => engine.read(key)),
      write: (key, value, version) => this.#request(() => engine.write(key, value, version)),
    }
  }

  /** Sends one request with a timeout, since a backend may wait forever. */
  async #request<T>(request: () => Promise<T>): Promise<T> {
    const { answerMs } = this.#host
    const timeout = new AbortController()
    const timedOut = sleep(answerMs, undefined, { signal: timeout.signal, ref: false }).then(() => {
      throw new SkeinError('arbiter_away', `${this.name} has not answered for ${answerMs / 1_000} s`)
    })
    timedOut.catch(() => undefined)
    try {
      const response = await Promise.race([request(), timedOut])
      this.#host.asked('answered')
      if (!this.#state.isUp) this.#state = { isUp: true, sinceMs: this.#host.now() }
      return response
    } catch (error) {
      this.#host.asked('failed')
      const why = (error as Error).message
      this.#state = { isUp: false, sinceMs: this.#state.isUp ? this.#host.now() : this.#state.sinceMs, why }
      if (error instanceof SkeinError) throw error
      throw new SkeinError('arbiter_away', `${this.name} gave no answer: ${why}`, {}, error)
    } finally {
      timeout.abort()
    }
  }

  #open(): Promise<OpenArbiter> {
    this.#engine ??= Promise.resolve(this.#host.source.open((node) => this.#host.memberArbiter(node)))
    // Do not cache a failure: a missing package may be installed before the next attempt.
    this.#engine.catch(() => (this.#engine = undefined))
    return this.#engine
  }

  async #proven(): Promise<Arbiter> {
    if (this.#unsupported !== undefined && performance.now() - this.#provedMs >= recheckMs) this.#proof = undefined
    this.#proof ??= this.#prove().catch((error: unknown) => {
      if (error instanceof SkeinError && error.code !== 'arbiter_away') this.#unsupported = error
      else this.#proof = undefined
      throw error
    })
    await this.#proof
    return this.#open()
  }

  async #prove(): Promise<void> {
    this.#provedMs = performance.now()
    const engine = this.#timed(await this.#open())
    // Git remotes are not probed: every git server compares the tip of a ref, and accepts only a low rate of pushes.
    const fault = this.name.startsWith('git:') ? undefined : await findArbiterFault(engine, `check/${this.#host.node}`)
    const message = `${this.name} cannot be the arbiter: ${fault}. Use storage with conditional writes`
    if (fault !== undefined) throw new SkeinError('arbiter_unfit', message)
    this.#unsupported = undefined
  }

  /** Examines the storage thoroughly, whether or not this node may use it. */
  async examine(): Promise<Examination> {
    return examine(this.#timed(await this.#open()), `examine/${this.#host.node}`)
  }

  /**
   * Accepts this storage as the arbiter from now on, at an operator's request: a new one, a restored one, or one that
   * has lost its data.
   */
  async accept(isForced: boolean): Promise<void> {
    await this.perform(this.fleet.accept(isForced)).catch((error: unknown) => {
      const { why = 'it gave no answer' } = this.status
      throw error === noAnswer ? (this.#unsupported ?? new SkeinError('arbiter_away', why)) : error
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const engine = await this.#engine?.catch(() => undefined)
    await engine?.[Symbol.asyncDispose]?.()
  }
}
