/**
 * Counts how often similar conflicts recur after being resolved. A conflict counts as a recurrence only if its writes
 * happened after the previous conflict was resolved. A burst of simultaneous conflicts therefore counts once. The
 * counts are kept in memory only.
 */
import { limits } from '../../base/limits.ts'

/**
 * Pairs of rule and key prefix per space whose conflicts are counted for `similarConflicts`. The oldest are evicted
 * first. A space is unlikely to have more kinds of keys. Untuned.
 */
const maxSimilarGroups = 1_000

export class Recurrences {
  /**
   * The times at which conflicts were resolved, for each group of similar conflicts. The map is ordered so that the
   * most recently resolved group comes last.
   */
  readonly #resolvedMs = new Map<string, readonly number[]>()

  /** Records a resolution at `atMs`. `writtenMs` is the time of the conflict's last branch. */
  noteClosed(group: string, writtenMs: number, atMs: number): void {
    const times = this.#resolvedMs.get(group) ?? []
    if (writtenMs <= (times.at(-1) ?? -Infinity)) return
    this.#resolvedMs.delete(group)
    this.#resolvedMs.set(group, [...times.slice(1 - 10 * limits.similarConflicts), atMs])
    for (const oldest of this.#resolvedMs.keys()) {
      if (this.#resolvedMs.size <= maxSimilarGroups) return
      this.#resolvedMs.delete(oldest)
    }
  }

  /** Returns how many conflicts of a group were resolved in the day before `writtenMs`. */
  before(group: string, writtenMs: number): number {
    const times = this.#resolvedMs.get(group) ?? []
    return times.filter((atMs) => atMs < writtenMs && atMs >= writtenMs - limits.recurrenceMs).length
  }
}
