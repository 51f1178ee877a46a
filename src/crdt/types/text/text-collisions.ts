/**
 * Finds the edits of a text that collide, from the records of its journal alone. Two edits collide if neither writer
 * had seen the other's, and either both changed one block, or one deleted a block into which the other inserted. The
 * result does not depend on the order in which concurrent records are added.
 */
import { firstIndex } from '../../../base/collections/binary-search.ts'
import { none } from '../../../base/collections/short-lists.ts'
import { limits } from '../../../base/limits.ts'
import type { Path } from '../../cell-model-and-merge.ts'
import { timeToMs } from '../../hybrid-clock.ts'
import { isInSpans, seqIn, type EditRecord, type ShortVector } from './text-records.ts'
import { intersects, shortName, type EditedBlocks } from './yjs-blocks.ts'
import { subtractRanges, UnitRanges, type UnitRange } from './yjs-id-ranges.ts'

export function hadSeenEdit(writer: EditRecord, other: EditRecord): boolean {
  const seq = writer.source === other.source ? writer.seq : seqIn(writer.seen, other.source)
  return other.seq <= seq && !isInSpans(writer.missed, other)
}

export function areConcurrent(a: EditRecord, b: EditRecord): boolean {
  return !hadSeenEdit(a, b) && !hadSeenEdit(b, a)
}

export function shareBlock(a: EditedBlocks, b: EditedBlocks): boolean {
  return intersects(a.changed, b.changed) || intersects(a.enclosing, b.removed) || intersects(a.removed, b.enclosing)
}

/** People who are online see each other's keys before those are stored, and settle any overlap themselves. */
function areTypingTogether(a: EditRecord, b: EditRecord): boolean {
  const areOnline = a.isEditor && b.isEditor && !a.isSync && !b.isSync
  return areOnline && Math.abs(timeToMs(a.time) - timeToMs(b.time)) <= limits.typingTogetherMs
}

export function isDecision({ revert }: EditRecord): boolean {
  return revert?.undone.length === 0
}

/** A decision settles the collisions among the records that it `covered`, except those between two `open` ones. */
export interface TextSettlement {
  readonly covered: ShortVector
  /** By `shortRecordName`. */
  readonly open: ReadonlySet<number>
}

export function shortRecordName({ origin, path }: EditRecord): number {
  return shortName(origin + path)
}

function isCovered({ covered }: TextSettlement, { seq, source }: EditRecord): boolean {
  return seq <= seqIn(covered, source)
}

/** Reports whether a decision has settled a record against all others that it covered. */
function settlesWhole(settlement: TextSettlement, record: EditRecord): boolean {
  const { open } = settlement
  return isCovered(settlement, record) && (open.size === 0 || !open.has(shortRecordName(record)))
}

interface Slot {
  readonly record: EditRecord
  /** Bloom filters of the blocks that the edit changed or removed, and of those around its insertions. */
  readonly writes: number
  readonly needs: number
  isDisputed: boolean
  /** The ranges of the record, once they have been searched. */
  inserted?: UnitRanges
  deleted?: UnitRanges
}

/** The ids by which an edit is recognized in another record. */
function identityOf({ inserted }: EditRecord): 'inserted' | 'deleted' {
  return inserted.length > 0 ? 'inserted' : 'deleted'
}

/**
 * Returns the ids of an edit that a concurrent record repeats. Two nodes may store one burst of typing, and a client
 * that moves to another node resends whatever that node lacks.
 */
function repeatedIds({ record: edit }: Slot, other: Slot): readonly UnitRange[] {
  const field = identityOf(edit)
  const { record } = other
  const ids = (other[field] ??= new UnitRanges(record[field]))
  if (
    !edit[field].some((range) => ids.overlaps(range)) ||
    isInSpans(edit.missed, record) ||
    !areConcurrent(edit, record)
  )
    return none
  // Removing a block deletes all its text, but a join brings that text back as a copy.
  const mayBeJoin = field === 'deleted' && edit.removed.length === 0 && intersects(record.removed, edit.changed)
  return mayBeJoin && record.agent !== edit.agent ? none : edit[field].flatMap((range) => ids.within(range))
}

