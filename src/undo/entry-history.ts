/** What the log says about one entry during an incident, indexed by cell. */
import { none } from '../base/collections/short-lists.ts'
import { equalBytes } from '../base/encoding/bytes.ts'
import { hasDot, hasExpired, type Sibling } from '../crdt/cell-model-and-merge.ts'
import { cellKey } from '../crdt/change-set.ts'
import type { CellWrite, ClearEntry } from '../crdt/delta.ts'
import { dotName } from '../crdt/dot-codec.ts'
import { encloses, overlapping, type Field } from '../crdt/field-overlap.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import { numberIn, type NumberSource } from '../crdt/number-changes.ts'
import { counter, decodeTotals } from '../crdt/types/counter.ts'
import { log } from '../crdt/types/log.ts'
import { isMarker, record } from '../crdt/types/record.ts'
import { covers, type Dot, type OriginId, type Seen } from '../crdt/version-vector.ts'
import type { Role } from './undo-agent.ts'

export type CellValue = Sibling

/** One delta, as far as it concerns the entry. */
export interface IncidentChange extends Dot {
  readonly time: number
  readonly agent: string
  readonly role: Role
  /** It is an undo of only some of the agents, and may have restored the damage of the others. */
  readonly isPartialRepair: boolean
  /** The deltas of the incident that its writer had seen. It may lack older ones. */
  readonly seen: Seen
  readonly writes: readonly (CellWrite & { readonly source?: NumberSource | undefined })[]
  readonly clears: readonly ClearEntry[]
  /** The values that it removed on this node. Undefined if the log has not kept them all. */
  readonly replaced: readonly (Field & CellValue)[] | undefined
  /** The writer had read the entry. */
  readonly isConditional: boolean
  /** It decides a conflict. Its removals reject values in favour of others, and do not empty a field. */
  readonly isPick: boolean
  /** It gives the entry the `loser` fields of a rule, in a conflict that the agent's writes may have caused. */
  readonly isLoss: boolean
}

export interface CellChange extends Field {
  readonly change: IncidentChange
  /** Undefined for a removal. */
  readonly value: CellValue | undefined
  readonly supersedes: readonly Dot[]
  readonly source?: NumberSource | undefined
}

/** The indexes grow with each change, so that a plan does not take longer if the agent has written in a loop. */
export class CellHistory implements Field {
  readonly type: Field['type']
  readonly path: Field['path']
  /**
   * The changes of the agent and its undos, and those of others except picks. They are in the order of the log, which
   * respects causality. A deletion of the entry is among them if it removed a value here.
   */
  readonly own: CellChange[] = []
  readonly others: CellChange[] = []
  /** By `dotName`, the changes that removed a value of another agent, unless one of `others` did. */
  readonly removers: Map<string, IncidentChange[]> = new Map()
  /** For a counter, what the changes in `own` have added. */
  ownCount = 0
  /** For a counter, two of its changes were concurrent. */
  isForked = false
  /** Two undos have written it without having seen each other. */
  hasConcurrentRepairs = false
  /** Since the last damage, an undo has subtracted the agent's share. A repetition must do so too, or it reverses that. */
  isCorrectedAmount = false
  /** A decision has combined it after concurrent undos, and has thereby subtracted the agent's share once for each. */
  isUndoneTwice = false
  #hasChanges = false
  #lastTotals: CellValue | undefined
  #lastRepair: IncidentChange | undefined
  readonly #replacedByOthers = new Set<string>()
  /** Every value that was written or removed during the incident, by `dotName`. */
  readonly values: Map<string, CellValue> = new Map()
  /** The changes that wrote values, by `dotName`. A value without one is older than the incident. */
  readonly writers: Map<string, CellChange> = new Map()
  /** The size of the largest value of another agent, and the hybrid time of the oldest. */
  sizeBytes = 0
  oldestTime = Infinity

  constructor({ type, path }: Field) {
    this.type = type
    this.path = path
  }

