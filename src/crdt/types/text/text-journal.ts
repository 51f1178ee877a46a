/**
 * The edit journal of a text: a record of each recent edit, with the blocks that it changed, what its writer had seen,
 * and its content. Compaction drops all of that and the log is pruned, but conflicts and undo need it. See
 * docs/internals/decisions/documents.md#the-edit-journal.
 *
 * The journal is a system entry that is written in the same delta as the edit. Its cells are:
 *
 * - `[time, index]`: a record (text-records.ts).
 * - `[time, index, n]`: part n of the content that the record saved, if that is large.
 * - `'unrecorded AGENT'`: a wall-clock time up to which the agent has made edits that cannot be undone.
 * - `'key'`: the key of the text.
 * - `'settled'`: the last decision on a conflict, with the records that it covered, and those settled before it. A
 *   decision on only some passages adds the records that it left open, and the earlier decisions that concern those.
 */
import { none } from '../../../base/collections/short-lists.ts'
import { concatBytes } from '../../../base/encoding/bytes.ts'
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../../base/encoding/msgpack.ts'
import { digestOf } from '../../../base/encoding/value-digest.ts'
import { asList, type Value } from '../../../base/encoding/value.ts'
import { limits } from '../../../base/limits.ts'
import { noSiblings, pathOf, sameDot, type Path, type Sibling, type Siblings } from '../../cell-model-and-merge.ts'
import type { Cells, MemoValue, OpenSidecar } from '../../crdt-type-interface.ts'
import { timeToMs } from '../../hybrid-clock.ts'
import { valueOfPath } from '../../type-helpers/cell-helpers.ts'
import { binOf, maxCompactedCellBytes } from '../../type-helpers/materialized-document.ts'
import { shortRecordName, TextCollisions, type TextSettlement } from './text-collisions.ts'
import { parseCounts, parseRecord, recordValue, type EditRecord, type RecordFields } from './text-records.ts'
import type { UnitRanges } from './yjs-id-ranges.ts'

const keyPath = pathOf('key')
const settledPath = pathOf('settled')
/** The first byte of a record's path. */
const arrayOfTwo = '\x92'
/** Roughly the memory of a parsed record, and of each range in it. */
const recordWeight = 600
const rangeWeight = 80
/** Parsing this many records takes about a millisecond. */
const maxCheapRecords = 100

/** The parsed records of a journal. They are cached with the entry, and follow its changes cell by cell. */
export class EditJournal implements MemoValue {
  readonly collisions: TextCollisions
  readonly hasKey: boolean
  weight = 0
  sizeBytes = 0
  /** The value of `sizeBytes` when the journal was last checked against its limits. */
  checkedBytes = 0
  readonly #byPath = new Map<Path, readonly EditRecord[]>()
  readonly #lastByWriter = new Map<string, EditRecord>()
  #version: number | undefined

  private constructor(cells: Cells) {
    this.hasKey = cells.get(keyPath).length > 0
    this.collisions = new TextCollisions(settlementsInForce(readDecisions(cells)))
    this.#add(Array.from(cells.all()).flatMap(([path, siblings]) => recordsIn(path, siblings)))
  }

  static of(cells: Cells): EditJournal {
    const cached = cells.memo.value
    const journal = cached instanceof EditJournal && cached.#follow(cells) ? cached : new EditJournal(cells)
    journal.#version = cells.version
    cells.memo.value = journal
    return journal
  }

  get isCostly(): boolean {
    return this.#byPath.size > maxCheapRecords
  }

