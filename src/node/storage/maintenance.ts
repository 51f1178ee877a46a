/** A node's background maintenance: removing the rows of deleted spaces, and preloading the Merkle trees. */
import { SkeinError } from '../../base/errors.ts'
import { spaceRange, table, tableRange, tablesOfSpace } from '../../replica/row-keys.ts'
import type { NodeCore } from '../node-core-interface.ts'

type MaintenanceHost = Pick<NodeCore, 'replica' | 'store' | 'flush'>

export class Maintenance {
  readonly #node: MaintenanceHost
  #purging: Promise<void> = Promise.resolve()
  /** How many of the deleted spaces in the replica's `reclaimable` list have had all their rows removed. */
  #purged = 0

  constructor(node: MaintenanceHost) {
    this.#node = node
  }

  /** Resumes the removal of spaces that an earlier run did not finish, and starts preloading the Merkle trees. */
  start(): void {
    if (this.#node.replica.reclaimable.length > 0) void this.purge()
    void this.#readTrees()
    void this.#dropEvidence()
  }

  /**
   * Removes the deltas that version 0.2 retained from the losing side of a fork. Nothing reads these deltas, and
   * purging an entry would not erase the values in them.
   */
  async #dropEvidence(): Promise<void> {
    const { replica, store } = this.#node
    try {
      for await (const page of store.range(tableRange(table.evidence))) for (const [key] of page) replica.remove(key)
    } catch (error) {
      // The store is closed or corrupt. The next start retries.
      if (!(error instanceof SkeinError)) throw error
    }
  }

  /**
   * Preloads the leaves of the Merkle trees in the background after opening. A node that has been down is about to
   * update most leaves as it catches up, and would otherwise read each leaf from the store separately.
   */
  async #readTrees(): Promise<void> {
    const { replica, store } = this.#node
    try {
      for (const { tree, number } of replica.spaces) {
        if (tree.whole) continue
        for await (const page of store.range(spaceRange(table.leaf, number))) {
          for (const [key, row] of page) tree.loadLeaf(key, row)
        }
        tree.markRowsComplete()
      }
    } catch (error) {
      // The store is closed or corrupt. Leaves are then read on demand, and the reader gets the error.
      if (!(error instanceof SkeinError)) throw error
    }
  }

  async stop(): Promise<void> {
    await this.#purging.catch(() => undefined)
  }

  /**
   * Removes the rows of deleted spaces. Resolves once they are gone, or if the store fails: the next start then
   * continues.
   */
  purge(): Promise<void> {
    const { replica, store } = this.#node
    this.#purging = this.#purging
      .then(async () => {
        while (this.#purged < replica.reclaimable.length) {
          const dead = replica.reclaimable.slice(this.#purged)
          // Pending writes of these spaces must reach the store first.
          await this.#node.flush()
          for (const { first, last } of toRanges(dead)) {
            for (const tableId of tablesOfSpace) {
              const range = { gte: spaceRange(tableId, first).gte, lt: spaceRange(tableId, last).lt }
              for await (const page of store.range(range)) {
                for (const [key] of page) replica.remove(key)
                await this.#node.flush()
              }
            }
          }
          this.#purged += dead.length
        }
      })
      .catch((error: unknown) => {
        // The store was closed or is full. The next start continues.
        if (!(error instanceof SkeinError)) throw error
      })
    return this.#purging
  }
}

/**
 * Merges the numeric ids of spaces into ranges of consecutive ids, so that fewer store scans are needed. Every scan is
 * costly, and a scan that finds nothing is the store's slowest case.
 */
function toRanges(numbers: readonly number[]): readonly { readonly first: number; readonly last: number }[] {
  const runs: { readonly first: number; last: number }[] = []
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const run = runs.at(-1)
    if (run?.last === number - 1) run.last = number
    else runs.push({ first: number, last: number })
  }
  return runs
}
