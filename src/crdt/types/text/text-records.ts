/** The records of an edit journal (text-journal.ts). A faulty peer may write anything, so the parser accepts any value. */
import { none } from '../../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../../base/encoding/msgpack.ts'
import {
  asFields,
  asList,
  asString,
  isNonNegativeInteger as isCount,
  type Value,
} from '../../../base/encoding/value.ts'
import type { Path, Sibling } from '../../cell-model-and-merge.ts'
import type { Dot, OriginId } from '../../version-vector.ts'
import { shortName, type EditedBlocks } from './yjs-blocks.ts'
import type { UnitRange } from './yjs-id-ranges.ts'
import type { Restoration } from './yjs-revert.ts'

/** The deltas of one origin from `first` to `last`. */
export interface DotSpan {
  readonly origin: OriginId
  readonly first: number
  readonly last: number
}

/** What a record says about an undo, or about a decision that kept one version of a passage. */
export interface Revert {
  readonly restored: readonly Restoration[]
  /** The agent whose edits were undone, or whose version was kept. */
  readonly agent: string
  /** For an undo: the deltas that contain the undone edits. Empty for a decision. */
  readonly undone: readonly DotSpan[]
  /** For a decision: the deletions that belong to the kept version. */
  readonly upheld: readonly UnitRange[]
}

/** A version vector as a flat list: the `shortName` of each origin, followed by its sequence number. */
export type ShortVector = readonly number[]

export interface RecordFields extends EditedBlocks {
  /** True for a person's typing. Such a record serves only conflicts. */
  readonly isEditor: boolean
  /** True if a client sent the edit on connecting. It is then all that the node lacked, whoever made it and whenever. */
  readonly isSync: boolean
  readonly inserted: readonly UnitRange[]
  /** What the writer saw and deleted. */
  readonly deleted: readonly UnitRange[]
  /** What vanished with a deleted block when the node applied the edit, although no writer had deleted it. */
  readonly lost: readonly UnitRange[]
  /** The records of other origins that the node had. */
  readonly seen: ShortVector
  /** The records that the node had, but that the writer's copy of the document lacked. */
  readonly missed: readonly DotSpan[]
  /**
   * A record may cover consecutive insertions, such as the tokens of a stream. This has three numbers for each but the
   * last: its length, and how far its sequence number and its time precede those of the next.
   */
  readonly earlier: readonly number[]
  readonly revert: Revert | undefined
}

export interface EditRecord extends RecordFields, Pick<Sibling, 'origin' | 'seq' | 'time' | 'agent'> {
  readonly path: Path
  /** The `shortName` of the origin. */
  readonly source: number
  /** The size of the record with the content that it saved. */
  readonly sizeBytes: number
}

/** The writes that one record covers at most. Each of them stores the record again. */
export const maxWritesPerRecord = 32

export function seqIn(vector: ShortVector, source: number): number {
  for (let at = 0; at < vector.length; at += 2) if (vector[at] === source) return vector[at + 1] ?? 0
  return 0
}

export function spansOf(dots: readonly Dot[]): DotSpan[] {
  return Array.from(
    Map.groupBy(dots, ({ origin }) => origin),
    ([origin, own]) => {
      const seqs = own.map(({ seq }) => seq).sort((a, b) => a - b)
      return { origin, first: seqs[0] as number, last: seqs.at(-1) as number }
    },
  )
}

export function isInSpans(spans: readonly DotSpan[], { origin, seq }: Dot): boolean {
  return spans.some((span) => span.origin === origin && span.first <= seq && seq <= span.last)
}

export function restorationsOf(records: readonly EditRecord[]): Restoration[] {
  return records.flatMap(({ revert }) => revert?.restored ?? [])
}

