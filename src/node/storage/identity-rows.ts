/** The rows that record which node a store belongs to, and whether it was restored from a backup. */
import { binaryString, fromBinaryString } from '../../base/encoding/bytes.ts'
import { localKey, metaKey } from '../../replica/rows/row-keys.ts'
import type { Store } from '../../store/store-interface.ts'

export const nodeKey: Uint8Array = metaKey('node')

export function readNodeId(store: Store): string | undefined {
  const stored = store.get(nodeKey)
  return stored === undefined ? undefined : binaryString(stored)
}

export function writeNodeId(store: Store, node: string): Promise<void> {
  const batch = store.batch()
  batch.put(nodeKey, fromBinaryString(node))
  return store.write(batch)
}

// The row that marks a store as restored from a backup. Such a node is *detached*: it links to no peer until it is
// started with a join address. Otherwise its former fleet would repeat on it the deletions that the backup should undo.

export const restoredKey: Uint8Array = localKey('restored')

export function isRestored(store: Store): boolean {
  return store.get(restoredKey) !== undefined
}

/** Makes a restored store an ordinary one. */
export function clearRestored(store: Store): Promise<void> {
  const batch = store.batch()
  batch.del(restoredKey)
  return store.write(batch)
}
