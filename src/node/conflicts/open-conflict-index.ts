/**
 * An index of the open conflicts on this node, by space, rule and entry. It is updated with each change, so reading it
 * is cheap.
 */
import { none } from '../../base/collections/short-lists.ts'
import { ConflictsByKey } from '../../conflicts/record/conflicts-by-key.ts'
import type { Severity } from '../../conflicts/rules/rule-interface.ts'
import type { ConflictEvent } from '../../conflicts/record/case-events.ts'

interface OpenedConflict extends Pick<ConflictEvent, 'rule' | 'severity' | 'keys' | 'escalationReason'> {
  readonly sinceMs: number
}

interface OpenConflict {
  readonly rule: string
  readonly severity: Severity
  /** Why a task was escalated. Undefined for other conflicts. */
  readonly escalationReason: string | undefined
  /**
   * When the conflict was opened. It is kept in whole seconds, so that V8 can store it as a small integer without a
   * heap object.
   */
  readonly sinceSeconds: number
}

interface OpenInSpace {
  readonly byId: Map<string, OpenConflict>
  readonly byKey: ConflictsByKey
  /**
   * A cache of the sorted conflict ids. It is computed on request, and reset to undefined when a conflict is added or
   * removed.
   */
  ids: readonly string[] | undefined
}

export class OpenConflictIndex {
  readonly #spaces = new Map<string, OpenInSpace>()
  /**
   * The state of the scan that fills this index, for each space. While the scan runs, the value is a symbol that
   * identifies the scan. A key with the value undefined means that the scan has finished and the index is complete.
   */
  readonly #searches = new Map<string, symbol | undefined>()

  /**
   * Notes that a scan for all open conflicts of a space has begun. The caller must call the returned function when the
   * scan has finished, which marks the index as complete.
   */
  search(space: string): () => void {
    const search = Symbol(space)
    this.#searches.set(space, search)
    return () => {
      if (this.#searches.get(space) === search) this.#searches.set(space, undefined)
    }
  }

  event({ space, id, rule, severity, keys, escalationReason, change }: ConflictEvent, nowMs: number): void {
    if (change === 'closed') this.remove(space, id)
    else if (change === 'opened' || change === 'reopened' || change === 'extended') {
      this.open(space, id, {
        rule,
        severity,
        sinceMs: nowMs,
        keys,
        ...(escalationReason !== undefined && { escalationReason }),
      })
    }
  }

  /** Adds or updates an open conflict. An update keeps the original opening time. */
  open(space: string, id: string, { rule, severity, sinceMs, keys, escalationReason }: OpenedConflict): void {
    let open = this.#spaces.get(space)
    if (open === undefined)
      this.#spaces.set(space, (open = { byId: new Map(), byKey: new ConflictsByKey(), ids: undefined }))
    const before = open.byId.get(id)
    if (before === undefined) open.ids = undefined
    const sinceSeconds = before?.sinceSeconds ?? Math.floor(sinceMs / 1000)
    open.byId.set(id, { rule, severity, escalationReason, sinceSeconds })
    open.byKey.set(id, keys)
  }

  remove(space: string, id: string): void {
    const open = this.#spaces.get(space)
    if (open?.byId.delete(id) !== true) return
    open.ids = undefined
    open.byKey.set(id, none)
  }

  ended(space: string): void {
    this.#spaces.delete(space)
    this.#searches.delete(space)
  }

  /**
   * Returns the sorted ids of all open conflicts in a space, or undefined until the scan that fills this index has
   * finished.
   */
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
  escalations(): ReadonlyMap<string, { readonly count: number; readonly sinceMs: number }> {
    const escalations = new Map<string, { count: number; sinceMs: number }>()
    for (const { escalationReason, sinceSeconds } of this.#all()) {
      if (escalationReason === undefined) continue
      const { count, sinceMs } = escalations.get(escalationReason) ?? { count: 0, sinceMs: Infinity }
      escalations.set(escalationReason, { count: count + 1, sinceMs: Math.min(sinceMs, 1000 * sinceSeconds) })
    }
    return escalations
  }

  *#all(): Generator<OpenConflict> {
    for (const { byId } of this.#spaces.values()) yield* byId.values()
  }
}