/** Splits a record into one for each of its writes, oldest first. */
export function splitRecord(record: EditRecord): EditRecord[] {
  const { earlier, inserted } = record
  if (earlier.length === 0 || inserted[0] === undefined) return [record]
  const [client, start, end] = inserted[0]
  const sum = (column: number): number => earlier.reduce((all, each, at) => all + (at % 3 === column ? each : 0), 0)
  let [from, seq, time] = [start, record.seq - sum(1), record.time - sum(2)]
  const writes: EditRecord[] = []
  for (let at = 0; from < end; at += 3) {
    const to = Math.min(end, from + (earlier[at] ?? Infinity))
    writes.push({ ...record, seq, time, inserted: [[client, from, to]], earlier: none })
    from = to
    seq += earlier[at + 1] ?? 0
    time += earlier[at + 2] ?? 0
  }
  return writes
}

/** `saved` is the content that the record saves, or its size if further cells hold it. */
export function recordValue(fields: RecordFields, saved: Uint8Array | number): Value {
  const { isEditor, isSync, inserted, deleted, changed, removed, enclosing, seen, earlier, lost, missed, revert } =
    fields
  const spanValue = ({ origin, first, last }: DotSpan): Value => [origin, first, last]
  const rare = {
    ...(isSync && { isSync }),
    ...(removed.length > 0 && { removed }),
    ...(lost.length > 0 && { lost }),
    ...(missed.length > 0 && { missed: missed.map(spanValue) }),
    ...(revert !== undefined && {
      revert: [
        revert.restored.map(({ source, copy }) => [source, copy.client, copy.clock]),
        revert.agent,
        revert.undone.map(spanValue),
        revert.upheld,
      ],
    }),
  }
  return [saved, isEditor, inserted, deleted, changed, enclosing, seen, earlier, rare]
}

export function parseRecord(path: Path, { origin, seq, time, agent, value }: Sibling): EditRecord {
  const [saved, isEditor, inserted, deleted, changed, enclosing, seen, earlier, rest] = asList(tryDecodeValue(value))
  const rare = asFields(rest)
  return {
    origin,
    seq,
    time,
    agent,
    path,
    source: shortName(origin),
    sizeBytes: value.length + (isCount(saved) ? saved : 0),
    isEditor: isEditor === true,
    isSync: rare['isSync'] === true,
    inserted: parseRanges(inserted),
    deleted: parseRanges(deleted),
    lost: parseRanges(rare['lost']),
    changed: parseCounts(changed),
    removed: parseCounts(rare['removed']),
    enclosing: parseCounts(enclosing),
    seen: parseCounts(seen),
    missed: parseSpans(rare['missed']),
    earlier: asList(earlier).length < 3 * maxWritesPerRecord ? parseCounts(earlier) : none,
    revert: rare['revert'] === undefined ? undefined : parseRevert(rare['revert']),
  }
}

function parseRevert(value: Value): Revert {
  const [restored, agent, undone, upheld] = asList(value)
  return {
    restored: asList(restored).flatMap((item) => {
      const [source, client, clock] = asList(item)
      return isRange(source) && isCount(client) && isCount(clock) ? [{ source, copy: { client, clock } }] : []
    }),
    agent: asString(agent) ?? '',
    undone: parseSpans(undone),
    upheld: parseRanges(upheld),
  }
}

/** Returns a copy, because a decoded array has spare capacity and boxes its numbers, and thousands of records are cached. */
export function parseCounts(value: Value | undefined): readonly number[] {
  const list = asList(value)
  return list.length > 0 && list.every(isCount) ? list.map(Number) : none
}

function isRange(value: Value | undefined): value is UnitRange {
  const [client, from, to] = asList(value)
  return isCount(client) && isCount(from) && isCount(to) && from < to
}

function parseRanges(value: Value | undefined): readonly UnitRange[] {
  const list = asList(value)
  return list.length > 0 && list.every(isRange) ? list.map(([client, from, to]) => [client, from, to]) : none
}

function parseSpans(value: Value | undefined): readonly DotSpan[] {
  if (value === undefined) return none
  return asList(value).flatMap((item) => {
    const [origin, first, last] = asList(item)
    return typeof origin === 'string' && isCount(first) && isCount(last)
      ? [{ origin: origin as OriginId, first, last }]
      : []
  })
}
