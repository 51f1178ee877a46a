/**
 * An index of the open conflicts on this node, by space, rule and entry. It is updated with each change, so reading it
 * is cheap.
 */
import { none } from '../../base/short-lists.ts'
import { ConflictsByKey } from '../../conflicts/record/conflicts-by-key.ts'
import type { Severity } from '../../conflicts/rules/rule.ts'
import type { ConflictEvent } from '../../conflicts/record/case-events.ts'

interface OpenedConflict extends Pick<ConflictEvent, 'rule' | 'severity' | 'keys' | 'why'> {
  readonly sinceMs: number
}

interface TallyEntry {
  readonly rule: string
  readonly severity: Severity
  /** Why a task was escalated. Undefined for other conflicts. */
  readonly why: string | undefined
  /** Whole seconds fit into a small integer, which needs no heap object. */
  readonly sinceSeconds: number
}

interface OpenInSpace {
  readonly byId: Map<string, TallyEntry>
  readonly byKey: ConflictsByKey
  /** Sorted ids. Undefined until they are requested, and again after a change. */
  ids: readonly string[] | undefined
}

export class ConflictTally {
  readonly #spaces = new Map<string, OpenInSpace>()
  /** The running scan for open conflicts in each space. Undefined once it has finished and the tally is complete. */
  readonly #searches = new Map<string, symbol | undefined>()

  /** Starts a search for all open conflicts. Call the returned function when it is complete. */
  search(space: string): () => void {
    const search = Symbol(space)
    this.#searches.set(space, search)
    return () => {
      if (this.#searches.get(space) === search) this.#searches.set(space, undefined)
    }
  }

  event({ space, id, rule, severity, keys, why, change }: ConflictEvent, nowMs: number): void {
    if (change === 'settled') this.settled(space, id)
    else if (change === 'opened' || change === 'reopened' || change === 'grown') {
      this.open(space, id, { rule, severity, sinceMs: nowMs, keys, ...(why !== undefined && { why }) })
    }
  }

  /** Adds or updates an open conflict. An update keeps the original opening time. */
  open(space: string, id: string, { rule, severity, sinceMs, keys, why }: OpenedConflict): void {
    let open = this.#spaces.get(space)
    if (open === undefined)
      this.#spaces.set(space, (open = { byId: new Map(), byKey: new ConflictsByKey(), ids: undefined }))
    const before = open.byId.get(id)
    if (before === undefined) open.ids = undefined
    const sinceSeconds = before?.sinceSeconds ?? Math.floor(sinceMs / 1000)
    open.byId.set(id, { rule, severity, why, sinceSeconds })
    open.byKey.set(id, keys)
  }

  settled(space: string, id: string): void {
    const open = this.#spaces.get(space)
    if (open?.byId.delete(id) !== true) return
    open.ids = undefined
    open.byKey.set(id, none)
  }

  ended(space: string): void {
    this.#spaces.delete(space)
    this.#searches.delete(space)
  }

  /** The sorted ids of all open conflicts. Undefined until the search for them is complete. */
  ids(space: string): readonly string[] | undefined {
    if (!this.#searches.has(space) || this.#searches.get(space) !== undefined) return undefined
    const open = this.#spaces.get(space)
    return open === undefined ? none : (open.ids ??= [...open.byId.keys()].sort())
  }

  has(space: string, id: string): boolean {
    return this.#spaces.get(space)?.byId.has(id) === true
  }

  /** The ids of open conflicts that involve this entry. */
  on(space: string, key: string): readonly string[] {
    return this.#spaces.get(space)?.byKey.idsOn(key) ?? none
  }

  /** The number of open conflicts of each rule. */
  byRule(): ReadonlyMap<string, number> {
    const counts = new Map<string, number>()
    for (const { rule } of this.#all()) counts.set(rule, (counts.get(rule) ?? 0) + 1)
    return counts
  }

  /** Returns the opening time of the oldest open conflict of each severity. */
  oldest(): ReadonlyMap<Severity, number> {
    const oldest = new Map<Severity, number>()
    for (const { severity, sinceSeconds } of this.#all()) {
      oldest.set(severity, Math.min(oldest.get(severity) ?? Infinity, 1000 * sinceSeconds))
    }
    return oldest
  }

  /** Returns the open task escalations by reason: their count, and when the oldest was opened. */
  questions(): ReadonlyMap<string, { readonly count: number; readonly sinceMs: number }> {
    const questions = new Map<string, { count: number; sinceMs: number }>()
    for (const { why, sinceSeconds } of this.#all()) {
      if (why === undefined) continue
      const { count, sinceMs } = questions.get(why) ?? { count: 0, sinceMs: Infinity }
      questions.set(why, { count: count + 1, sinceMs: Math.min(sinceMs, 1000 * sinceSeconds) })
    }
    return questions
  }

  *#all(): Generator<TallyEntry> {
    for (const { byId } of this.#spaces.values()) yield* byId.values()
  }
}
