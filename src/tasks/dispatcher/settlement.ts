/**
 * Follow-up work on task changes, including changes that arrive after a partition heals. The node balances its own
 * charges, and compensates resources that one side created although the other side had undone the task.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Value } from '../../base/value.ts'
import { nodeOf } from '../../crdt/dot.ts'
import { endUndo } from '../attempts.ts'
import { balanceCharges, isUnbalanced } from './charges.ts'
import { compensateLate } from '../decisions.ts'
import { phaseOf } from '../phase.ts'
import { keyOfTask, taskName, type Task } from '../task.ts'
import type { DispatcherHost, EntryHandles } from './dispatcher-host.ts'
import { openTaskEntry } from './task-entry.ts'

/**
 * Retry interval for payments that the budget could not cover. Untuned: rights from other nodes usually arrive sooner.
 */
const retryMs = 2_000

export class Settlement {
  readonly #host: DispatcherHost<EntryHandles>
  readonly #node: string
  /** Keys of the tasks for which this node still owes a payment or is due a refund. */
  readonly #unbalanced = new Set<string>()
  #nextRetryMs = 0

  constructor(host: DispatcherHost<EntryHandles>) {
    this.#host = host
    this.#node = nodeOf(host.origin)
  }

  /** Notes a task that was loaded from disk. If this node owes anything for it, `again` pays. */
  loaded(key: string, task: Task): void {
    if (isUnbalanced(task, this.#node)) this.#unbalanced.add(key)
  }

  owes(key: string): boolean {
    return this.#unbalanced.has(key)
  }

  changed(key: string, task: Task | undefined): void {
    this.#balance(key, task)
    if (task !== undefined) this.#compensateLate(key, task)
  }

  again(nowMs: number): void {
    if (this.#unbalanced.size === 0 || nowMs < this.#nextRetryMs) return
    this.#nextRetryMs = nowMs + retryMs
    const keys = Array.from(this.#unbalanced)
    for (const key of keys) this.#balance(key, this.#host.read(key))
  }

  #balance(key: string, task: Task | undefined): void {
    this.#unbalanced.delete(key)
    if (task === undefined || !isUnbalanced(task, this.#node)) return
    this.#unbalanced.add(key)
    this.#write((tx) => balanceCharges(tx, openTaskEntry(tx, key), this.#node))
  }

  #compensateLate(key: string, task: Task): void {
    const { kind } = phaseOf(task)
    const { of } = Object(taskName(key).endsWith(':undo') ? task.inputs[0] : undefined) as { readonly of?: Value }
    // The other side of a partition may have requested the same compensation for a different attempt. Mark that
    // attempt's resource as removed too.
    if (kind === 'done' && typeof of === 'string') this.#write((tx) => endUndo(openTaskEntry(tx, key), true))
    // A step is checked when it completes, when its workflow is cancelled, and when that workflow's compensation
    // finishes.
    const workflow = kind === 'done' && typeof of === 'string' ? this.#host.read(keyOfTask(of)) : task
    const isCancelled = kind === 'dropped' || workflow !== task || task.decision?.answer === 'drop'
    const isCreated = kind === 'done' && (task.for.length > 0 || task.decision?.answer === 'undo')
    const steps = isCancelled ? (workflow?.steps ?? []).map(keyOfTask) : []
    const writer = { agent: this.#host.space.agent, nowMs: this.#host.clocks().wallMs }
    for (const stepKey of isCreated ? [key, ...steps] : steps) {
      if (this.#host.place(stepKey) === 0) this.#write((tx) => compensateLate(openTaskEntry(tx, stepKey), writer))
    }
  }

  /** Ignores a `SkeinError`: a failed write is retried later, or made by another node. */
  #write(write: (tx: EntryHandles) => unknown): void {
    try {
      this.#host.space.transact((tx) => void write(tx))
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
    }
  }
}