  /** The records, each after those that its node had. */
  get records(): EditRecord[] {
    return [...this.#byPath.values()].flat()
  }

  lastOf(writer: Pick<Sibling, 'origin' | 'agent'>): EditRecord | undefined {
    return this.#lastByWriter.get(writer.origin + writer.agent)
  }

  /** Applies the changes of the cells. Returns false if the journal must be read anew. */
  #follow(cells: Cells): boolean {
    if (this.#version === undefined) return false
    if (this.#version === cells.version) return true
    const paths = cells.changedSince?.(this.#version)
    if (paths === undefined || paths.includes(settledPath) || paths.includes(keyPath)) return false
    const added: EditRecord[] = []
    // If reading a cell throws, the records are incomplete.
    this.#version = undefined
    for (const path of new Set(paths)) {
      const current = recordsIn(path, cells.get(path))
      for (const record of this.#byPath.get(path) ?? none) {
        if (this.collisions.disputed.has(record) && !current.some(({ origin }) => origin === record.origin))
          return false
        this.collisions.remove(record)
        this.#count(record, -1)
        if (this.lastOf(record) === record) this.#lastByWriter.delete(record.origin + record.agent)
      }
      this.#byPath.delete(path)
      added.push(...current)
    }
    this.#add(added)
    return true
  }

  #add(records: EditRecord[]): void {
    for (const record of records.sort((a, b) => a.time - b.time)) {
      this.#byPath.set(record.path, (this.#byPath.get(record.path) ?? []).concat(record))
      this.#lastByWriter.set(record.origin + record.agent, record)
      this.collisions.add(record)
      this.#count(record, 1)
    }
  }

  #count({ sizeBytes, inserted, deleted, changed, seen, earlier }: EditRecord, sign: 1 | -1): void {
    const numbers = changed.length + seen.length + earlier.length
    this.sizeBytes += sign * sizeBytes
    this.weight += sign * (recordWeight + rangeWeight * (inserted.length + deleted.length) + 8 * numbers)
  }
}

function recordsIn(path: Path, siblings: Siblings): readonly EditRecord[] {
  return path.startsWith(arrayOfTwo) ? siblings.map((sibling) => parseRecord(path, sibling)) : none
}

/** Returns the key of the text to which a journal belongs. */
export function textKeyOf(journal: Cells): Value | undefined {
  const [sibling] = journal.get(keyPath)
  return sibling && tryDecodeValue(sibling.value)
}

interface JournalDecision {
  readonly choice: Value
  /** What is settled if the decision stands, and if a concurrent one differs. */
  readonly after: readonly TextSettlement[]
  readonly before: readonly TextSettlement[]
  readonly isPartial: boolean
}

function readDecisions(cells: Cells): JournalDecision[] {
  const parse = ([covered, open]: readonly (Value | undefined)[]): TextSettlement => ({
    covered: parseCounts(covered),
    open: new Set(parseCounts(open)),
  })
  return cells.get(settledPath).map(({ value }) => {
    const [choice = null, covered, before, open, earlier] = asList(tryDecodeValue(value))
    return {
      choice,
      after: [[covered, open], ...asList(earlier).map(asList)].map(parse),
      before: asList(before).map((vector) => parse([vector])),
      isPartial: open !== undefined,
    }
  })
}

function agree(decisions: readonly JournalDecision[]): boolean {
  return decisions.every(({ choice }) => choice === decisions[0]?.choice)
}

/** Concurrent decisions that differ settle nothing. */
function settlementsInForce(decisions: readonly JournalDecision[]): TextSettlement[] {
  return distinct(decisions.flatMap(({ after, before }) => (agree(decisions) ? after : before)))
}

function distinct(settlements: readonly TextSettlement[]): TextSettlement[] {
  return [...new Map(settlements.map((each) => [JSON.stringify(settlementValue(each)), each])).values()]
}

function settlementValue({ covered, open }: TextSettlement): Value {
  return [covered, [...open]]
}

/**
 * Ends the collisions among the present records, except those between two of `open`. `choice` identifies what was decided.
 *
 * The decisions that together close one conflict count as one, so a concurrent decision that differs reopens them all.
 * Otherwise two deciders could each remove the other's version of a passage, which would then stay settled and empty.
 */
export function settleCollisions({ cells, change }: OpenSidecar, choice: string, open: readonly EditRecord[]): void {
  const { collisions } = EditJournal.of(cells)
  const last = readDecisions(cells)
  const continued = agree(last) ? last.find(({ isPartial }) => isPartial) : undefined
  const choices = continued === undefined || continued.choice === choice ? choice : digestOf([continued.choice, choice])
  const before = distinct(last.flatMap((each) => (agree(last) && !each.isPartial ? each.after : each.before)))
  const decision = [choices, collisions.heads(), before.map(({ covered }) => covered)]
  const remainder = [[...new Set(open.map(shortRecordName))], collisions.settlementsOf(open).map(settlementValue)]
  change.put(settledPath, open.length === 0 ? decision : [...decision, ...remainder])
}

/** Returns the cell of a record, followed by those of its saved content. */
function cellsOfRecord(journal: Cells, record: EditRecord): (readonly [Path, Sibling])[] {
  const found: (readonly [Path, Sibling])[] = []
  for (let { path } = record; ; path = partPath(record.path, found.length)) {
    const sibling = journal.get(path).find((each) => sameDot(each, record))
    if (sibling !== undefined) found.push([path, sibling])
    if (sibling === undefined || sibling.value.length === record.sizeBytes) return found
  }
}

function partPath(path: Path, part: number): Path {
  return pathOf([...asList(valueOfPath(path)), part])
}

/** Returns the content that a record saved, as a Yjs update. It is empty if the record saved nothing. */
export function savedContent(journal: Cells, record: EditRecord): Uint8Array {
  const [head, ...parts] = cellsOfRecord(journal, record).map(([, { value }]) => value)
  const [inline] = asList(head && tryDecodeValue(head))
  return inline instanceof Uint8Array ? inline : concatBytes(parts.flatMap((part) => binOf(part) ?? []))
}

/** Returns the saved content of the records that inserted or deleted some of the ids in `gone`. */
export function savedContentOf(journal: Cells, gone: UnitRanges): Uint8Array[] {
  return EditJournal.of(journal)
    .records.filter(({ inserted, deleted }) => [...inserted, ...deleted].some((range) => gone.overlaps(range)))
    .map((record) => savedContent(journal, record))
}

/** Returns the wall-clock time up to which an agent may have made edits that have no record, or 0 if it made none. */
export function unrecordedUntil(journal: Cells, agent: string): number {
  const times = journal.get(unrecordedPath(agent)).map(({ value }) => tryDecodeValue(value))
  return Math.max(0, ...times.filter((time) => typeof time === 'number'))
}

function unrecordedPath(agent: string): Path {
  return pathOf(`unrecorded ${agent}`)
}

/** Notes that an agent's edit at `atMs` has no record. `slackMs` spares the agent's next edits a write of their own. */
export function noteUnrecorded({ cells, change }: OpenSidecar, agent: string, atMs: number, slackMs: number = 0): void {
  if (unrecordedUntil(cells, agent) < atMs) change.put(unrecordedPath(agent), atMs + slackMs)
}

/** The room that a record must leave in its delta, for the delta's header and for later operations. */
const reservedBytes = 64 * 1024
/** A transaction that already writes this many cells gets no more records, which would crowd out its edits. */
const maxStagedCells = 2000
/** The journal is checked against its limits whenever it has grown by this much. */
const pruneIntervalBytes = 16 * 1024
/** Saved content up to this size shares the cell of its record. */
const maxInlineBytes = 16 * 1024

/**
 * Writes a record with the content that it saves, in place of `replaced` if that is given. Returns false, and writes
 * nothing, if the delta has no room.
 */
export function writeRecord(
  sidecar: OpenSidecar,
  fields: RecordFields,
  saved: Uint8Array,
  replaced?: EditRecord,
): boolean {
  const { cells, change } = sidecar
  const partBytes = saved.length > maxInlineBytes ? saved.length : 0
  const head = encodeValue(recordValue(fields, partBytes > 0 ? partBytes : saved))
  const hasRoom =
    change.stagedBytes + head.length + partBytes + (saved.length > 0 ? reservedBytes : reservedBytes / 4) <=
    limits.deltaBytes
  if (!hasRoom || head.length > limits.valueBytes || change.stagedCells > maxStagedCells) return false
  const journal = EditJournal.of(cells)
  if (!journal.hasKey) change.put(keyPath, sidecar.ownerKey)
  if (replaced === undefined) prune(sidecar, journal)
  const path = replaced?.path ?? pathOf([change.time, change.nextIndex()])
  change.putBytes(path, head, replaced ? cells.get(path).filter((each) => sameDot(each, replaced)) : noSiblings)
  for (let part = 0; part * maxCompactedCellBytes < partBytes; part++) {
    const bytes = saved.subarray(part * maxCompactedCellBytes, (part + 1) * maxCompactedCellBytes)
    change.put(partPath(path, part + 1), bytes, noSiblings)
  }
  return true
}

/**
 * Removes the oldest records that exceed the limits, and notes whose edits they described. The limits apply separately
 * to agents' edits, to people's typing and to the edits in an open conflict, so that none displaces another.
 */
function prune(sidecar: OpenSidecar, journal: EditJournal): void {
  const { cells, change } = sidecar
  journal.checkedBytes = Math.min(journal.checkedBytes, journal.sizeBytes)
  if (journal.sizeBytes < journal.checkedBytes + pruneIntervalBytes) return
  journal.checkedBytes = journal.sizeBytes
  const { disputed } = journal.collisions
  const groups = Map.groupBy(journal.records, (record) => (disputed.has(record) ? 'disputed' : record.isEditor))
  const expired = [...groups.values()].flatMap((records) => {
    let [count, sizeBytes] = [0, 0]
    const oldestKept = records.findLastIndex(
      (record) => ++count >= limits.journalEdits || (sizeBytes += record.sizeBytes) >= limits.journalBytes,
    )
    return records.slice(0, Math.max(0, oldestKept))
  })
  const newestByAgent = new Map<string, number>()
  for (const record of expired.slice(0, maxStagedCells / 2)) {
    for (const [path, sibling] of cellsOfRecord(cells, record)) change.remove(path, [sibling])

    newestByAgent.set(record.agent, Math.max(newestByAgent.get(record.agent) ?? 0, timeToMs(record.time)))
  }
  for (const [agent, atMs] of newestByAgent) noteUnrecorded(sidecar, agent, atMs)
}
