/**
 * The observations of clients, as events: an operation is invoked, and later ends as ok, as failed (it was not done and
 * never will be) or as unknown (`info`). All times are from the monotonic clock of the tester. Faults are in the same
 * list. The form is that of Jepsen's histories. This file knows nothing of the product.
 */
import { closeSync, openSync, writeSync } from 'node:fs'
import type { Call, Entry } from './checks/entry-model.ts'

export const defaultSpace = 'work'

export type Fields = Readonly<Record<string, unknown>>

export type Work = SharedWork | AgentWork | CardWork | NewcomerWork | LastingWork | Swap | Transact

/** Work on the sets, counters, registers, claims and budgets that all callers share. */
export type SharedWork =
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

/** Work that only the agents of `agent.ts` do. */
export type AgentWork =
  /** A call on an entry that no other client uses. */
  | { readonly f: 'call'; readonly key: string; readonly call: Call }
  | { readonly f: 'read-private'; readonly key: string }
  /** A job is a record that one client moves through ascending steps. Nothing follows its deletion. */
  | { readonly f: 'advance'; readonly key: string; readonly step: number }
  | { readonly f: 'read-job' | 'delete-job'; readonly key: string }
  | { readonly f: 'append'; readonly key: string; readonly item: string }
  /** A transaction on two counters. An invalid one ends with an operation that the node must reject. */
  | {
      readonly f: 'transfer'
      readonly key: string
      readonly to: string
      readonly amount: number
      readonly isInvalid: boolean
    }
  | { readonly f: 'read-accounts'; readonly key: string }
  | { readonly f: 'read-all'; readonly key: string }

/** Work on cards, the records on which agents collide. Each value is written once, unless an update repeats it. */
export type CardWork =
  /** A write that is based on a read, which showed `read`. */
  | { readonly f: 'update'; readonly key: string; readonly read: Fields; readonly fields: Fields }
  | { readonly f: 'set'; readonly key: string; readonly fields: Fields }
  /** Removes a field, or else the card. */
  | { readonly f: 'remove'; readonly key: string; readonly field?: string }
  /** Reads the card's conflict. */
  | { readonly f: 'review'; readonly key: string }
  | { readonly f: 'decide'; readonly key: string; readonly shown: ListedConflict; readonly choice: CardChoice }
  | { readonly f: 'decide-all'; readonly key: string }
  /** Waits until the card's conflict has reached the recipient, while agents keep writing. */
  | { readonly f: 'escalate'; readonly key: string; readonly to: Recipient }

export type Recipient = 'target' | 'policy' | 'resolver'

export type CardChoice =
  | { readonly kind: 'keep-both' }
  | { readonly kind: 'pick'; readonly side: string }
  | { readonly kind: 'correct'; readonly fields: Fields }

export interface FieldValue {
  readonly field: string
  readonly value: unknown
}

export interface DisputedValue extends FieldValue {
  readonly side: string
  readonly agent: string
  /** Identifies the write, which the value does not if it is repeated. */
  readonly dot: string
}

export interface ListedDecision {
  readonly dot: string
  readonly agent: string
  /** `end` stands for the record of a write that ended a conflict. */
  readonly kind: string
  readonly side?: string
}

export interface ListedConflict {
  readonly isOpen: boolean
  /** The kinds of its reasons. */
  readonly kinds: readonly string[]
  readonly values: readonly DisputedValue[]
  /** In a race, the dots of the winning writes. */
  readonly winners: readonly string[]
  /** The card as a read shows it, if the conflict is open. */
  readonly current: Fields
  /** For each side, the later writes that picking it is said to discard. */
  readonly discards: Readonly<Record<string, readonly unknown[]>>
  readonly droppedValues: number
  /** Oldest first. */
  readonly decisions: readonly ListedDecision[]
}

/** Work on the archive, a space that the fleet filled before any new node started. */
export type NewcomerWork =
  /** Succeeds if the node says that it is ready, with the number of entries that it has then. */
  | { readonly f: 'ready'; readonly key: string; readonly entries: number }
  | { readonly f: 'read-archive' | 'create'; readonly key: string }

/** Work on the documents, logs and tasks that last for a whole endurance run. Each marker is inserted once. */
export type LastingWork =
  | { readonly f: 'edit'; readonly key: string; readonly inserts?: string; readonly deletes?: string }
  /** Reads the markers of a document, or the items of a log. */
  | { readonly f: 'read-items'; readonly key: string }
  | { readonly f: 'add-task'; readonly key: string }
  /** A worker has run the task, and is about to report this result. */
  | { readonly f: 'run-task'; readonly key: string; readonly result: string }
  | { readonly f: 'read-tasks'; readonly key: string }

export interface ListedTask {
  readonly state: string
  readonly result?: unknown
}

/**
 * A write that replaces `from` by `to`, on the condition that the entry has not changed. Each value is written once. Null
 * stands for an absent record, or a free claim.
 */
export interface Swap {
  readonly f: 'swap'
  readonly via: 'basedOn' | 'create' | 'delete' | 'transact' | 'update' | 'update(fn)' | 'acquire' | 'release'
  readonly key: string
  readonly from: string | null
  readonly to: string | null
  /** The version that a racer has read. Its records are never deleted, so no version recurs. */
  readonly version?: string
}

