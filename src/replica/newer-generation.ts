/**
 * Migrates what a node wrote just before meeting its first peers into the newer generation of the space that those
 * peers have. Otherwise, a joining node that writes immediately would lose these entries, or remain isolated with them.
 */
import { limits } from '../base/limits.ts'
import type { Sibling } from '../crdt/merge-cell.ts'
import { timeToMs } from '../crdt/clock.ts'
import { bytesToWrite, decodeDelta } from '../crdt/delta.ts'
import { nodeOf } from '../crdt/dot.ts'
import type { Replica } from './replica.ts'
import type { Space } from './space.ts'
import type { StoredSibling } from './page.ts'
import { isSystemKey } from './system-keys.ts'

/** Limits on a migration, which runs in one step. Untuned; they amount to a few hundred milliseconds. */
const maxDeltas = 10_000
const maxBytes = 8 * 2 ** 20
/**
 * A space with an older write is not migrated, because its entries would get the migration's timestamp and appear new.
 * Untuned.
 */
export const maxMigrationAgeMs: number = 10 * 60_000

export interface SystemKeys {
  /** System keys to migrate. Other system entries are discarded with their generation. */
  readonly moved: readonly string[]
  /** Entries under this prefix can be neither migrated nor dropped, so a space that has one is not migrated. */
  readonly pinningPrefix: string
}

interface MigratedSibling {
  readonly key: string
  readonly sibling: Sibling & Pick<StoredSibling, 'name'>
}

/**
 * Migrates a space to `generation`. Returns false and changes nothing if other nodes wrote to the space, if it is too
 * old, too large or incomplete, or if too many writes are waiting for the disk.
 */
export function migrateToGeneration(
  replica: Replica,
  space: Space,
  generation: number,
  systemKeys: SystemKeys,
  nowMs: number,
): boolean {
  const keys = migratableKeys(space, nodeOf(replica.origin), nowMs)
  if (keys === undefined) return false
  const moving: MigratedSibling[] = []
  let remainingBytes = maxBytes
  for (const key of keys) {
    if (key.startsWith(systemKeys.pinningPrefix)) return false
    if (isSystemKey(key) && !systemKeys.moved.includes(key)) continue
    for (const sibling of space.entry(key).siblings()) {
      const item = { key, sibling }
      moving.push(item)
      remainingBytes -= sizeOf(item)
    }
  }
  // Check first: once the old generation is deleted, the writes must not fail.
  if (remainingBytes < 0 || replica.waitingBytes > limits.uncommittedBytes - 4 * maxBytes) return false
  const next = replica.openGeneration(space.name, generation)
  if (next === undefined) return false
  for (const [agent, items] of Map.groupBy(moving, ({ sibling }) => sibling.agent)) {
    let batch: MigratedSibling[] = []
    let sizeBytes = 0
    const write = (): void => {
      replica.transact(next, { nowMs, agent, reason: 'moved' }, (change) => {
        for (const { key, sibling } of batch) {
          change.repair(next.entry(key), sibling.name, [], sibling.value, sibling.expires)
        }
      })
      batch = []
      sizeBytes = 0
    }
    for (const item of items) {
      batch.push(item)
      sizeBytes += sizeOf(item)
      if (sizeBytes > limits.deltaBytes / 2 || batch.length >= limits.deltaWrites / 2) write()
    }
    if (batch.length > 0) write()
  }
  // List items are identified by dots, which would repeat, because this origin's sequence restarts in the new
  // generation.
  replica.renewSoon()
  return true
}

function sizeOf({ key, sibling: { name, value } }: MigratedSibling): number {
  return bytesToWrite(key, name, value, 0)
}

/**
 * Returns every key ever written to the space, or undefined if other nodes also wrote to it, or if it is too old, too
 * large or incomplete.
 */
function migratableKeys({ holders, logs }: Space, node: string, nowMs: number): Set<string> | undefined {
  if (holders.size > 0) return undefined
  const keys = new Set<string>()
  let deltas = 0
  for (const log of logs.values()) {
    deltas += log.seq
    if (nodeOf(log.origin) !== node || log.fork !== undefined || deltas > maxDeltas) return undefined
    for (let seq = 1; seq <= log.seq; seq++) {
      const entry = log.entry(seq)
      if (entry === undefined) return undefined
      const { time, clears, writes } = decodeDelta(log.origin, seq, entry.body)
      if (timeToMs(time) < nowMs - maxMigrationAgeMs) return undefined
      for (const { key } of [...clears, ...writes]) keys.add(key)
    }
  }
  return keys
}
