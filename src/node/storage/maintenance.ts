/** Background work after a node has opened: preloading the Merkle trees, and removing rows of earlier versions. */
import { SkeinError } from '../../base/errors.ts'
import { spaceNumberOf, table, tableRange } from '../../replica/row-keys.ts'
import type { NodeCore } from '../node-core-interface.ts'

type MaintenanceHost = Pick<NodeCore, 'replica' | 'store'>

export class Maintenance {
  readonly #node: MaintenanceHost

  constructor(node: MaintenanceHost) {
    this.#node = node
  }

  start(): void {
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
      const trees = new Map(replica.spaces.filter(({ tree }) => !tree.whole).map(({ number, tree }) => [number, tree]))
      if (trees.size === 0) return
      for await (const page of store.range(tableRange(table.leaf))) {
        for (const [key, row] of page) trees.get(spaceNumberOf(key).value)?.loadLeaf(key, row)
      }
      for (const tree of trees.values()) tree.markRowsComplete()
    } catch (error) {
      // The store is closed or corrupt. Leaves are then read on demand, and the reader gets the error.
      if (!(error instanceof SkeinError)) throw error
    }
  }
}
