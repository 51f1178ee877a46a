/**
 * Erases all values that were written to a set of entries, up to a given version vector. A purge has two steps:
 *
 * 1. One ordinary delta deletes the live cells and records the purge. It replicates like any other delta.
 * 2. Each node erases the values from its own log, by replacing each affected delta with a redacted copy. The copy
 *    keeps the delta's chain hash, so the log's hash chain can still be checked.
 *
 * See docs/internals/decisions/node.md#purging.
 */
import { decodeDelta, encodeDelta, type Delta } from '../../crdt/delta.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { journalKey, versionsKey } from '../../crdt/types/text/text-sidecars.ts'
import { winsKey } from '../../crdt/wins.ts'
import { purgeKey, purgeType, type Purge } from './purge-record.ts'
import type { Committed, Replica, WriteOptions } from '../replica.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import type { Space } from '../space.ts'

/**
 * One step of a purge examines about `stepBytes` of deltas. Each delta counts as its size plus `deltaWeight`, for its
 * fixed cost. Untuned; a step takes a few milliseconds.
 */
const stepBytes = 131_072
const deltaWeight = 512

type Operation = NonNullable<(typeof purgeType.operations)[string]>

/** The entries that hold parts of an entry's value. Those of its earlier values are left only in logs. */
interface EntryParts {
  readonly prefixes: readonly string[]
  /** The entries that exist under the prefixes. */
  readonly keys: readonly string[]
}

/** Deletes the entries and records the purge of everything written to them so far, in one delta. */
export function beginPurge(
  replica: Replica,
  space: Space,
  key: string,
  others: readonly string[],
  options: WriteOptions,
  parts: EntryParts = { prefixes: [], keys: [] },
): Committed<undefined> {
  return replica.transact(space, options, (change) => {
    // A text may have been deleted earlier, while the log still has its journal and its versions.
    const keys = isSystemKey(key) ? [key, ...others] : [key, journalKey(key), versionsKey(key), winsKey(key), ...others]
    for (const entryKey of [...keys, ...parts.keys]) change.delete(space.entry(entryKey), typeOf)
    const args = { keys, prefixes: parts.prefixes, upTo: space.vector }
    change.run(space.entry(purgeKey(key)), purgeType, purgeType.operations['begin'] as Operation, args)
    return undefined
  })
}

export function recordPurgesDone(
  replica: Replica,
  space: Space,
  node: string,
  done: readonly { readonly record: string; readonly dots: readonly Dot[] }[],
  nowMs: number,
): Committed<undefined> {
  return replica.transact(space, { nowMs, agent: 'skein', reason: 'purged' }, (change) => {
    for (const { record, dots } of done) {
      change.run(space.entry(record), purgeType, purgeType.operations['done'] as Operation, { node, dots, at: nowMs })
    }
    return undefined
  })
}

/**
 * Erases the purged values from the delta log. The generator pauses after each step so that other work can run, and
 * yields the number of deltas that the step rewrote.
 */
export function* purgeLog(space: Space, { keys, prefixes, upTo }: Purge): Generator<number, void, void> {
  const named = new Set(keys)
  const isPurged = (key: string): boolean => named.has(key) || prefixes.some((prefix) => key.startsWith(prefix))
  for (const log of space.logs.values()) {
    const { origin } = log
    let changed = 0
    let readBytes = 0
    for (let seq = log.floor; seq <= Math.min(log.storedSeq, upTo.get(origin) ?? 0); seq++) {
      const row = log.entryOrRemainder(seq)
      const delta = row && decodeDelta(origin, seq, row.body)
      if (delta !== undefined && delta.writes.some(({ key }) => isPurged(key))) {
        log.purge(seq, remainder(delta, isPurged))
        space.touch()
        changed++
      }
      readBytes += deltaWeight + (row?.body.length ?? 0)
      if (readBytes > stepBytes) {
        yield changed
        changed = 0
        readBytes = 0
      }
    }
    yield changed
  }
}

/**
 * Returns a redacted copy of a delta, without its reason and without its writes to the purged entries. The copy keeps
 * the time, chain hash, causal context, agent, and the writes to other entries. To record which entries were purged,
 * the copy contains a clear for each of them. These clears are only markers and are never applied.
 */
function remainder(delta: Delta, isPurged: (key: string) => boolean): Uint8Array {
  const touched = new Set(delta.writes.filter(({ key }) => isPurged(key)).map(({ key }) => key))
  const clears = delta.clears.filter(({ key }) => !touched.has(key))
  const redacted = {
    ...delta,
    reason: undefined,
    clears: [...clears, ...Array.from(touched, (key) => ({ key, type: 0, keep: [] }))],
    writes: delta.writes.filter(({ key }) => !isPurged(key)),
  }
  return encodeDelta(redacted).slice()
}
