/**
 * Deletes the long texts of a memory with it, whichever client deletes it. Only the LangGraph store writes such
 * texts; see docs/internals/conversations.md.
 */
import { limits } from '@skein/core/base'
import { register, set, typeOf, type Space, type StagedWrite } from '@skein/core/plugin'
import type { SkeinNode } from '@skein/core'
import { inventoryPrefix, isMemoryId, piecesPrefix } from '../storage-layout.ts'

/** A deletion leaves further texts to the store's next sweep, rather than make its transaction too large. */
const maxTransactionBytes = limits.deltaBytes / 2

/** Adds to a write the deletion of the texts of each memory that it deletes. */
export function deleteTexts(node: SkeinNode, { space, change }: StagedWrite): void {
  const deleted: string[] = []
  change.eachChanged((entry, _, isCleared) => {
    if (isCleared && isMemoryId(entry.key) && change.types(entry).length === 0) deleted.push(entry.key)
  })
  let sizeBytes = change.stagedBytes
  for (const id of deleted) {
    const keys = entriesOfTexts(space, id)
    // An open conflict may show any of the texts, and an absent member may have picked one.
    if (keys.length === 0 || node.conflictsOn(space, id).length > 0 || node.fleet.absentMembers(space).length > 0)
      continue
    sizeBytes += keys.reduce((sum, key) => sum + Buffer.byteLength(key), 0)
    if (sizeBytes > maxTransactionBytes) return
    for (const key of keys) change.delete(space.entry(key), typeOf)
  }
}

/** Returns no keys while an upload is in progress. Its writer collects the texts afterwards. */
function entriesOfTexts(space: Space, id: string): readonly string[] {
  const inventory = inventoryPrefix + id
  const digests = set.read(space.entry(inventory).cells(set.id)).value
  if (digests.length === 0 || !digests.every(isDigest)) return []
  const texts = digests.flatMap((digest) => {
    const list = `${piecesPrefix}${id}/${digest}`
    const { value } = register.read(space.entry(list).cells(register.id))
    const pieces = new Set(Array.isArray(value) ? value.filter(isDigest) : [])
    return [list, ...Array.from(pieces, (piece) => `${list}/${piece}`)]
  })
  return [inventory, ...texts]
}

function isDigest(value: unknown): value is string {
  return typeof value === 'string' && /^[0-9a-f]{64}$/.test(value)
}