  add(cellChange: CellChange): void {
    const { change, value, supersedes } = cellChange
    const isStatement = change.role === 'other' && !change.isPick
    for (const name of supersedes.map(dotName)) {
      if (isStatement) {
        this.#replacedByOthers.add(name)
        this.removers.delete(name)
      } else if (!this.isOwnValue(name) && !this.#replacedByOthers.has(name))
        this.removers.set(name, [...(this.removers.get(name) ?? none), change])
    }
    if (value !== undefined) this.writers.set(dotName(value), cellChange)
    if (this.type === counter.id) {
      this.isForked ||= this.#hasChanges && !this.endsWith(supersedes)
      this.#hasChanges = true
      this.#lastTotals = value
    }
    this.isUndoneTwice ||= this.hasConcurrentRepairs && cellChange.source?.kind === 'combined'
    if (isStatement) this.others.push(cellChange)
    if (change.role === 'other') return
    this.own.push(cellChange)
    if (this.type === counter.id) this.ownCount += countIn(value) - countIn(this.readBy(cellChange))
    this.isCorrectedAmount = change.role === 'repair' && (this.isCorrectedAmount || this.#isComputed(cellChange))
    if (change.role !== 'repair') return
    this.hasConcurrentRepairs ||= this.#lastRepair !== undefined && !writerHadSeen(change, this.#lastRepair)
    this.#lastRepair = change
  }

  /** For a counter, reports whether the last change has left exactly these values. */
  endsWith(values: readonly Dot[]): boolean {
    return this.#lastTotals === undefined
      ? values.length === 0
      : values.length === 1 && hasDot(values, this.#lastTotals)
  }

  /** Reports whether a change leaves the cell as one of the agents had. */
  repeatsDamage({ value }: CellChange): boolean {
    const isSame = ({ value: other }: CellChange): boolean =>
      value === undefined || other === undefined ? value === other : equalBytes(value.value, other.value)
    return this.own.some((write) => write.change.role === 'damage' && isSame(write))
  }

  isOwnValue(name: string): boolean {
    return (this.writers.get(name)?.change.role ?? 'other') !== 'other'
  }

  /** Reports whether a value only says that the entry has lost, and has replaced nothing of another agent's. */
  marksLoser(value: Dot): boolean {
    const write = this.writers.get(dotName(value))
    return write?.change.isLoss === true && write.supersedes.every((dot) => this.isOwnValue(dotName(dot)))
  }

  /** Returns the newest of the values that a change superseded, which is the one that its writer could read. */
  readBy({ supersedes }: CellChange): CellValue | undefined {
    const known = supersedes.flatMap((dot) => this.values.get(dotName(dot)) ?? none)
    return known.reduce<CellValue | undefined>((a, b) => (a === undefined || b.time > a.time ? b : a), undefined)
  }

  /** Returns the removal by the agent or an undo that had emptied the cell for a later change. */
  removalBefore(later: CellChange): CellChange | undefined {
    const last = this.own.findLast(({ change }) => writerHadSeen(later.change, change))
    return last?.value === undefined ? last : undefined
  }

  /** Returns what the agent and its undos have added in the writes from which this number does not descend. */
  ownShareBeside(value: Dot): number {
    const lineage = new Set([this.writers.get(dotName(value))])
    for (const write of lineage) {
      for (const dot of write?.source?.from ?? write?.supersedes ?? none) lineage.add(this.writers.get(dotName(dot)))
      if (write?.supersedes.length === 0) lineage.add(this.removalBefore(write))
    }
    const added = (write: CellChange): number =>
      (numberIn(write.value?.value) ?? 0) - (numberIn(this.readBy(write)?.value) ?? 0)
    return this.own.reduce((sum, write) => (lineage.has(write) ? sum : sum + added(write)), 0)
  }

  /** Reports whether an undo's write is no mere restoration: it replaced another agent's number, or wrote a new one. */
  #isComputed({ value, supersedes }: CellChange): boolean {
    if (value === undefined || numberIn(value.value) === undefined) return false
    if (supersedes.some((dot) => !this.isOwnValue(dotName(dot)))) return true
    return !Array.from(this.values.values()).some((known) => equalBytes(known.value, value.value))
  }
}

export class EntryHistory {
  readonly key: string
  /** The cells that the agent, or an undo of it, has changed. */
  readonly ownCells: Set<CellHistory> = new Set()
  /** The changes that deleted the entry, or trimmed it if it is a log. */
  readonly clearings: IncidentChange[] = []
  /** The hybrid time of the agent's first change. */
  firstOwnTime = Infinity
  /** The hybrid time of the oldest value that is known and not the agent's. */
  oldestOtherTime = Infinity
  /** The log lacks values that the agent has replaced. */
  lacksValues = false
  /** The latest writes of others that have no lifetime of their own, but that of a record which the agent made expire. */
  readonly inheritors: Map<CellHistory, CellChange> = new Map()
  /** The items of others that an append of another agent dropped from a log, after the agent had appended to it. */
  readonly pushedOut: CellValue[] = []
  /** The agent's appends to a log, and the undos of that log. */
  readonly #ownLogChanges: IncidentChange[] = []
  /** By the time of expiry, the change in which the agent set that lifetime. */
  readonly #damagedExpiries = new Map<number, IncidentChange>()
  readonly #byOrigin = new Map<OriginId, IncidentChange[]>()
  readonly #cells = new Map<string, CellHistory>()
  /** The writes of other agents to the fields of a record. */
  readonly #fieldWrites: CellChange[] = []

  constructor(key: string) {
    this.key = key
  }

  add(change: IncidentChange): void {
    const { origin, seq, time, agent, role, replaced = none } = change
    if (role !== 'other') {
      this.firstOwnTime = Math.min(this.firstOwnTime, time)
      this.lacksValues ||= change.replaced === undefined
    }
    if (change.clears.length > 0) this.clearings.push(change)
    this.#notePushedOut(change)
    const isOwnDeletion = role !== 'other' && change.clears.some(({ type }) => type === 0)
    const removedValues = isOwnDeletion ? [...replaced, ...this.#removedBesides(change)] : replaced
    const cleared = Map.groupBy(removedValues, (old) => this.#remember(old, old))
    this.#byOrigin.getOrInsert(origin, []).push(change)
    for (const { type, path, value: bytes, expires, supersedes, source } of change.writes) {
      const value = bytes && { origin, seq, time, agent, value: bytes, expires }
      const cell = this.#cell({ type, path })
      const removed = (cleared.get(cell) ?? none).filter((old) => !hasDot(supersedes, old))
      const written = { type, path, change, value, supersedes: supersedes.concat(removed), source }
      cleared.delete(cell)
      this.#note(cell, written)
      if (role === 'other' && type === record.id && !change.isPick) this.#fieldWrites.push(written)
      if (value !== undefined) this.#remember(cell, value)
    }
    for (const [cell, supersedes] of cleared)
      this.#note(cell, { type: cell.type, path: cell.path, change, value: undefined, supersedes })
  }

  /** Returns the history of a cell, if the incident has touched it. */
  find({ type, path }: Field): CellHistory | undefined {
    return this.#cells.get(cellKey(type, path))
  }

  /**
   * Returns what other agents have said about a cell, oldest first: their writes and removals of it, and those changes
   * that leave no place for it, even if the agent had already emptied it.
   */
  statementsOn(cell: CellHistory): readonly CellChange[] {
    const around = cell.type === record.id ? overlapping(this.#fieldWrites, cell) : none
    const implied = new Set([
      ...this.clearings.filter(
        ({ role, clears }) => role === 'other' && clears.some(({ type }) => type === 0 || type === cell.type),
      ),
      ...around.filter((write) => excludes(write, cell)).map(({ change }) => change),
    ])
    if (implied.size === 0) return cell.others
    for (const { change } of cell.others) implied.delete(change)
    const { type, path } = cell
    const removals = Array.from(implied, (change) => ({ type, path, change, value: undefined, supersedes: none }))
    return [...cell.others, ...removals].sort((a, b) => a.change.time - b.change.time)
  }

  /**
   * Returns the values that a deletion had seen, but that concurrent changes had already removed on this node. Without
   * them, nodes that applied those in another order would plan differently.
   */
  #removedBesides(deletion: IncidentChange): (Field & CellValue)[] {
    const isSeen = (old: Field & CellValue): boolean =>
      this.find(old)?.writers.has(dotName(old)) !== true || writerHadSeen(deletion, old)
    return Array.from(this.#byOrigin.values()).flatMap((changes) =>
      changes
        .slice(changes.findLastIndex((change) => writerHadSeen(deletion, change)) + 1)
        .flatMap(({ replaced = none }) => replaced.filter(isSeen)),
    )
  }

  #notePushedOut(change: IncidentChange): void {
    const { role, writes, clears, replaced = none } = change
    const ofLog = writes.filter(({ type }) => type === log.id)
    const isAppend = ofLog.some(({ value }) => value !== undefined)
    if (role === 'repair' ? ofLog.length > 0 : role === 'damage' && isAppend) this.#ownLogChanges.push(change)
    if (role !== 'other' || !isAppend || clears.some(({ type }) => type === 0)) return
    if (this.#ownLogChanges.findLast((own) => writerHadSeen(change, own))?.role !== 'damage') return
    for (const item of replaced)
      if (item.type === log.id && this.find(item)?.writers.get(dotName(item))?.change.role !== 'damage')
        this.pushedOut.push(item)
  }

  #cell(field: Field): CellHistory {
    let cell = this.find(field)
    if (cell === undefined) this.#cells.set(cellKey(field.type, field.path), (cell = new CellHistory(field)))
    return cell
  }

  #note(cell: CellHistory, change: CellChange): void {
    const { value } = change
    if (value !== undefined && change.supersedes.length === 0) this.#noteExpiryBefore(cell, change.change)
    cell.add(change)
    if (value !== undefined && change.change.role === 'damage' && value.expires > 0)
      this.#damagedExpiries.set(value.expires, change.change)
    if (value !== undefined && change.change.role === 'other') {
      if (cell.type === record.id && this.#damagedExpiries.has(value.expires)) this.inheritors.set(cell, change)
      else this.inheritors.delete(cell)
    }
    if (change.change.role !== 'other') this.ownCells.add(cell)
  }

  /**
   * If a change fills a cell because a lifetime of the agent's has ended, that counts as a removal by the change which set the
   * lifetime. The node's own removal of the value cannot stand for it, because that may come later or never.
   */
  #noteExpiryBefore(cell: CellHistory, later: IncidentChange): void {
    const seen = [cell.own, cell.others].flatMap(
      (all) => all.findLast(({ change }) => writerHadSeen(later, change)) ?? none,
    )
    const { value } = seen.toSorted((a, b) => a.change.time - b.change.time).at(-1) ?? {}
    if (value === undefined || !hasExpired(value, timeToMs(later.time))) return
    const change = this.#damagedExpiries.get(value.expires)
    if (change !== undefined)
      cell.add({ type: cell.type, path: cell.path, change, value: undefined, supersedes: [value] })
  }

  #remember(field: Field, value: CellValue): CellHistory {
    const cell = this.#cell(field)
    const name = dotName(value)
    if (cell.values.has(name)) return cell
    cell.values.set(name, value)
    if (cell.isOwnValue(name)) return cell
    cell.sizeBytes = Math.max(cell.sizeBytes, value.value.length)
    cell.oldestTime = Math.min(cell.oldestTime, value.time)
    this.oldestOtherTime = Math.min(this.oldestOtherTime, value.time)
    return cell
  }
}

export function writerHadSeen({ origin, seq, seen }: IncidentChange, dot: Dot): boolean {
  return dot.origin === origin ? dot.seq < seq : covers(seen, dot)
}

function countIn(value: CellValue | undefined): number {
  const totals = value && decodeTotals(value.value)
  return totals === undefined ? 0 : totals.plus - totals.minus
}

/** Reports whether a write to a field around or inside a cell means that the cell has no value. */
function excludes({ path, value, change }: CellChange, cell: Field): boolean {
  if (path === cell.path) return false
  if (encloses(cell.path, path)) return value !== undefined
  if (value !== undefined) return !isMarker(value)
  // A write of `a.b` removes a scalar at `a`, and says nothing about `a.c`.
  return !change.writes.some((write) => write.value !== undefined && encloses(path, write.path))
}
