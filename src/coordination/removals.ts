/**
 * The writes that have removed cells of a space. They leave no dot in their entries, and a turn must still follow them.
 * Recent ones are kept by key, so that a turn waits for no unrelated write. One version vector covers all the others.
 */
import type { Delta } from '../crdt/delta.ts'
import { joinVector, type Dot, type ReadonlyVector, type Vector } from '../crdt/version-vector.ts'
import { rememberMs } from './timing.ts'

/** A generation with this many keys ends early. */
const maxKeys = 20_000

export class Removals {
  /** Covers every removal that `of` does not return. It is replaced when it advances, and never modified. */
  baseline: ReadonlyVector
  #current = new Map<string, Vector>()
  #previous = new Map<string, Vector>()
  #rotatedMs = -Infinity

  /** Any of the writes that the replica already has may be a removal. */
  constructor(vector: ReadonlyVector) {
    this.baseline = new Map(vector)
  }

  of(key: string): Dot[] {
    const heads = [...(this.#previous.get(key) ?? []), ...(this.#current.get(key) ?? [])]
    return heads.map(([origin, seq]) => ({ origin, seq }))
  }

  applied(delta: Delta, nowMs: number): void {
    const { origin, seq, clears, writes } = delta
    if (clears.length === 0 && writes.every(({ value }) => value !== undefined)) return
    const keys = new Set([...clears, ...writes].map(({ key }) => key))
    // An entry in which the delta has also put a value has its dot.
    for (const { key, value } of writes) if (value !== undefined) keys.delete(key)
    if (nowMs - this.#rotatedMs >= rememberMs || this.#current.size >= maxKeys) this.#rotate(nowMs)
    for (const key of keys) this.#current.set(key, (this.#current.get(key) ?? new Map()).set(origin, seq))
  }

  #rotate(nowMs: number): void {
    if (this.#previous.size > 0) {
      const baseline = new Map(this.baseline)
      for (const heads of this.#previous.values()) joinVector(baseline, heads)
      this.baseline = baseline
    }
    this.#previous = this.#current
    this.#current = new Map()
    this.#rotatedMs = nowMs
  }
}
