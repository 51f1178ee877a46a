/**
 * Finds the edits of a text that collide, from the records of its journal alone. Two edits collide if neither writer
 * had seen the other's, and either both changed one block, or one deleted a block into which the other inserted. The
 * result does not depend on the order in which concurrent records are added.
 */
import { firstIndex } from '../../base/collections/binary-search.ts'
import { none } from '../../base/collections/short-lists.ts'
import { limits } from '../../base/limits.ts'
import { timeToMs } from '../hybrid-clock.ts'
import { isInSpans, seqIn, type EditRecord, type ShortVector } from './text-records.ts'
import { intersects, type EditedBlocks } from './yjs-blocks.ts'
import { subtractRanges, type UnitRange } from './yjs-id-ranges.ts'

/** Records of each origin that are searched for a second delivery of an edit. Untuned. */
const maxSearchedDeliveries = 256

function hadSeen(writer: EditRecord, other: EditRecord): boolean {
  const seq = writer.source === other.source ? writer.seq : seqIn(writer.seen, other.source)
  return other.seq <= seq && !isInSpans(writer.missed, other)
}

export function areConcurrent(a: EditRecord, b: EditRecord): boolean {
  return !hadSeen(a, b) && !hadSeen(b, a)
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

interface Slot {
  readonly record: EditRecord
  /** Bloom filters of the blocks that the edit changed or removed, and of those around its insertions. */
  readonly writes: number
  readonly needs: number
  isDisputed: boolean
}

function filterOf(names: readonly number[]): number {
  return names.reduce((bits, name) => bits | (1 << (name % 29)), 0)
}

export class TextCollisions {
  /** The records that collide with another, or that lost content, and that no decision has settled. */
  readonly disputed: Set<EditRecord> = new Set()
  /** The records of each origin, in order. */
  readonly #bySource = new Map<number, Slot[]>()
  readonly #settled: readonly ShortVector[]

  /** `settled` lists the records that each decision in force had before it. */
  constructor(settled: readonly ShortVector[]) {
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
    if (record.lost.length > 0 && !this.isSettled(record, record)) this.#dispute(own)
    for (const slots of this.#bySource.values()) {
      for (let at = firstUnseen(slots, record); at < slots.length; at++) {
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

  /** Removes a record. Those with which it collided stay disputed. */
  remove(record: EditRecord): void {
    const slots = this.#bySource.get(record.source) as Slot[]
    let at = firstAfter(slots, record.seq) - 1
    while ((slots[at] as Slot).record !== record) at--
    slots.splice(at, 1)
    if (slots.length === 0) this.#bySource.delete(record.source)
    this.disputed.delete(record)
  }

  #dispute(slot: Slot): void {
    slot.isDisputed = true
    this.disputed.add(slot.record)
  }

  isSettled(a: EditRecord, b: EditRecord): boolean {
    return this.#settled.some((vector) => a.seq <= seqIn(vector, a.source) && b.seq <= seqIn(vector, b.source))
  }

  /** Returns the records that were added after this one, or that its writer had missed: up to `count` of each origin. */
  unseenBy(record: EditRecord, count: number): EditRecord[] {
    const unseen: EditRecord[] = []
    for (const slots of this.#bySource.values()) {
      const first = firstUnseen(slots, record)
      for (const slot of slots.slice(first, first + count)) if (slot.record !== record) unseen.push(slot.record)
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
    const received = this.#deliveries(removal, edit).flatMap(({ inserted }) => inserted)
    return subtractRanges(edit.inserted, [...edit.deleted, ...removal.deleted, ...received])
  }

  /** Reports whether a writer had an edit from another record, or made the same edit. */
  #hadReceived(writer: EditRecord, edit: EditRecord): boolean {
    const field = edit.inserted.length > 0 ? 'inserted' : 'deleted'
    if (String(writer.inserted) === String(edit.inserted) && String(writer[field]) === String(edit[field])) return true
    const received = this.#deliveries(writer, edit).flatMap((record) => record[field])
    return subtractRanges(edit[field], received).length === 0
  }

  /**
   * Returns the records known to a writer that may repeat an edit. Two nodes may store one burst of typing, and a client
   * that moves to another node resends whatever that node lacks.
   */
  #deliveries(writer: EditRecord, edit: EditRecord): EditRecord[] {
    return [writer, ...this.unseenBy(edit, maxSearchedDeliveries)].filter(
      (other) =>
        other.source !== edit.source &&
        (other.isSync || edit.isSync || other.agent === edit.agent) &&
        !isInSpans(edit.missed, other) &&
        hadSeen(writer, other),
    )
  }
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
