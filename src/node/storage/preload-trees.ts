/** Background work after a node has opened. */
import { SkeinError } from '../../base/errors.ts'
import { spaceNumberOf, table, tableRange } from '../../replica/rows/row-keys.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'

/**
 * Preloads the leaves of the Merkle trees in the background after opening. A node that has been down is about to update
 * most leaves as it catches up, and would otherwise read each leaf from the store separately.
 */
export async function preloadTrees({ replica, store }: Pick<NodeCore, 'replica' | 'store'>): Promise<void> {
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
