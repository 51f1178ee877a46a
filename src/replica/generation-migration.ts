/**
 * Moves a joining node's early writes into a newer generation of the space. A node may write before it meets its first
 * peers, and then learn that they have a newer generation. Without the migration, the node would either lose these
 * entries or remain isolated with them.
 */
import { limits } from '../base/limits.ts'
import type { Sibling } from '../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import { notesTypeId } from '../crdt/crdt-type-interface.ts'
import { bytesToWrite, decodeStoredDelta } from '../crdt/delta.ts'
import { maxNoteUpdates } from '../crdt/entry-notes.ts'
import { nodeOf } from '../crdt/version-vector.ts'
import type { Replica } from './replica.ts'
import type { Space } from './space.ts'
import type { StoredSibling } from './rows/cell-page.ts'
import { declarationPrefix, isSystemKey, rescuedPrefix, versionsPrefix } from '../base/reserved-keys.ts'

/**
 * Limits on the size of a migration, which runs in one synchronous step. A migration of this size takes a few hundred
 * milliseconds.
 */
const maxDeltas = 10_000
const maxBytes = 8 * 2 ** 20
/**
 * A space is not migrated if it contains a write older than this. Migration gives every value a new timestamp, which
 * would make old values appear recent.
 */
export const maxMigrationAgeMs: number = 10 * 60_000

interface MigratedSibling {
  readonly key: string
  readonly sibling: Sibling & Pick<StoredSibling, 'name'>
}

/**
 * Moves this node's writes in a space to the newer `generation`, and deletes the old generation. Returns false and
 * changes nothing if:
 * - other nodes wrote to the space, or it has rescued values
 * - the space is too old or too large, or its log is incomplete
 * - too many writes are waiting for the disk
 */
export function migrateToGeneration(replica: Replica, space: Space, generation: number, nowMs: number): boolean {
  const keys = migratableKeys(space, nodeOf(replica.origin), nowMs)
  if (keys === undefined) return false
  const moving: MigratedSibling[] = []
  let remainingBytes = maxBytes
  for (const key of keys) {
    if (key.startsWith(rescuedPrefix)) return false
    if (isSystemKey(key) && !key.startsWith(declarationPrefix) && !key.startsWith(versionsPrefix)) continue
    for (const sibling of space.entry(key).siblings()) {
      // Notes refer to the dots of the old generation. The writes below note the existence of their entries anew.
      if (sibling.name.charCodeAt(0) === notesTypeId) continue
      const item = { key, sibling }
      moving.push(item)
      remainingBytes -= sizeOf(item)
    }
  }
  // Check the size and the disk backlog now, because the writes must not fail once the old generation is deleted.
  if (remainingBytes < 0 || replica.waitingBytes > limits.uncommittedBytes - 4 * maxBytes) return false
  const next = replica.openGeneration(space.name, generation)
  if (next === undefined) return false
  for (const [agent, items] of Map.groupBy(moving, ({ sibling }) => sibling.agent)) {
    let batch: MigratedSibling[] = []
    let sizeBytes = 0
    const write = (): void => {
      replica.transact(next, { nowMs, agent, reason: 'moved', isCopy: true }, (change) => {
        for (const { key, sibling } of batch) {
          change.repair(next.entry(key), sibling.name, [], sibling.value, sibling.expires)
        }
      })
      batch = []
      sizeBytes = 0
    }
    for (const item of items) {
      if (batch.at(-1)?.key !== item.key) sizeBytes += maxNoteUpdates(next.entry(item.key)).sizeBytes
      batch.push(item)
      sizeBytes += sizeOf(item)
      // Each value may add one note, so a batch has at most half of a delta's writes.
      if (sizeBytes > limits.deltaBytes / 2 || batch.length >= limits.deltaWrites / 2) write()
    }
    if (batch.length > 0) write()
  }
  // Start a new epoch, so that new list items cannot get the ids of migrated items. An item's id contains the origin
  // and sequence number that created it, and sequence numbers restart in the new generation.
  replica.renewSoon()
  return true
}

function sizeOf({ key, sibling: { name, value } }: MigratedSibling): number {
  return bytesToWrite(key, name, value, 0)
}

/**
 * Returns every key ever written to the space. Returns undefined if the space cannot be migrated: other nodes also
 * wrote to it, it is too old or too large, or its log is incomplete.
 */
function migratableKeys({ replicaSet, logs }: Space, node: string, nowMs: number): Set<string> | undefined {
  if (replicaSet.size > 0) return undefined
  const keys = new Set<string>()
  let deltas = 0
  for (const log of logs.values()) {
    deltas += log.seq
    if (nodeOf(log.origin) !== node || log.fork !== undefined || deltas > maxDeltas) return undefined
    for (let seq = 1; seq <= log.seq; seq++) {
      const entry = log.entry(seq)
      if (entry === undefined) return undefined
      const { time, clears, writes } = decodeStoredDelta(log.origin, seq, entry.body)
      if (timeToMs(time) < nowMs - maxMigrationAgeMs) return undefined
      for (const { key } of [...clears, ...writes]) keys.add(key)
    }
  }
  return keys
}
