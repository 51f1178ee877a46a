/** The row that records which node a store belongs to. */
import { binaryString, fromBinaryString } from '../../base/encoding/bytes.ts'
import { metaKey } from '../../replica/row-keys.ts'
import type { Store } from '../../store/store-interface.ts'

export const nodeKey: Uint8Array = metaKey('node')

export function readNodeId(store: Store): string | undefined {
  const stored = store.get(nodeKey)
  return stored === undefined ? undefined : binaryString(stored)
}

export function writeNodeId(store: Store, node: string): Promise<void> {
  const batch = store.batch()
  batch.put(nodeKey, fromBinaryString(node))
  return store.write(batch, 'disk')
}
