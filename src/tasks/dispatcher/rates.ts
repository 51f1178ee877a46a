/**
 * Fleet-wide rate limits on starting attempts, per task name. The record `rate/<name>` holds the limit. The budget
 * `rate/<name>/rights` holds that many escrow rights, which are never spent: each attempt reserves one for the length
 * of the window. The limit therefore holds during a partition, and a restarted node still knows its reservations.
 */
import type { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { graceMs } from '../rotation.ts'
import { nodeOf, type OriginId } from '../../crdt/dot.ts'
import { reservationEnd } from '../../crdt/types/budget-book.ts'
import { taskName } from '../task.ts'
import type { SchedulingState } from '../view.ts'
import type { DispatcherHost, EntryHandles } from './dispatcher-host.ts'

/**
 * All reservations are stored in one value, which every attempt rewrites. A higher limit is therefore split into
 * shorter windows.
 */
const maxRights = 100
/** Retry interval. Other nodes may transfer rights before a local one becomes free. Untuned. */
const retryMs = 500

/** How long after the last try tasks are still displayed as rate-limited. */
const displayMs = 1_000
const throttleRetentionMs = 10_000

interface Rate {
  /** Human-readable description of the limit. */
  readonly says: string
  readonly rights: number
  readonly perMs: number
}

interface Throttle {
  readonly why: string
  readonly sinceMs: number
  readonly untilMs: number
}

const keyOf = (name: string): string => `rate/${name}`
const rightsKeyOf = (name: string): string => `rate/${name}/rights`

export class RateLimiter {
  readonly #host: DispatcherHost<EntryHandles>
  /** The task names for which this node has no rights left. Times are monotonic, in milliseconds. */
  readonly #throttles = new Map<string, Throttle>()

  constructor(host: DispatcherHost<EntryHandles>) {
    this.#host = host
  }

  get #nowMs(): number {
    return this.#host.clocks().steadyMs
  }

  #rateOf(name: string): Rate | undefined {
    const { space } = this.#host
    if (!space.has(keyOf(name), 'record')) return undefined
    const value = space.record(keyOf(name)).get().value as Readonly<Record<string, unknown>> | undefined
    const { limit, perMs } = value ?? {}
    if (!isCount(limit) || !isCount(perMs) || perMs > limits.ttlMs) return undefined
    const parts = Math.ceil(limit / maxRights)
    const says = `the fleet begins ${limit} of these in ${perMs / 1_000} s at most`
    return { says, rights: Math.floor(limit / parts), perMs: Math.ceil(perMs / parts) }
  }

  /**
   * Adjusts the budget's rights to the limit. Call it before an attempt begins. It corrects for rights held by removed
   * nodes, for a changed limit, and for a limit that two nodes set concurrently.
   */
  prepare(name: string): void {
    const rate = this.#rateOf(name)
    if (rate === undefined) return
    const { origin, space } = this.#host
    const { rights, reservations } = space.budget(rightsKeyOf(name)).get().value
    const reserved = Object.values(reservations).map((reservation) => [reservation.origin, reservation.amount] as const)
    const holdings = [...Object.entries(rights), ...reserved].filter(([of, amount]) => {
      const node = nodeOf(of as OriginId)
      return amount > 0 && (node === nodeOf(origin) || this.#host.isMember(node))
    })
    const missing = holdings.reduce((left, [, amount]) => left - amount, rate.rights)
    if (missing > 0) {
      // The first-ranked node grants the rights. Others do so after a grace period, in case it has no workers.
      const nowMs = this.#nowMs
      const { sinceMs = nowMs } = this.#throttles.get(name) ?? {}
      if (nowMs >= sinceMs + graceMs * this.#host.place(keyOf(name))) space.budget(rightsKeyOf(name)).grant(missing)
    }
    const free = rights[origin] ?? 0
    // Only one node at a time revokes surplus rights.
    const isFirst = holdings.every(([of]) => of >= origin)
    if (missing < 0 && free > 0 && isFirst) space.budget(rightsKeyOf(name)).revoke(Math.min(free, -missing))
  }

  /**
   * Reserves a right for an attempt that begins in this transaction. Throws `budget_exceeded` if the limit is reached.
   */
  take<T>(tx: EntryHandles, name: string, begun: T): T {
    const rate = this.#rateOf(name)
    if (rate !== undefined) tx.budget(rightsKeyOf(name)).reserve(1, { ttlMs: rate.perMs })
    return begun
  }

  /** Reports whether the error was caused by the rate limit, and if so throttles the tasks of this name. */
  hasStopped(name: string, { code, details }: SkeinError): boolean {
    if (code !== 'budget_exceeded' || details['key'] !== rightsKeyOf(name)) return false
    const { steadyMs: nowMs, wallMs } = this.#host.clocks()
    const { reservations } = this.#host.space.budget(rightsKeyOf(name)).get().value
    const waits = Object.keys(reservations).map((id) => reservationEnd(id) - wallMs)
    const untilMs = nowMs + Math.max(1, Math.min(retryMs, ...waits.filter((ms) => ms > 0)))
    const why = this.#rateOf(name)?.says ?? ''
    this.#throttles.set(name, { why, sinceMs: this.#throttles.get(name)?.sinceMs ?? nowMs, untilMs })
    return true
  }

  /** Returns the names that are not throttled on this node. */
  free(names: readonly string[]): readonly string[] {
    return this.#throttles.size === 0 ? names : names.filter((name) => !this.#isThrottled(name))
  }

  #isThrottled(name: string): boolean {
    return (this.#throttles.get(name)?.untilMs ?? 0) > this.#nowMs
  }

  /** Reports a ready task as waiting if its name is throttled. */
  placeOf(key: string, place: SchedulingState): SchedulingState {
    const throttle = this.#throttles.get(taskName(key))
    if (place.state !== 'ready' || throttle === undefined || this.#nowMs > throttle.untilMs + displayMs) return place
    return { state: 'waiting', waitMs: 0, why: throttle.why }
  }

  /** Returns the throttled names that are due for a retry. */
  again(): readonly string[] {
    const names = [...this.#throttles.keys()].filter((name) => !this.#isThrottled(name))
    for (const name of names) {
      if (this.#nowMs > (this.#throttles.get(name)?.untilMs ?? 0) + throttleRetentionMs) this.#throttles.delete(name)
    }
    return names
  }
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && Number(value) > 0
}
