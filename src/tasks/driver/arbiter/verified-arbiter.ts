/**
 * The node's arbiter client. It sends no request until the storage has proven that it enforces conditional writes.
 * `src/tasks/exclusive/arbiter-identity.ts` decides whether the arbiter belongs to this fleet.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Arbiter } from './arbiter-interface.ts'
import { examine, findArbiterFault, type ArbiterCheckResult } from './conditional-write-check.ts'
import { SkeinError } from '../../../base/errors.ts'
import { FleetArbiter, noResponse } from '../../exclusive/arbiter-identity.ts'
import type { Announcement, FleetArbiterHost, Pause, Reply, ArbiterRequest } from '../../exclusive/arbiter-identity.ts'
import { runOperation } from '../../../base/async/run-generator.ts'
import { object, oneOf, string, integer, type ValueOf } from '../../../base/schema.ts'

export interface ArbiterSource {
  /** A display name, without secrets. */
  readonly name: string
  /**
   * Opens the backend. If a node of the fleet hosts the arbiter, the implementation calls `memberArbiter` with that
   * node's id.
   */
  open(memberArbiter: (node: string) => Arbiter): Promise<OpenArbiter> | OpenArbiter
}

type OpenArbiter = Arbiter & Partial<AsyncDisposable>

interface VerifiedArbiterHost extends Omit<FleetArbiterHost, 'name'> {
  readonly source: ArbiterSource
  /** The response timeout. */
  readonly responseTimeoutMs: number
  memberArbiter(node: string): Arbiter
  now(): number
  announce(announcement: Announcement): Promise<boolean>
  onRequest(outcome: 'answered' | 'failed'): void
  /** Reports a new status for the log. */
  changed(status: ArbiterStatus): void
}

export const arbiterStatus = object({
  name: { ...string, description: "The arbiter's address, without secrets." },
  state: oneOf(
    ['up', 'unreachable', 'disabled'],
    '`unreachable`: the arbiter does not respond. `disabled`: this node must not use it. Exclusive tasks wait in both cases.',
  ),
  sinceMs: integer,
  'reason?': string,
  'waiting?': { ...integer, description: 'The number of exclusive tasks that are waiting for the arbiter.' },
})
export interface ArbiterStatus extends ValueOf<typeof arbiterStatus> {}

/**
 * The delay before storage that failed the conditional-write check is checked again. The delay is short because an
 * operator who has fixed the problem expects to see the result right away.
 */
const recheckMs = 2_000

export class VerifiedArbiter implements AsyncDisposable {
  readonly fleet: FleetArbiter
  readonly #host: VerifiedArbiterHost
  #engine: Promise<OpenArbiter> | undefined
  #reportedState: ArbiterStatus['state'] = 'up'
  /** Set if the storage failed the check for conditional writes, and so cannot be an arbiter. */
  #unsupported: SkeinError | undefined
  #proof: Promise<void> | undefined
  #provedMs = -Infinity
  #state: { readonly isUp: boolean; readonly sinceMs: number; readonly reason?: string }

  constructor(host: VerifiedArbiterHost) {
    this.#host = host
    this.#state = { isUp: true, sinceMs: host.now() }
    this.fleet = new FleetArbiter({ ...host, name: host.source.name })
  }

  get name(): string {
    return this.#host.source.name
  }

  /** The reason why this node cannot run exclusive tasks, or undefined if it can. */
  get rejection(): SkeinError | undefined {
    return this.#unsupported ?? this.fleet.rejection
  }

  get status(): ArbiterStatus {
    const { isUp, sinceMs, reason = this.rejection?.message } = this.#state
    const state = this.rejection !== undefined ? 'disabled' : isUp ? 'up' : 'unreachable'
    return { name: this.name, state, sinceMs, ...(reason !== undefined && { reason }) }
  }

  /**
   * Runs an operation on the arbiter or its locks. The operation is a generator; this method executes each request,
   * pause or announcement that it yields.
   */
  async run<T>(operation: Generator<ArbiterRequest | Pause | Announcement, T, unknown>): Promise<T> {
    try {
      return await runOperation(operation, (output) =>
        output.kind === 'time'
          ? sleep(output.ms, undefined, { ref: false })
          : output.kind === 'announce'
            ? this.#host.announce(output)
            : this.send(output),
      )
    } finally {
      const { status } = this
      if (status.state !== this.#reportedState) this.#host.changed(status)
      this.#reportedState = status.state
    }
  }

  /** Executes a request. Throws `noResponse` if its outcome is unknown. */
  async send(request: ArbiterRequest): Promise<Reply> {
    try {
      const backend = await this.#proven()
      const { key } = request
      return await this.#request<Reply>(() =>
        request.kind === 'read' ? backend.read(key) : backend.write(key, request.value, request.version),
      )
    } catch {
      throw noResponse
    }
  }

  #timed(backend: Arbiter): Arbiter {
    return {
      read: (key) => this.#request(() => backend.read(key)),
      write: (key, value, version) => this.#request(() => backend.write(key, value, version)),
    }
  }

  /** Sends one request with a timeout, since a backend may wait forever. */
  async #request<T>(request: () => Promise<T>): Promise<T> {
    const { responseTimeoutMs } = this.#host
    const timeout = new AbortController()
    const timedOut = sleep(responseTimeoutMs, undefined, { signal: timeout.signal, ref: false }).then(() => {
      throw new SkeinError('dependency_failed', `${this.name} did not respond within ${responseTimeoutMs / 1_000} s`)
    })
    timedOut.catch(() => undefined)
    try {
      const response = await Promise.race([request(), timedOut])
      this.#host.onRequest('answered')
      if (!this.#state.isUp) this.#state = { isUp: true, sinceMs: this.#host.now() }
      return response
    } catch (error) {
      this.#host.onRequest('failed')
      const reason = (error as Error).message
      this.#state = { isUp: false, sinceMs: this.#state.isUp ? this.#host.now() : this.#state.sinceMs, reason }
      if (error instanceof SkeinError) throw error
      throw new SkeinError('dependency_failed', `request to ${this.name} failed: ${reason}`, {}, error)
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
      if (error instanceof SkeinError && error.code !== 'dependency_failed') this.#unsupported = error
      else this.#proof = undefined
      throw error
    })
    await this.#proof
    return this.#open()
  }

  async #prove(): Promise<void> {
    this.#provedMs = performance.now()
    const backend = this.#timed(await this.#open())
    const fault = await findArbiterFault(backend, `check/${this.#host.node}`)
    const message = `${this.name} cannot be the arbiter: ${fault}. Use storage with conditional writes`
    if (fault !== undefined) throw new SkeinError('misconfigured', message, { arbiter: this.name })
    this.#unsupported = undefined
  }

  /**
   * Tests the storage with concurrent writers and measures its latency, even if this node may not use it as the
   * arbiter.
   */
  async examine(): Promise<ArbiterCheckResult> {
    return examine(this.#timed(await this.#open()), `examine/${this.#host.node}`)
  }

  /**
   * Accepts the configured storage as the arbiter from now on, at an operator's request. The storage may be new,
   * restored from a backup, or emptied by data loss.
   */
  async accept(isForced: boolean): Promise<void> {
    await this.run(this.fleet.accept(isForced)).catch((error: unknown) => {
      const { reason = 'the arbiter did not respond' } = this.status
      throw error === noResponse ? (this.#unsupported ?? new SkeinError('dependency_failed', reason)) : error
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const backend = await this.#engine?.catch(() => undefined)
    await backend?.[Symbol.asyncDispose]?.()
  }
}
