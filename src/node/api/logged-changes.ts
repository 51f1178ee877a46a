/** Reads a space's log for people and tools: each delta with what it replaced on this node. */
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { decodeStoredDelta, type CellWrite, type Delta } from '../../crdt/delta.ts'
import { ticksPerMs } from '../../crdt/hybrid-clock.ts'
import { KeyFilter } from '../../replica/log/key-prints.ts'
import { readTime, sizeOfRow } from '../../replica/log/origin-delta-log.ts'
import { decodeReplaced, type Replaced, type ReplacedValue } from '../../replica/log/replaced-values.ts'
import type { Space } from '../../replica/space.ts'
import { LogMergeReader, positionBefore, type LoggedDelta } from '../watch/log-replay.ts'

export interface LoggedChange {
  /** If `isPurged`, a redacted copy, which has a clear in place of the writes to each purged entry. */
  readonly delta: Delta
  /** The position in this node's apply order. */
  readonly localSeq: number
  readonly isPurged: boolean
  /** It includes values that have expired since the delta, which must not be shown or restored. */
  readonly replaced: Replaced
  readonly sizeBytes: number
}

export interface LogSelection {
  /** Only the deltas that were written at this time or later, by their writer's clock. */
  readonly sinceMs?: number | undefined
  /** Only the deltas after this position in the apply order. */
  readonly after?: number | undefined
  /** Only the deltas that name one of these keys. They are found by an index. */
  readonly keys?: readonly string[] | undefined
}

/**
 * Yields the selected deltas that were applied before the first step, in apply order. Yields undefined after every few
 * milliseconds of work, where the caller may let other work run.
 *
 * Pruning may overtake a reader that pauses. Check `History.completeSinceMs` after the last step.
 */
export function* scanLog(
  space: Space,
  { sinceMs = 0, after, keys }: LogSelection,
): Generator<LoggedChange | undefined, void, void> {
  const { history } = space
  const since = sinceMs * ticksPerMs
  const from = after ?? (since > 0 ? positionBefore(history, since) : 0)
  const named = keys && new Set(keys)
  const isNamed = ({ key }: { readonly key: string }): boolean => named?.has(key) ?? true
  const reader = new LogMergeReader(
    space.logs.values(),
    from,
    history.lastLocalSeq,
    keys && { filter: new KeyFilter(keys) },
  )
  for (let row: LoggedDelta | undefined; (row = reader.take()) !== undefined;) {
    const delta = readTime(row.body) < since ? undefined : decodeStoredDelta(row.origin, row.seq, row.body)
    if (delta !== undefined && (delta.writes.some(isNamed) || delta.clears.some(isNamed))) {
      const { localSeq, isPurged } = row
      yield {
        delta,
        localSeq,
        isPurged,
        replaced: decodeReplaced(space, delta, row.replaced),
        sizeBytes: sizeOfRow(row),
      }
    }
    if (reader.isSliceExhausted()) yield undefined
  }
}

/** Like `scanLog`, but awaits `mayRead` before each slice of work. */
export async function* readLog(
  space: Space,
  selection: LogSelection,
  mayRead: () => Promise<void>,
): AsyncGenerator<LoggedChange, void, void> {
  await mayRead()
  for (const change of scanLog(space, selection)) {
    if (change === undefined) await mayRead()
    else yield change
  }
}

/** What one delta did to one entry. */
export interface EntryChange extends Pick<LoggedChange, 'delta' | 'isPurged'> {
  readonly key: string
  readonly writes: readonly CellWrite[]
  readonly isCleared: boolean
  readonly replaced: readonly ReplacedValue[]
  readonly isAbsentBefore: boolean
  readonly isAbsentAfter: boolean
  /** Some of the replaced values were not kept. */
  readonly isIncomplete: boolean
}

/** Splits a delta by entry. It leaves out the entries of which only Skein's notes were written. */
export function changesByEntry({ delta, isPurged, replaced }: LoggedChange): readonly EntryChange[] {
  const keyOf = ({ key }: { readonly key: string }): string => key
  const writes = Map.groupBy(delta.writes, keyOf)
  const values = Map.groupBy(replaced.values, keyOf)
  const cleared = new Set(delta.clears.map(keyOf))
  const absentBefore = new Set(replaced.absentBefore)
  const absentAfter = new Set(replaced.absentAfter)
  const incomplete = new Set(replaced.incomplete)
  const written = delta.writes.filter(({ type }) => type !== notesTypeId).map(keyOf)
  return Array.from(new Set([...cleared, ...written]), (key) => ({
    delta,
    isPurged,
    key,
    writes: writes.get(key) ?? [],
    isCleared: cleared.has(key),
    replaced: values.get(key) ?? [],
    isAbsentBefore: absentBefore.has(key),
    isAbsentAfter: absentAfter.has(key),
    isIncomplete: incomplete.has(key),
  }))
}
