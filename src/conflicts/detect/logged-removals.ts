/** Finds the deltas in the log that removed something from an entry. A removal leaves no trace in the entry itself. */
import type { Delta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import type { SpaceView, Unseen } from '../rules/space-view.ts'

/**
 * `maxScannedDeltas` limits how many deltas of one origin a lookup reads. The index of removals is reset once it holds
 * more than `maxIndexedKeys` keys. Untuned.
 */
const maxScannedDeltas = 10_000
const maxIndexedKeys = 65_536

const byView = new WeakMap<SpaceView, LoggedRemovals>()

/**
 * Returns the index of logged removals for a view of a space. The index is created on first use, and lives as long as
 * the view.
 */
export function loggedRemovals(space: SpaceView): LoggedRemovals {
  let removals = byView.get(space)
  if (removals === undefined) byView.set(space, (removals = new LoggedRemovals(space)))
  return removals
}

class LoggedRemovals {
  readonly #space: SpaceView
  /**
   * The range of each origin's log that has already been indexed. Healing a partition causes many lookups, and this
   * lets them share one read of the log.
   */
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
   * Returns the deltas in the given log ranges that removed something from an entry. `isComplete` is false if others
   * may exist, because a range has been pruned or is too long to scan.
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
