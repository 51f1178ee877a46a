/** Finds the deltas in the log that removed something from an entry. A removal leaves no trace in the entry itself. */
import type { Delta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/dot.ts'
import type { SpaceView, Unseen } from '../rules/space-view.ts'

/** Limits on the deltas of one origin that a call reads, and on the keys indexed before the index is reset. Untuned. */
const maxScannedDeltas = 10_000
const maxIndexedKeys = 65_536

const byView = new WeakMap<SpaceView, LoggedRemovals>()

/** Returns the removal index of a view, which lives as long as the view. */
export function loggedRemovals(space: SpaceView): LoggedRemovals {
  let removals = byView.get(space)
  if (removals === undefined) byView.set(space, (removals = new LoggedRemovals(space)))
  return removals
}

class LoggedRemovals {
  readonly #space: SpaceView
  /** The range of each origin's log that is indexed, so that many calls after a partition read it once. */
  readonly #ranges = new Map<OriginId, { readonly from: number; readonly to: number }>()
  readonly #byKey = new Map<string, Dot[]>()

  constructor(space: SpaceView) {
    this.#space = space
  }

  clear(): void {
    this.#ranges.clear()
    this.#byKey.clear()
  }

  /**
   * The removals from an entry within the given parts of the log. `isComplete` is false if there may be others, because the
   * log is pruned or too long.
   */
  within(
    unseen: readonly Unseen[],
    key: string,
  ): { readonly removals: readonly Delta[]; readonly isComplete: boolean } {
    const space = this.#space
    if (this.#byKey.size > maxIndexedKeys) this.clear()
    let isComplete = true
    for (const [origin, from] of unseen) {
      const head = space.head(origin)
      const first = Math.max(from, space.floor(origin), head - maxScannedDeltas)
      isComplete &&= first === from
      const indexed = this.#ranges.get(origin)
      const range = indexed !== undefined && indexed.to >= first - 1 ? indexed : { from: head + 1, to: head }
      this.#index(origin, first, range.from - 1)
      this.#index(origin, range.to + 1, head)
      this.#ranges.set(origin, { from: Math.min(first, range.from), to: head })
    }
    const starts = new Map(unseen)
    const dots = (this.#byKey.get(key) ?? []).filter(({ origin, seq }) => seq >= (starts.get(origin) ?? Infinity))
    return { removals: dots.flatMap((dot) => space.delta(dot) ?? []), isComplete }
  }

  #index(origin: OriginId, from: number, to: number): void {
    for (let seq = from; seq <= to; seq++) {
      const { clears = [], writes = [] } = this.#space.delta({ origin, seq }) ?? {}
      const removed = [...clears, ...writes.filter(({ value }) => value === undefined)]
      for (const key of new Set(removed.map((change) => change.key))) {
        const dots = this.#byKey.get(key)
        if (dots === undefined) this.#byKey.set(key, [{ origin, seq }])
        else dots.push({ origin, seq })
      }
    }
  }
}
