/**
 * The edit journal of a text: one record for each recent edit by an agent, with the content that the edit deleted.
 * Compaction drops that content and the boundaries between edits, and the log is pruned, but undo and conflicts with
 * offline editors need both. See docs/internals/decisions/coediting.md.
 *
 * The journal is a system entry that is written in the same delta as the edit. Its cells are:
 *
 * - `[time, index, 0]`: a record.
 * - `[time, index, n]`: part n of the content that the record saved, a Yjs update.
 * - `['unrecorded', agent]`: a wall-clock time up to which the agent has made edits that have no record.
 *
 * A faulty peer may write anything to these cells, so the parser accepts any value.
 */
import { systemPrefix } from '../../base/reserved-keys.ts'
import { concatBytes } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { asList, asString, isObject, type Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { noSiblings, pathOf, sameDot, type Path, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import type { Cells, CrdtType, OpenSidecar } from '../crdt-type-interface.ts'
import { timeToMs } from '../hybrid-clock.ts'
import type { Dot, OriginId } from '../version-vector.ts'
import { valueOfPath } from './cell-helpers.ts'
import { binOf, maxCompactedCellBytes } from './materialized-document.ts'
import type { UnitId } from './yjs-check.ts'
import type { Footprint, InsertionPoint } from './yjs-footprint.ts'
import type { UnitRange } from './yjs-id-ranges.ts'
import type { Restoration } from './yjs-revert.ts'

export const journalType: CrdtType<undefined> = {
  id: 210,
  name: 'edit journal',
  merge: 'the union of all records',
  operations: {},
  read: () => ({ value: undefined, concurrent: [] }),
}

const journalPrefix = `${systemPrefix}edits/`

export function journalKey(key: string): string {
  return journalPrefix + digestOf(key)
}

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
  /** For an undo: the deltas that contain the undone edits. */
  readonly undone: readonly DotSpan[]
  /** For a decision: the deletions that belong to the kept version. */
  readonly upheld: readonly UnitRange[]
}

export interface RecordFields {
  /** True for what a person typed while offline. Such a record serves only conflicts. */
  readonly isEditor: boolean
  readonly inserted: readonly UnitRange[]
  readonly deleted: readonly UnitRange[]
  readonly footprint: Footprint
  /** The recorded edits that this node had applied, but that the writer's copy of the document lacked. */
  readonly missed: readonly DotSpan[]
  /** The key of the text, and those of the missed edits that changed the same passage as this edit. */
  readonly overlap: { readonly key: string; readonly dots: readonly Dot[] } | undefined
  readonly revert: Revert | undefined
}

export interface EditRecord extends RecordFields, Pick<Sibling, 'origin' | 'seq' | 'time' | 'agent'> {
  readonly path: Path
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

/** Returns the records, oldest first. With `newestCells`, the older records may be left out. */
export function readRecords(journal: Cells, newestCells?: number): EditRecord[] {
  const cells = (newestCells === undefined ? undefined : journal.last?.(newestCells)) ?? journal.all()
  return [...cells].flatMap(([path, siblings]) => siblings.flatMap((sibling) => parseRecord(path, sibling) ?? []))
}

export function restorationsOf(records: readonly EditRecord[]): Restoration[] {
  return records.flatMap(({ revert }) => revert?.restored ?? [])
}

/** Returns the content that a record saved, as a Yjs update. It is empty if the record saved nothing. */
export function savedContent(journal: Cells, record: EditRecord): Uint8Array {
  const [time, index] = asList(valueOfPath(record.path))
  const parts: Uint8Array[] = []
  for (;;) {
    const sibling = journal.get(pathOf([time, index, parts.length + 1])).find((each) => sameDot(each, record))
    const part = sibling && binOf(sibling.value)
    if (part === undefined) return concatBytes(parts)
    parts.push(part)
  }
}

/** Returns the wall-clock time up to which an agent may have made edits that have no record, or 0 if it made none. */
export function unrecordedUntil(journal: Cells, agent: string): number {
  const times = journal.get(unrecordedPath(agent)).map(({ value }) => tryDecodeValue(value))
  return Math.max(0, ...times.filter((time) => typeof time === 'number'))
}

function unrecordedPath(agent: string): Path {
  return pathOf(['unrecorded', agent])
}

/** Notes that an agent's edit at `atMs` has no record. `slackMs` spares the agent's next edits a write of their own. */
export function noteUnrecorded({ cells, change }: OpenSidecar, agent: string, atMs: number, slackMs: number = 0): void {
  if (unrecordedUntil(cells, agent) < atMs) change.put(unrecordedPath(agent), atMs + slackMs)
}

/** The room that a record must leave in its delta, for the delta's header and for later operations. */
const reservedBytes = 64 * 1024
/** A transaction that already writes this many cells gets no more records, which would crowd out its edits. */
const maxStagedCells = 2000
/** The journal is checked against its limits after about this many new cells, and after a record of this size. */
const pruneIntervalCells = 256
const pruneAfterBytes = 16 * 1024

/** Writes a record with the content that it saves. Returns false, and writes nothing, if the delta has no room. */
export function writeRecord(journal: OpenSidecar, fields: RecordFields, saved: Uint8Array): boolean {
  const { cells, change } = journal
  const head = encodeValue(recordValue(fields))
  const sizeBytes = head.length + saved.length
  const hasRoom = change.stagedBytes + sizeBytes + reservedBytes <= limits.deltaBytes
  if (!hasRoom || head.length > limits.valueBytes || change.stagedCells > maxStagedCells) return false
  // A record adds up to two cells, so the count may skip the multiple itself.
  const isDue = cells.count !== undefined && cells.count % pruneIntervalCells < 2
  if (isDue || sizeBytes > pruneAfterBytes) prune(journal)
  const place = [change.time, change.nextIndex()]
  change.putBytes(pathOf([...place, 0]), head, noSiblings)
  for (let part = 0; part * maxCompactedCellBytes < saved.length; part++) {
    const bytes = saved.subarray(part * maxCompactedCellBytes, (part + 1) * maxCompactedCellBytes)
    change.put(pathOf([...place, part + 1]), bytes, noSiblings)
  }
  return true
}

/** Removes the oldest records that exceed the limits of a journal, and notes whose edits they described. */
function prune({ cells, change }: OpenSidecar): void {
  const expired: (readonly [Path, Siblings])[] = []
  let [records, sizeBytes] = [0, 0]
  let isFull = false
  for (const cell of [...cells.all()].reverse()) {
    const [time, , part] = asList(valueOfPath(cell[0]))
    if (typeof time !== 'number') continue
    if (isFull) expired.push(cell)
    for (const { value } of cell[1]) sizeBytes += value.length
    // In reverse order a record follows its saved content, so it is kept or removed as a whole.
    if (part === 0) isFull = ++records >= limits.journalEdits || sizeBytes >= limits.journalBytes
  }
  const newestByAgent = new Map<string, number>()
  for (const [path, siblings] of expired.slice(-maxStagedCells)) {
    change.remove(path, siblings)
    for (const { agent, time } of siblings) if (!newestByAgent.has(agent)) newestByAgent.set(agent, timeToMs(time))
  }
  for (const [agent, atMs] of newestByAgent) {
    if (unrecordedUntil(cells, agent) < atMs) change.put(unrecordedPath(agent), atMs)
  }
}

function recordValue({ isEditor, inserted, deleted, footprint, missed, overlap, revert }: RecordFields): Value {
  const idValue = (id: UnitId | undefined): Value => (id === undefined ? null : [id.client, id.clock])
  const spanValue = ({ origin, first, last }: DotSpan): Value => [origin, first, last]
  const points = footprint.points.map(({ left, right, parent }) => [idValue(left), idValue(right), parent ?? null])
  const rare = {
    ...(isEditor && { editor: true }),
    ...(missed.length > 0 && { missed: missed.map(spanValue) }),
    ...(overlap !== undefined && { overlap: [overlap.key, overlap.dots.map(({ origin, seq }) => [origin, seq])] }),
    ...(revert !== undefined && {
      revert: [
        revert.restored.map(({ source, copy }) => [source, idValue(copy)]),
        revert.agent,
        revert.undone.map(spanValue),
        revert.upheld,
      ],
    }),
  }
  return [inserted, deleted, points, footprint.deleted, rare]
}

/** Parses a cell of the journal. Returns undefined if it holds no record. */
export function parseRecord(
  path: Path,
  { origin, seq, time, agent, value }: Pick<Sibling, 'origin' | 'seq' | 'time' | 'agent' | 'value'>,
): EditRecord | undefined {
  if (asList(valueOfPath(path))[2] !== 0) return undefined
  const [inserted, deleted, points, deletedText, rare] = asList(tryDecodeValue(value))
  if (!isObject(rare)) return undefined
  const [key, dots] = asList(rare['overlap'])
  return {
    origin,
    seq,
    time,
    agent,
    path,
    isEditor: rare['editor'] === true,
    inserted: parseRanges(inserted),
    deleted: parseRanges(deleted),
    footprint: { points: asList(points).map(parsePoint), deleted: parseRanges(deletedText) },
    missed: parseSpans(rare['missed']),
    overlap: typeof key === 'string' ? { key, dots: asList(dots).flatMap(parseDot) } : undefined,
    revert: rare['revert'] === undefined ? undefined : parseRevert(rare['revert']),
  }
}

function parseRevert(value: Value): Revert {
  const [restored, agent, undone, upheld] = asList(value)
  return {
    restored: asList(restored).flatMap((item) => {
      const [range = null, id] = asList(item)
      const [[source], copy] = [parseRanges([range]), parseId(id)]
      return source === undefined || copy === undefined ? [] : [{ source, copy }]
    }),
    agent: asString(agent) ?? '',
    undone: parseSpans(undone),
    upheld: parseRanges(upheld),
  }
}

function isCount(value: Value | undefined): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}

function parseId(value: Value | undefined): UnitId | undefined {
  const [client, clock] = asList(value)
  return isCount(client) && isCount(clock) ? { client, clock } : undefined
}

function parsePoint(value: Value): InsertionPoint {
  const [left, right, parent] = asList(value)
  return { left: parseId(left), right: parseId(right), parent: asString(parent) }
}

function parseRanges(value: Value | undefined): UnitRange[] {
  return asList(value).flatMap((item): UnitRange[] => {
    const [client, from, to] = asList(item)
    return isCount(client) && isCount(from) && isCount(to) && from < to ? [[client, from, to]] : []
  })
}

function parseDot(value: Value): Dot[] {
  const [origin, seq] = asList(value)
  return typeof origin === 'string' && isCount(seq) ? [{ origin: origin as OriginId, seq }] : []
}

function parseSpans(value: Value | undefined): DotSpan[] {
  return asList(value).flatMap((item) => {
    const [origin, first, last] = asList(item)
    return typeof origin === 'string' && isCount(first) && isCount(last)
      ? [{ origin: origin as OriginId, first, last }]
      : []
  })
}
