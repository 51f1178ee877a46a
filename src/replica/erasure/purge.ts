/**
 * Erases all values that were written to a set of entries, up to a given version vector. A purge has two steps:
 *
 * 1. One ordinary delta deletes the live cells and records the purge. It replicates like any other delta.
 * 2. Each node erases the values from its own log, by replacing each affected delta with a redacted copy. The copy
 *    keeps the delta's chain hash, so the log's hash chain can still be checked. The values also leave the rows of the
 *    deltas that replaced them.
 *
 * See docs/internals/decisions/node.md#purging.
 */
import type { Fields } from '../../base/encoding/value.ts'
import type { ChangeSet } from '../../crdt/change-set.ts'
import { decodeStoredDelta, encodeDelta, type Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type ReadonlyVector } from '../../crdt/version-vector.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { record as recordType } from '../../crdt/types/record.ts'
import { journalKey, versionsKey } from '../../crdt/types/text/text-sidecars.ts'
import { winsKey } from '../../crdt/wins.ts'
import { purgeKey, purgeType, type Purge } from './purge-record.ts'
import { selectorOf, type KeySelection } from './purge-selection.ts'
import { KeyFilter } from '../log/key-prints.ts'
import { sizeOfRow, type LogRow, type OriginLog } from '../log/origin-delta-log.ts'
import { decodeReplaced, encodeReplaced } from '../log/replaced-values.ts'
import type { Committed, Replica, WriteOptions } from '../replica.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import type { Space } from '../space.ts'

/**
 * One step of a purge examines about `stepBytes` of deltas. Each delta counts as its size plus `deltaWeight`, for its
 * fixed cost. A step takes a few milliseconds.
 */
const stepBytes = 131_072
const deltaWeight = 512

type Operation = NonNullable<(typeof purgeType.operations)[string]>

/** Returns the system entries that may quote an entry. The log may still have them after the entry is deleted. */
export function sidecarsOf(key: string): readonly string[] {
  return isSystemKey(key) ? [] : [journalKey(key), versionsKey(key), winsKey(key)]
}

/** The entries that one delta deletes, each with the record that takes its place, if any. */
export type PurgedEntries = readonly (readonly [key: string, remnant?: Fields | undefined])[]

export function stageDeletions(change: ChangeSet, space: Space, deletions: PurgedEntries): void {
  for (const [key, fields] of deletions) {
    const entry = space.entry(key)
    change.delete(entry, typeOf)
    if (fields !== undefined) change.run(entry, recordType, recordType.operations['set'] as Operation, { fields })
  }
}

/** Deletes an entry, its sidecars and `others`, and records the purge of everything written to them so far. */
export function beginPurge(
  replica: Replica,
  space: Space,
  key: string,
  others: readonly string[],
  options: WriteOptions,
): Committed<undefined> {
  const keys = [key, ...sidecarsOf(key), ...others]
  const deleted = keys.map((each) => [each] as const)
  return writePurge(replica, space, { record: purgeKey(key), keys, prefixes: [], deleted }, options)
}

/** Deletes the entries `deleted`, and records the purge of the selection in `record`, in one delta. */
export function writePurge(
  replica: Replica,
  space: Space,
  { record, keys, prefixes, deleted }: KeySelection & { readonly record: string; readonly deleted: PurgedEntries },
  options: WriteOptions,
): Committed<undefined> {
  return replica.transact(space, options, (change) => {
    stageDeletions(change, space, deleted)
    const args = { keys, prefixes, upTo: space.vector }
    change.run(space.entry(record), purgeType, purgeType.operations['begin'] as Operation, args)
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
export function* purgeLog(space: Space, purge: Purge): Generator<number, void, void> {
  const isPurged = selectorOf(purge)
  const isErased = (key: string, dot: Dot): boolean => isPurged(key) && covers(purge.upTo, dot)
  let changed = 0
  // A deletion without a reason, or a write that the purge had not seen, stays intact, but loses the purged values that
  // it replaced.
  const visit = (delta: Delta, row: LogRow, log: OriginLog): void => {
    if (delta.seq > log.storedSeq || ![...delta.writes, ...delta.clears].some(({ key }) => isPurged(key))) return
    const quoting = delta.reason === undefined ? delta.writes : [...delta.writes, ...delta.clears]
    const isRedacted = quoting.some(({ key }) => isErased(key, delta))
    const replaced = decodeReplaced(space, delta, row.replaced)
    const erased = replaced.values.filter((old) => isErased(old.key, old))
    if (!isRedacted && erased.length === 0) return
    const values = replaced.values.filter((old) => !isErased(old.key, old))
    const incomplete = [...replaced.incomplete, ...erased.map(({ key }) => key)]
    log.purge(delta.seq, {
      body: isRedacted ? remainder(delta, isPurged) : row.body,
      isPurged: isRedacted || row.isPurged,
      replaced: encodeReplaced(space, delta.time, { ...replaced, values, incomplete }),
    })
    space.touch()
    changed++
  }
  for (const _step of visitLog(space, new Map(space.vector), purge, visit)) {
    yield changed
    changed = 0
  }
}

/**
 * Calls `visit` with the deltas within `upTo`, or their redacted copies. It may leave out those that name no selected
 * entry. Pauses after each step.
 */
export function* visitLog(
  space: Space,
  upTo: ReadonlyVector,
  { keys, prefixes }: KeySelection,
  visit: (delta: Delta, row: LogRow, log: OriginLog) => void,
): Generator<void, void, void> {
  const filter = prefixes.length === 0 ? new KeyFilter(keys) : undefined
  for (const log of space.logs.values()) {
    const next = (seq: number): number =>
      filter === undefined ? Math.max(seq, log.floor) : log.nextNaming(filter, seq)
    let readBytes = 0
    for (let seq = next(1); seq <= Math.min(log.seq, upTo.get(log.origin) ?? 0); seq = next(seq + 1)) {
      const row = log.entryOrRemainder(seq)
      if (row !== undefined) visit(decodeStoredDelta(log.origin, seq, row.body), row, log)
      readBytes += deltaWeight + (row === undefined ? 0 : sizeOfRow(row))
      if (readBytes > stepBytes) {
        yield
        readBytes = 0
      }
    }
    yield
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
  return encodeDelta(redacted)
}