/** A transaction on records whose keys begin with `key`. All that it writes has its stamp, which no other has. */
export interface Transact {
  readonly f: 'transact'
  readonly key: string
  readonly stamp: string
}

export interface Row {
  readonly amount: number
  readonly stamp: string
}

/** By the rest of their keys. Null stands for an absent record. */
export type Rows = Readonly<Record<string, Row | null>>

export interface ListedEntry {
  readonly type: string
  readonly value: unknown
  /** The values of the concurrent writes that `value` does not show. */
  readonly concurrent: readonly unknown[]
  readonly hasConflict: boolean
}

/** Everything in the agents' space, by key, with the open and the closed conflicts. */
export interface Listing {
  readonly entries: Readonly<Record<string, ListedEntry>>
  readonly conflicts: Readonly<Record<string, ListedConflict>>
}

export interface Result {
  readonly entry?: Entry
  readonly job?: ListedEntry
  readonly listing?: Listing
  readonly conflict?: ListedConflict
  /** The values of a card that were hidden both just before a write and just after it. */
  readonly hidden?: readonly FieldValue[]
  readonly balances?: Readonly<Record<string, number>>
  readonly tasks?: Readonly<Record<string, ListedTask>>
  readonly changed?: boolean
  readonly exists?: boolean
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
  /** Whether a conditional write says that it went ahead without its turn. */
  readonly withoutTurn?: boolean | undefined
  /** The value or holder that the rejection of a swap names. */
  readonly found?: string | null
  /** A lower bound for the time that a swap took while its node answered reads promptly. */
  readonly waitedMs?: number
  /** When the function of a transaction was last called, and what it then read and wrote. */
  readonly lastRunMs?: number
  readonly reads?: Rows
  readonly writes?: Rows
}

export type Outcome = 'ok' | 'fail' | 'info'

/** What a read is entitled to, beyond the writes of its own node. */
export interface ReadBound {
  /** A read after all writes have ended, and the nodes have converged. */
  readonly final?: true
  /** The node has since reported that it is synced with all others, so it has what was acknowledged by this time. */
  readonly syncedMs?: number
}

export interface Invoked extends ReadBound {
  readonly type: 'invoke'
  readonly id: number
  readonly ms: number
  readonly client: string
  readonly node: number
  /** How many times that node had been started. */
  readonly run: number
  readonly work: Work
}

export interface Answer {
  readonly result?: Result
  /** The reason for the failure. */
  readonly reason?: string
  /** The node that answered and its run, for a client that may have reconnected since the invocation. */
  readonly node?: number
  readonly run?: number
}

export interface Ended extends Answer {
  readonly type: Outcome
  readonly id: number
  readonly ms: number
}

export interface Fault {
  readonly type: 'fault'
  readonly ms: number
  readonly message: string
  /** True if no fault is active from here on, false if one is. */
  readonly calm?: boolean
  /** True if all nodes are linked from here on, false if a partition or a crash may separate some. */
  readonly connected?: boolean
  /** The node whose clock is being set. */
  readonly clockOf?: number
  /** The host whose node has left. A new node, without data, starts at its address. */
  readonly replaced?: number
}

export type Event = Invoked | Ended | Fault

/** What callers do in one space. */
export class History {
  readonly path: string
  readonly space: string
  readonly events: Event[] = []
  readonly #startMs: number = performance.now()
  readonly #file: number
  #next = 0
  #isClosed = false
  /** The minimum and maximum offset of the machine's wall clock from the monotonic clock. */
  readonly #aheadMs = { min: Infinity, max: -Infinity }

  constructor(path: string, space: string = defaultSpace) {
    this.path = path
    this.space = space
    this.#file = openSync(path, 'w')
  }

  get nowMs(): number {
    return Math.round((performance.now() - this.#startMs) * 1000) / 1000
  }

  /** How far the wall clock of the machine, which its nodes use, was set during the run. */
  get wallClockShiftMs(): number {
    return Math.max(0, Math.ceil(this.#aheadMs.max - this.#aheadMs.min))
  }

  invoke(client: string, node: number, run: number, work: Work, bound: ReadBound = {}): number {
    const id = this.#next++
    this.#add({ type: 'invoke', id, ms: this.nowMs, client, node, run, ...bound, work })
    return id
  }

  end(id: number, type: Outcome, answer: Answer): void {
    this.#add({ type, id, ms: this.nowMs, ...answer })
  }

  fault(message: string, calm?: boolean): void {
    this.#add({ type: 'fault', ms: this.nowMs, message, ...(calm !== undefined && { calm }) })
  }

  connected(connected: boolean): void {
    const message = connected ? 'all nodes are linked' : 'nodes may be separated'
    this.#add({ type: 'fault', ms: this.nowMs, message, connected })
  }

  clockSet(node: number): void {
    this.#add({ type: 'fault', ms: this.nowMs, message: `the clock of node ${node} is set`, clockOf: node })
  }

  hostReplaced(node: number): void {
    this.#add({ type: 'fault', ms: this.nowMs, message: `node ${node} is replaced`, replaced: node })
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
