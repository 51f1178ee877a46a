/**
 * Estimates the memory of a Yjs document. Measured with yjs 13.6.33 over 20,000 of each kind: a single character takes
 * 160 bytes, an embed 200, a shared type 500 and a subdocument 1,900.
 */
import type * as Y from 'yjs'
import { yjs } from './document-libraries.ts'
import { structKind, valueMemory, type Struct } from './yjs-check.ts'

const itemBytes = 200
const typeBytes = 500
const subdocumentBytes = 1900

/** Estimates the bytes that a struct of an update adds to a document. */
export function estimateMemory({ kind, content, end, valueBytes }: Struct): number {
  if (kind === structKind.doc) return subdocumentBytes + 30 * (end - content)
  return (kind === structKind.type ? typeBytes : itemBytes) + valueBytes
}

/**
 * Estimates the bytes that a document takes now. This is usually less than the sum over its updates, because Yjs drops
 * deleted content and merges adjacent items.
 */
export function countMemory(doc: Y.Doc): number {
  const { Item } = yjs()
  let total = 0
  for (const structs of doc.store.clients.values()) {
    for (const struct of structs) total += struct instanceof Item ? itemMemory(struct) : itemBytes
  }
  return total
}

function itemMemory({ content }: Y.Item): number {
  switch (content.getRef()) {
    case structKind.deleted:
      return itemBytes
    case structKind.string:
      return itemBytes + 2 * content.getLength()
    case structKind.type:
      return typeBytes
    case structKind.doc:
      return subdocumentBytes + valueMemory([(content as Y.ContentDoc).doc.guid, (content as Y.ContentDoc).opts])
    case structKind.format:
      return itemBytes + valueMemory([(content as Y.ContentFormat).key, (content as Y.ContentFormat).value])
    default:
      return itemBytes + valueMemory(content.getContent())
  }
}
