/**
 * Providers outside of all nodes, such as a bank. They never crash, and every worker reaches them. A provider keeps a book of what it did,
 * and has faults of its own: it refuses, acts and answers an error, never answers, or shows new things late.
 */
import type { Prng } from '../../src/base/prng.ts'
import type { Value } from '../../src/base/value.ts'
import type { Dot } from '../../src/crdt/dot.ts'
import type { Outcome } from '../../src/tasks/task-operations.ts'
import type { Effect } from '../../src/tasks/new-task.ts'

/** What a provider offers, and the effect as a task describes it. */
export interface Kind {
  readonly effect: Effect
  readonly exclusive?: true
  readonly isKeyed: boolean
  readonly canFind: boolean
}

/** A new thing can be found at the latest after this time, counted from when the call was sent. */
export const findAfterMs = 1_500

/** Of a task. Short, like the times of a run. */
export const leaseMs = 3_000
export const spend = { budget: 'money', amount: 10 } as const

const keyed = { keyForMs: 86_400_000 }
const found = { findAfterMs }

/** By the name of the task. */
export const kinds: Readonly<Record<string, Kind>> = {
  keyed: { effect: keyed, isKeyed: true, canFind: false },
  both: { effect: { ...keyed, ...found }, isKeyed: true, canFind: true },
  found: { effect: found, isKeyed: false, canFind: true },
  blind: { effect: {}, isKeyed: false, canFind: false },
  'found-exclusive': { effect: found, exclusive: true, isKeyed: false, canFind: true },
  'blind-exclusive': { effect: {}, exclusive: true, isKeyed: false, canFind: false },
}

/** The delta in which an attempt began, and its space. */
export interface Beginning {
  readonly dot: Dot
  readonly space: string
}

/** The attempt that calls. */
export interface Caller extends Beginning {
  readonly kind: Kind
  /** The thing that is to be made, by a name of the program's own. */
  readonly order: string
  readonly idempotencyKey: string
  readonly host: number
}

export interface Thing extends Caller {
  readonly receipt: string
  /** From then on, the provider names its receipt and shows it. Before, the thing is only accepted. */
  readonly readyMs: number
  readonly shownMs: number
  /** The attempts that took it back. Under its key, the provider still answers as before, and makes no other one. */
  readonly removals: Beginning[]
}

type Plan = (afterMs: number, run: () => void) => void

export class Provider {
  readonly book: Thing[] = []
  readonly #refused = new Set<string>()
  /** When an order was last called for. */
  readonly #calledMs = new Map<string, number>()
  readonly #chance: Prng
  readonly #now: () => number
  readonly #plan: Plan

  constructor(chance: Prng, now: () => number, plan: Plan) {
    this.#chance = chance
    this.#now = now
    this.#plan = plan
  }

  /** Makes the thing, or fails. The answer may never come. */
  call(caller: Caller, answer: (outcome: Outcome) => void): void {
    const chance = this.#chance.fork(1)
    const sentMs = this.#now()
    this.#calledMs.set(caller.order, sentMs)
    const reply = (outcome: Outcome): void =>
      this.#plan(1 + chance.below(chance.pick([5, 100, 1_000])), () => answer(outcome))
    this.#plan(1 + chance.below(chance.pick([5, 100, 600])), () => {
      const { kind, idempotencyKey } = caller
      const fate = chance.below(20)
      if (kind.isKeyed && this.#refused.has(idempotencyKey)) return reply({ error: 'refused again', isNotDone: true })
      let thing = kind.isKeyed ? this.book.find((one) => one.idempotencyKey === idempotencyKey) : undefined
      if (thing === undefined) {
        if (fate === 0) return
        if (fate === 1) return reply({ error: 'out of order' })
        if (fate <= 3) {
          this.#refused.add(idempotencyKey)
          return reply({ error: 'refused', isNotDone: true })
        }
        const leftMs = sentMs + findAfterMs - this.#now()
        const shownMs = this.#now() + (chance.chance(0.5) ? 0 : chance.below(leftMs))
        const readyMs = fate === 4 ? shownMs : this.#now()
        thing = { ...caller, receipt: `r-${this.book.length + 1}`, readyMs, shownMs, removals: [] }
        this.book.push(thing)
      }
      if (fate === 5) return
      if (fate <= 7 && fate > 5) return reply({ error: 'the connection was reset' })
      reply(this.#answerFor(thing))
    })
  }

  #answerFor({ receipt, readyMs }: Thing): Outcome {
    if (readyMs > this.#now()) return { error: 'accepted', isAccepted: true }
    return { result: null, receipt }
  }

  /** Something that was called may not show yet. */
  isBusy(order: string): boolean {
    return this.#now() < (this.#calledMs.get(order) ?? -Infinity) + findAfterMs
  }

  /** What a person sees. */
  shown(order: string): readonly Thing[] {
    return this.book.filter((one) => one.order === order && one.removals.length === 0 && one.shownMs <= this.#now())
  }

  /** Takes back what an undo names. To do it twice changes nothing. */
  remove(undo: Value, by: Beginning, answer: (outcome: Outcome) => void): void {
    const { receipt } = Object(undo) as { readonly receipt?: string }
    this.#plan(1 + this.#chance.below(50), () => {
      for (const one of this.book) if (one.receipt === receipt) one.removals.push(by)
      this.#plan(1 + this.#chance.below(50), () => answer({ result: null }))
    })
  }

  /** Programs look for things of the space as it is now. One of a deleted space may still be taken back by a node that has not heard of it. */
  find({ order, space }: Caller, answer: (found: Outcome | undefined) => void): void {
    const chance = this.#chance.fork(2)
    this.#plan(1 + chance.below(50), () => {
      const thing = this.shown(order).find((one) => one.space === space)
      const found: Outcome | undefined =
        chance.below(20) === 0 ? { error: 'out of order' } : thing && { result: null, receipt: thing.receipt }
      this.#plan(1 + chance.below(50), () => answer(found))
    })
  }
}
