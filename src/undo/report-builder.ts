/** Collects the report of an undo. What was written adds up over its passes, and what is left is that of the last one. */
import { limits } from '../base/limits.ts'
import type { UndoChange, UndoFinding, UndoReport } from './report.ts'

/** Keeps the first items, and counts all. */
class CappedList<Item> {
  readonly items: Item[] = []
  count = 0

  add(item: Item): void {
    if (this.count++ < limits.pageItems) this.items.push(item)
  }
}

class Leftovers {
  readonly review: CappedList<UndoFinding> = new CappedList()
  readonly overwritten: CappedList<UndoFinding> = new CappedList()
  readonly startedTasks: CappedList<UndoReport['startedTasks'][number]> = new CappedList()
  /** By the key of the budget. */
  readonly spending: Map<string, number> = new Map()
  /** The parts of a large entry, and a turn that is repeated, report the same finding. */
  readonly listed: Set<string> = new Set()
}

export class ReportBuilder {
  readonly writtenInPass: Set<string> = new Set()
  readonly #restored = new Set<string>()
  readonly #changes = new CappedList<UndoChange>()
  readonly #cancelled = new CappedList<string>()
  #left = new Leftovers()

  beginPass(): void {
    this.writtenInPass.clear()
    this.#left = new Leftovers()
  }

  wrote(keys: readonly string[], changes: readonly UndoChange[]): void {
    for (const key of keys) {
      this.writtenInPass.add(key)
      this.#restored.add(key)
    }
    for (const change of changes) this.#changes.add(change)
  }

  hasRestored(key: string): boolean {
    return this.#restored.has(key)
  }

  cancelled(key: string, id: string): void {
    this.writtenInPass.add(key)
    this.#cancelled.add(id)
  }

  started(id: string, state: string): void {
    this.#left.startedTasks.add({ id, state })
  }

  spent(key: string, amount: number): void {
    const { spending } = this.#left
    spending.set(key, (spending.get(key) ?? 0) + amount)
  }

  list(finding: UndoFinding): void {
    const { listed, review, overwritten } = this.#left
    const name = JSON.stringify([finding.key, finding.field, finding.cause])
    if (listed.has(name)) return
    listed.add(name)
    ;(finding.cause === 'overwritten' ? overwritten : review).add(finding)
  }

  finish({
    touched,
    ...outcome
  }: Omit<UndoReport, keyof UndoReport['counts'] | 'counts' | 'changes' | 'spending'> & {
    readonly touched: number
  }): UndoReport {
    const { review, overwritten, startedTasks, spending } = this.#left
    return {
      ...outcome,
      counts: {
        touched,
        restored: this.#restored.size,
        review: review.count,
        overwritten: overwritten.count,
        cancelledTasks: this.#cancelled.count,
        startedTasks: startedTasks.count,
      },
      changes: this.#changes.items,
      // The entries that hold a transaction back come before those that wait for them.
      review: review.items.toSorted((a, b) => Number(a.cause === 'tied') - Number(b.cause === 'tied')),
      overwritten: overwritten.items,
      cancelledTasks: this.#cancelled.items,
      startedTasks: startedTasks.items,
      spending: Array.from(spending, ([key, amount]) => ({ key, amount })).slice(0, limits.pageItems),
    }
  }
}
