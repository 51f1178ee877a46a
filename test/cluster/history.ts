/**
 * The observations of clients, as events: an operation is invoked, and later ends as ok, as failed (it was not done and
 * never will be) or as unknown (`info`). All times are from the monotonic clock of the tester. Faults are in the same
 * list. The form is that of Jepsen's histories. This file knows nothing of the product.
 */
import { closeSync, openSync, writeSync } from 'node:fs'

export type Work =
  | { readonly f: 'add'; readonly key: string; readonly element: string }
  | { readonly f: 'read-set'; readonly key: string }
  | { readonly f: 'incr'; readonly key: string; readonly by: number }
  | { readonly f: 'read-counter'; readonly key: string }
  /**
   * Each register is written by one session, with ascending numbers. The session passes the token of each step to the
   * next.
   */
  | { readonly f: 'write'; readonly key: string; readonly number: number; readonly session: string }
  | { readonly f: 'read'; readonly key: string; readonly session: string }
  | { readonly f: 'acquire'; readonly key: string; readonly owner: string }
  | { readonly f: 'renew'; readonly key: string; readonly owner: string; readonly fence: number }
  | { readonly f: 'release'; readonly key: string; readonly owner: string; readonly fence: number }
  | { readonly f: 'read-claim'; readonly key: string }
  | { readonly f: 'grant'; readonly key: string; readonly amount: number }
  | { readonly f: 'spend'; readonly key: string; readonly amount: number }
  | { readonly f: 'read-budget'; readonly key: string }

export interface Result {
  readonly elements?: readonly string[]
  readonly sum?: number
  readonly number?: number
  readonly fence?: number
  /** How long an acquired claim is held, from its invocation at the earliest. */
  readonly ttlMs?: number
  /** The same by the wall clock of its node, for display only. */
  readonly until?: number
  readonly owner?: string | null
  readonly granted?: number
  readonly spent?: number
  readonly overspent?: number
}

export type Outcome = 'ok' | 'fail' | 'info'

export interface Invoked {
  readonly type: 'invoke'
  readonly id: number
  readonly ms: number
  readonly client: string
  readonly node: number
  /** How many times that node had been started. */
  readonly run: number
  /** A read after all faults have ended. */
  readonly final?: true
  readonly work: Work
}

export interface Ended {
  readonly type: Outcome
  readonly id: number
  readonly ms: number
  readonly result?: Result
  /** The reason for the failure. */
  readonly reason?: string
}

export interface Fault {
  readonly type: 'fault'
  readonly ms: number
  readonly message: string
  /** True if no fault is active from here on, false if one is. */
  readonly calm?: boolean
}

export type Event = Invoked | Ended | Fault

export class History {
  readonly events: Event[] = []
  readonly #startMs: number = performance.now()
  readonly #file: number
  #next = 0
  #isClosed = false
  /** The minimum and maximum offset of the machine's wall clock from the monotonic clock. */
  readonly #aheadMs = { min: Infinity, max: -Infinity }

  constructor(path: string) {
    this.#file = openSync(path, 'w')
  }

  get nowMs(): number {
    return Math.round((performance.now() - this.#startMs) * 1000) / 1000
  }

  /** How far the wall clock of the machine, which its nodes use, was set during the run. */
  get wallClockShiftMs(): number {
    return Math.max(0, Math.ceil(this.#aheadMs.max - this.#aheadMs.min))
  }

  invoke(client: string, node: number, run: number, work: Work, isFinal = false): number {
    const id = this.#next++
    this.#add({ type: 'invoke', id, ms: this.nowMs, client, node, run, ...(isFinal && { final: true }), work })
    return id
  }

  end(id: number, type: Outcome, { result, reason }: { readonly result?: Result; readonly reason?: string }): void {
    this.#add({ type, id, ms: this.nowMs, ...(result && { result }), ...(reason !== undefined && { reason }) })
  }

  fault(message: string, calm?: boolean): void {
    this.#add({ type: 'fault', ms: this.nowMs, message, ...(calm !== undefined && { calm }) })
  }

  close(): void {
    this.#isClosed = true
    closeSync(this.#file)
  }

  #add(event: Event): void {
    if (this.#isClosed) return
    this.#compareClocks()
    this.events.push(event)
    writeSync(this.#file, `${JSON.stringify(event)}\n`)
  }
  #compareClocks(): void {
    const beforeMs = performance.now()
    const wallMs = Date.now()
    // Whether this process was suspended in between. Then it proves nothing.
    if (performance.now() - beforeMs > 0.5) return
    this.#aheadMs.min = Math.min(this.#aheadMs.min, wallMs - beforeMs)
    this.#aheadMs.max = Math.max(this.#aheadMs.max, wallMs - beforeMs)
  }
}
