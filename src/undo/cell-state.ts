/**
 * The values of one cell, sorted into the sets on which the rule in `entry-rule.ts` decides.
 *
 * A field was "old". In a partition, Ann wrote "a" and the agent overwrote that with "BAD". On the other side, Bob wrote
 * "b" a little earlier. After the partition:
 *
 * | Set | Meaning | Here |
 * | --- | --- | --- |
 * | `shown` | the value that a read returns | "BAD" |
 * | `hidden` | the concurrent values behind it | "b" |
 * | `own` | the values, shown or hidden, that the agent or an undo of it wrote | "BAD" |
 * | `rivals` | those that other agents wrote | "b" |
 * | `standing` | the values of others that the agent removed, and that no other agent has replaced or removed since | "a" |
 *
 * "old" is in no set, because Ann replaced it. Every list has the oldest value first.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { isReservedField } from '../conflicts/rules/delta-edits.ts'
import { compareSiblings, hasDot, hasExpired, type Sibling } from '../crdt/cell-model-and-merge.ts'
import type { Entry } from '../crdt/change-set.ts'
import { dotName } from '../crdt/dot-codec.ts'
import { hiddenAmong, liveValuesOf } from '../crdt/field-notes.ts'
import { hasFieldDot, type FieldDot } from '../crdt/field-overlap.ts'
import { isMarker } from '../crdt/types/record.ts'
import {
  writerHadSeen,
  type CellChange,
  type CellHistory,
  type CellValue,
  type EntryHistory,
  type IncidentChange,
} from './entry-history.ts'
import { LaterWrites } from './later-writes.ts'

/** What the cells of one entry share. */
export interface EntryScope {
  readonly history: EntryHistory
  readonly entry: Entry
  readonly nowMs: number
  /** The values that are still stored, although a decision has rejected them. They are neither shown nor hidden. */
  readonly rejected: readonly FieldDot[]
  isOwn(this: void, value: Sibling): boolean
  isAmount(this: void, cell: CellHistory): boolean
}

export type CellContent = Pick<CellValue, 'value' | 'expires'>

export class CellState {
  readonly cell: CellHistory
  /** Undefined too if a value around or inside the field hides all of its own. */
  readonly shown: Sibling | undefined
  readonly hidden: readonly Sibling[]
  readonly own: readonly Sibling[]
  /** It includes the values around and inside the field, with which it cannot be shown together. */
  readonly rivals: readonly Sibling[]
  readonly standing: readonly CellValue[]
  /** The writes and removals of other agents. */
  readonly statements: readonly CellChange[]
  readonly isAmount: boolean
  #later: LaterWrites | undefined

  constructor(cell: CellHistory, { history, entry, nowMs, rejected, isOwn, isAmount }: EntryScope) {
    this.cell = cell
    this.isAmount = isAmount(cell)
    this.statements = history.statementsOn(cell)
    const stored = liveValuesOf(entry, cell)
    const present = stored.filter((value) => !hasFieldDot(rejected, value))
    const concealed = hiddenAmong(present)
    const here = present.filter(({ path }) => path === cell.path)
    this.shown = here.findLast((value) => !concealed.includes(value))
    this.hidden = here.filter((value) => concealed.includes(value) && !isMarker(value))
    this.own = here.filter(isOwn)
    this.rivals = present.filter((value) => !isOwn(value) && (value.path === cell.path || !isMarker(value)))

    const removed = removedValues(cell, this.statements).filter((value) => !hasExpired(value, nowMs))
    const isRemovedByPick = (value: CellValue): boolean =>
      cell.removers.get(dotName(value))?.some(({ isPick }) => isPick) === true
    const standing = removed.filter((value) => !isRemovedByPick(value))
    // A decision that kept the agent's value has rejected another. That one stands if the field would else be empty.
    const losers = [
      ...removed.filter(isRemovedByPick),
      ...stored.filter((value) => value.path === cell.path && !present.includes(value) && !isOwn(value)),
    ]
    this.standing = standing.length + this.rivals.length > 0 ? standing : losers.sort(compareSiblings).slice(-1)
  }

  /** Says which later writes may build on the damage. Only the fields of records and registers need it. */
  get later(): LaterWrites {
    return (this.#later ??= new LaterWrites(this.cell, this.statements))
  }

  /** Returns an amount without the agent's share, and any other value as it is. */
  corrected(value: CellValue): CellValue {
    const amount = this.isAmount && this.writerOf(value) !== undefined ? this.later.withoutDamage(value) : undefined
    return amount === undefined ? value : { ...value, value: encodeValue(amount) }
  }

  /** Reports whether another agent's amount includes a share of the agent's. */
  hasShare(value: CellValue): boolean {
    return !isSame(this.corrected(value), value)
  }

  /** Returns the standing value of which an undo has written this copy. */
  originalOf(copy: Sibling): CellValue | undefined {
    return this.standing.findLast((value) => isSame(this.corrected(value), copy))
  }

  /** Returns undefined for a value that is older than the incident. */
  writerOf(value: CellValue): CellChange | undefined {
    return this.cell.writers.get(dotName(value))
  }
}

export function isSame(a: CellContent | undefined, b: CellContent | undefined): boolean {
  return a === undefined || b === undefined ? a === b : a.expires === b.expires && equalBytes(a.value, b.value)
}

/** Returns the values of others that the agent or a pick has removed, and that no other agent's change has followed. */
function removedValues(cell: CellHistory, statements: readonly CellChange[]): CellValue[] {
  const removed: CellValue[] = []
  for (const [name, removers] of cell.removers) {
    const value = cell.values.get(name)
    if (value === undefined) continue
    // An undo has removed what a node or a pick added to a record of the agent's, in row W.
    if ((isReservedField(cell) || cell.marksLoser(value)) && removers.every(({ role }) => role === 'repair')) continue
    // A value from before the incident counts as seen.
    const hadSeenValue = (change: IncidentChange): boolean => !cell.writers.has(name) || writerHadSeen(change, value)
    // The change would have removed the value too: it is a deletion that saw the value, or it saw the removal.
    const follows = ({ change }: CellChange): boolean =>
      (change.clears.some(({ keep }) => !hasDot(keep, value)) && hadSeenValue(change)) ||
      removers.some((remover) => writerHadSeen(change, remover))
    if (statements.findLast(follows) === undefined) removed.push(value)
  }
  return removed.sort(compareSiblings)
}