interface Repeat {
  /** The origin of the edit that is repeated. */
  readonly source: number
  readonly by: EditRecord
  readonly ids: readonly UnitRange[]
}

function filterOf(names: readonly number[]): number {
  return names.reduce((bits, name) => bits | (1 << (name % 29)), 0)
}

export class TextCollisions {
  /** The records that collide with another, or that lost content, and that no decision has settled. */
  readonly disputed: Set<EditRecord> = new Set()
  /** Counts the changes of `disputed`. */
  revision = 0
  /** The records of each origin, in order. */
  readonly #bySource = new Map<number, Slot[]>()
  /** By the path of the record that is repeated. */
  readonly #repeats = new Map<Path, readonly Repeat[]>()
  readonly #settled: readonly TextSettlement[]

  constructor(settled: readonly TextSettlement[]) {
    this.#settled = settled
  }

  /** Returns the newest record of each origin, except one. */
  heads(except?: number): ShortVector {
    const heads: number[] = []
    for (const [source, slots] of this.#bySource)
      if (source !== except) heads.push(source, (slots.at(-1) as Slot).record.seq)
    return heads
  }

  /** Returns up to `count` of the newest records of each origin, oldest first. */
  newest(count: number): EditRecord[][] {
    return Array.from(this.#bySource.values(), (slots) => slots.slice(-count).map(({ record }) => record))
  }

  add(record: EditRecord): void {
    const writes = filterOf(record.changed) | filterOf(record.removed)
    const own = { record, writes, needs: filterOf(record.enclosing), isDisputed: false }
    this.#findRepeats(own)
    if (record.lost.length > 0 && !this.isSettled(record, record)) this.#dispute(own)
    const settled = this.#settled.find((settlement) => settlesWhole(settlement, record))?.covered ?? none
    for (const [source, slots] of this.#bySource) {
      const first = Math.max(firstUnseen(slots, record), firstAfter(slots, seqIn(settled, source)))
      for (let at = first; at < slots.length; at++) {
        const other = slots[at] as Slot
        const mayShare = (writes & (other.writes | other.needs)) !== 0 || (own.needs & other.writes) !== 0
        if (!mayShare || (own.isDisputed && other.isDisputed) || !this.collide(record, other.record)) continue
        this.#dispute(own)
        this.#dispute(other)
      }
    }
    const slots = this.#bySource.get(record.source) ?? []
    slots.splice(firstAfter(slots, record.seq), 0, own)
    this.#bySource.set(record.source, slots)
  }

  #findRepeats(own: Slot): void {
    const { record } = own
    const note = (edit: Slot, other: Slot): void => {
      const ids = repeatedIds(edit, other)
      const { path, source } = edit.record
      if (ids.length > 0)
        this.#repeats.set(path, [...(this.#repeats.get(path) ?? none), { source, by: other.record, ids }])
    }
    for (const [source, slots] of this.#bySource) {
      if (source === record.source) continue
      for (let at = firstUnseen(slots, record); at < slots.length; at++) {
        const other = slots[at] as Slot
        if (!record.isSync && !other.record.isSync && other.record.agent !== record.agent) continue
        note(own, other)
        note(other, own)
      }
    }
  }

  /** Removes a record. Those with which it collided stay disputed. */
  remove(record: EditRecord): void {
    const slots = this.#bySource.get(record.source) as Slot[]
    let at = firstAfter(slots, record.seq) - 1
    while ((slots[at] as Slot).record !== record) at--
    slots.splice(at, 1)
    if (slots.length === 0) this.#bySource.delete(record.source)
    if (this.disputed.delete(record)) this.revision++
    const others = this.#repeats.get(record.path)?.filter(({ source }) => source !== record.source) ?? none
    if (others.length === 0) this.#repeats.delete(record.path)
    else this.#repeats.set(record.path, others)
  }

  #dispute(slot: Slot): void {
    this.revision++
    slot.isDisputed = true
    this.disputed.add(slot.record)
  }

