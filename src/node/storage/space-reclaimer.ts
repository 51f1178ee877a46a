/**
 * Removes the rows of deleted and dropped spaces in the background, page by page. It also removes the rows of large
 * deleted entries; see `DroppedBranches`. `StoreCleaner` then frees their disk.
 *
 * No progress is recorded. The tombstone of a space says that its rows must go, so the next start continues whatever a
 * crash interrupted.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { SkeinError } from '../../base/errors.ts'
import type { RowRange } from '../../base/row-interfaces.ts'
import { spaceRange, tablesOfSpace } from '../../replica/rows/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'
import type { StoreCleaner } from './store-cleaner.ts'

/** The delay before another attempt, after a full disk. It doubles up to the maximum. */
const firstRetryMs = 5_000
const maxRetryMs = 3_600_000

interface ReclaimerHost extends Pick<NodeCore, 'replica' | 'store' | 'flush' | 'isOpen'> {
  readonly cleaner: Pick<StoreCleaner, 'rowsRemoved'>
}

/** Consecutive numeric ids of spaces. Their rows are adjacent in each table. */
interface IdRange {
  readonly first: number
  readonly last: number
}

export class SpaceReclaimer {
  readonly #node: ReclaimerHost
  #running: Promise<void> = Promise.resolve()
  /** How many numeric ids have been taken from the replica's `reclaimable` list. */
  #taken = 0
  /** The numeric ids of the spaces that may still have rows. */
  readonly #pending = new Set<number>()
  /** The live spaces in which deletions of large entries have left rows. */
  readonly #withDroppedRows = new Set<Space>()
  #retry: NodeJS.Timeout | undefined
  #retryMs = firstRetryMs

  constructor(node: ReclaimerHost) {
    this.#node = node
  }

  /** Reclaims the spaces that have been removed so far. Resolves after one attempt, and schedules another if needed. */
  run(): Promise<void> {
    this.#running = this.#running.then(() => this.#attempt())
    return this.#running
  }

  /** Removes the rows that deletions of large entries have left in a space, if there are any. */
  entriesDeleted(space: Space): void {
    if (space.entries.droppedBranches.isEmpty || this.#withDroppedRows.has(space)) return
    this.#withDroppedRows.add(space)
    void this.run()
  }

  /**
   * Like `run`. Resolves with whether the rows of all former spaces with this name, and those of deleted entries, are
   * known to be removed.
   */
  async removeRowsOf(name: string): Promise<boolean> {
    const awaitsRescue = [...this.#node.replica.deletions.unrescued].some((space) => space.name === name)
    await this.run()
    return !awaitsRescue && this.#pending.size === 0 && ![...this.#withDroppedRows].some((space) => space.name === name)
  }

  async stop(): Promise<void> {
    await this.#running.catch(() => undefined)
    clearTimeout(this.#retry)
  }

  get #isDone(): boolean {
    return this.#pending.size === 0 && this.#withDroppedRows.size === 0
  }

  async #attempt(): Promise<void> {
    const { reclaimable } = this.#node.replica
    for (const number of reclaimable.slice(this.#taken)) this.#pending.add(number)
    this.#taken = reclaimable.length
    if (this.#isDone) return
    try {
      // The tombstones and the last writes of these spaces must reach the store first.
      await this.#node.flush()
      for (const ids of toRanges([...this.#pending])) await this.#empty(ids)
      for (const space of this.#withDroppedRows) await this.#removeDroppedRows(space)
    } catch (error) {
      // The store is closed or full.
      if (!(error instanceof SkeinError)) throw error
    }
    this.#planRetry()
  }

  async #removeDroppedRows(space: Space): Promise<void> {
    while (this.#node.isOpen() && space.removeDroppedRows()) {
      await this.#node.flush()
      // An in-memory store never waits for I/O.
      await nextTurn()
    }
    if (this.#node.isOpen()) this.#withDroppedRows.delete(space)
  }

  #planRetry(): void {
    clearTimeout(this.#retry)
    if (this.#isDone) this.#retryMs = firstRetryMs
    else if (this.#node.isOpen()) {
      this.#retry = setTimeout(() => {
        this.#retryMs = Math.min(2 * this.#retryMs, maxRetryMs)
        void this.run()
      }, this.#retryMs).unref()
    }
  }

  async #empty(ids: IdRange): Promise<void> {
    let removedBytes = 0
    for (const table of tablesOfSpace) {
      if (!this.#node.isOpen()) return
      removedBytes += await this.#removeRows(rowsOf(table, ids))
    }
    for (let number = ids.first; number <= ids.last; number++) this.#pending.delete(number)
    if (removedBytes > 0) this.#node.cleaner.rowsRemoved(removedBytes)
  }

  /** Removes one page per commit, so that other writes never wait long. Returns the size of the rows. */
  async #removeRows(range: RowRange): Promise<number> {
    const { replica, store } = this.#node
    let sizeBytes = 0
    for await (const page of store.range(range)) {
      for (const [key, value] of page) {
        replica.remove(key)
        sizeBytes += key.length + value.length
      }
      await this.#node.flush()
    }
    return sizeBytes
  }
}

function rowsOf(table: number, { first, last }: IdRange): RowRange {
  return { gte: spaceRange(table, first).gte, lt: spaceRange(table, last).lt }
}

/**
 * Merges the numeric ids of spaces into ranges of consecutive ids, so that fewer store scans are needed. Every scan is
 * costly, and a scan that finds nothing is the store's slowest case.
 */
function toRanges(numbers: readonly number[]): readonly IdRange[] {
  const runs: { readonly first: number; last: number }[] = []
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const run = runs.at(-1)
    if (run?.last === number - 1) run.last = number
    else runs.push({ first: number, last: number })
  }
  return runs
}
