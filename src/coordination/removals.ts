/**
 * The writes that a turn must follow although its keys show no dot of them: those that have removed cells, and those
 * that have changed an aggregate such as a sum, which the entries that still count towards it need not show.
 * Recent ones are kept by key, so that a turn waits for no unrelated write. One version vector covers all the others.
 */
import type { Delta } from '../crdt/delta.ts'
import { joinVector, type Dot, type ReadonlyVector, type Vector } from '../crdt/version-vector.ts'
import { termKey } from '../replica/indexes/term-keys.ts'
import type { Space } from '../replica/space.ts'
import { rememberMs } from './timing.ts'

/** A generation with this many keys ends early. */
const maxKeys = 20_000

export class Removals {
  /** Covers every such write that `of` does not return. It is replaced when it advances, and never modified. */
  baseline: ReadonlyVector
  readonly #space: Space
  #current = new Map<string, Vector>()
  #previous = new Map<string, Vector>()
  #rotatedMs = -Infinity

  /** Any of the writes that the replica already has may be a removal. */
  constructor(space: Space) {
    this.#space = space
    this.baseline = new Map(space.vector)
  }

  of(key: string): Dot[] {
    const heads = [...(this.#previous.get(key) ?? []), ...(this.#current.get(key) ?? [])]
    return heads.map(([origin, seq]) => ({ origin, seq }))
  }

  applied(delta: Delta, nowMs: number): void {
    const { origin, seq, clears, writes } = delta
    const changed = new Set([...clears, ...writes].map(({ key }) => key))
    const keys = new Set(
      [...changed].flatMap((key) => this.#space.indexes.aggregating(key)).map((index) => termKey(index, null)),
    )
    // An entry in which the delta has also put a value has its dot.
    for (const { key, value } of writes) if (value !== undefined) changed.delete(key)
    for (const key of changed) keys.add(key)
    if (keys.size === 0) return
    if (nowMs - this.#rotatedMs >= rememberMs || this.#current.size >= maxKeys) this.#rotate(nowMs)
    for (const key of keys) this.#current.getOrInsertComputed(key, () => new Map()).set(origin, seq)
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