  isSettled(a: EditRecord, b: EditRecord): boolean {
    return this.#settled.some(
      (each) => isCovered(each, a) && isCovered(each, b) && (settlesWhole(each, a) || settlesWhole(each, b)),
    )
  }

  /** Returns the decisions in force that have settled some of these records, before a further edit collided with them. */
  settlementsOf(records: readonly EditRecord[]): TextSettlement[] {
    return this.#settled.filter((settlement) => records.some((record) => settlesWhole(settlement, record)))
  }

  /** Returns the records that were added after this one, or that its writer had missed. */
  unseenBy(record: EditRecord): EditRecord[] {
    const unseen: EditRecord[] = []
    for (const slots of this.#bySource.values()) {
      const first = firstUnseen(slots, record)
      for (const slot of slots.slice(first)) if (slot.record !== record) unseen.push(slot.record)
    }
    return unseen
  }

  collide(a: EditRecord, b: EditRecord): boolean {
    if (!shareBlock(a, b) || this.isSettled(a, b) || !areConcurrent(a, b)) return false
    if (this.vanished(a, b).length > 0 || this.vanished(b, a).length > 0) return true
    if (!intersects(a.changed, b.changed) || areTypingTogether(a, b) || isDecision(a) || isDecision(b)) return false
    return !this.#hadReceived(a, b) && !this.#hadReceived(b, a)
  }

  /** Returns what `edit` inserted and the writer of `removal` had not seen, if the latter deleted a block around it. */
  vanished(edit: EditRecord, removal: EditRecord): readonly UnitRange[] {
    if (!intersects(edit.enclosing, removal.removed) || !areConcurrent(edit, removal)) return none
    const received = this.#received(removal, edit)
    return subtractRanges(edit.inserted, [...edit.deleted, ...removal.deleted, ...received])
  }

  /** Reports whether a writer had an edit from another record, or made the same edit. */
  #hadReceived(writer: EditRecord, edit: EditRecord): boolean {
    const field = identityOf(edit)
    const received = this.#received(writer, edit)
    const hadIds =
      areEqual(edit[field], received) ||
      (identityOf(writer) === field && areEqual(edit[field], writer[field])) ||
      subtractRanges(edit[field], received).length === 0
    // Beside the insertions that it resends, a client may send deletions of its own.
    return hadIds && (!edit.isSync || field === 'deleted' || this.#hadDeletions(writer, edit))
  }

  /** Reports whether a writer had all deletions of an edit from other records, or made them too. */
  #hadDeletions(writer: EditRecord, edit: EditRecord): boolean {
    if (edit.deleted.length === 0) return true
    const seen = this.unseenBy(edit).filter((other) => hadSeenEdit(writer, other))
    const known = [writer, ...seen].flatMap(({ deleted }) => deleted)
    return subtractRanges(edit.deleted, known).length === 0
  }

  /** Returns the ids of an edit that a writer had from the records that repeat it. */
  #received(writer: EditRecord, edit: EditRecord): readonly UnitRange[] {
    let received: readonly UnitRange[] = none
    for (const { source, by, ids } of this.#repeats.get(edit.path) ?? none)
      if (source === edit.source && hadSeenEdit(writer, by))
        received = received.length === 0 ? ids : received.concat(ids)
    return received
  }
}

function areEqual(these: readonly UnitRange[], those: readonly UnitRange[]): boolean {
  return (
    these.length === those.length &&
    these.every((range, at) => range.every((part, index) => part === those[at]?.[index]))
  )
}

function firstAfter(slots: readonly Slot[], seq: number): number {
  return firstIndex(slots.length, (at) => (slots[at] as Slot).record.seq > seq)
}

function firstUnseen(slots: readonly Slot[], writer: EditRecord): number {
  const { source, origin } = (slots[0] as Slot).record
  let seq = source === writer.source ? writer.seq : seqIn(writer.seen, source)
  for (const span of writer.missed) if (span.origin === origin) seq = Math.min(seq, span.first - 1)
  return firstAfter(slots, seq)
}
