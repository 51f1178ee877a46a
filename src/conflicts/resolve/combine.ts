/**
 * `combine` sets each named number to its visible value, plus every change that this value does not include. If it cannot
 * count each of them exactly once, it is refused. See `histories/combining.txt`.
 */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { SkeinError } from '../../base/errors.ts'
import { listText } from '../../base/text/format.ts'
import { hasDot, rootPath, sameDot, type Path } from '../../crdt/cell-model-and-merge.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import { hiddenRejections, liveValuesOf } from '../../crdt/field-notes.ts'
import { inField, type Field, type FieldDot } from '../../crdt/field-overlap.ts'
import {
  keepOverwrites,
  maxOverwrites,
  noteCombined,
  numberIn,
  readOverwrites,
  writtenNumber,
} from '../../crdt/number-changes.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { contestedCells, isMarker, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { covers, type Dot } from '../../crdt/version-vector.ts'
import { racersOf, settleRace, undecidedRacers, winsKey, winsType } from '../../crdt/wins.ts'
import { isCombinedField, registerField } from '../record/combined-fields.ts'
import type { RecordedDecision } from '../record/conflict-record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { deletion } from '../rules/deletion.ts'
import { isReservedField } from '../rules/delta-edits.ts'
import type { Reason } from '../rules/finding.ts'
import { isLastWriteWins, type LastWriteWins } from '../rules/last-write-wins.ts'
import { race } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { EntryLog, winsSinceParting, type Ancestor } from './ancestry.ts'
import { combineRefusals, traceNumber, type NumberHistory } from './number-history.ts'

/** How much of the log is read for one conflict, while other requests wait: about 500, 4,000 and 40,000 small updates. */
export const maxTracedBytes = { listing: 262_144, details: 2_097_152, decision: 20_971_520 } as const

/** A number that has rival values, or that a racer wrote. */
interface RacedNumber extends Field {
  readonly name: string
  /** The visible value, if that is a number. */
  readonly value: number | undefined
  /** The hidden and overwritten values that no decision has given up. */
  readonly rivals: readonly Dot[]
}

function refused(message: string): SkeinError {
  return new SkeinError('invalid_argument', `resolve: ${message}`)
}

/** Returns the decisions that left no race open, as a pick does between other sides. */
function decisionsOnRaces({ record: stored }: DerivedConflict): readonly RecordedDecision[] {
  const hasEndedRace = (decision: RecordedDecision): boolean =>
    decision.reasons.every(
      (reason) => reason.rule.kind !== race || stored.accepts({ ...reason, isKept: true }, [decision]),
    )
  return stored.decisions.filter((decision) => !decision.isEnding && hasEndedRace(decision))
}

/** The numbers in the entry of an open conflict. */
export class RacedNumbers {
  /** Those that are found without following the log, which include all that have rivals. */
  readonly #evident: readonly RacedNumber[]
  #all: readonly RacedNumber[] | undefined
  #earlierWins: readonly Ancestor[] | undefined
  readonly #decisions: readonly RecordedDecision[]
  readonly #log: EntryLog
  readonly #conflict: DerivedConflict
  readonly #entry: Entry
  readonly #wins: Entry
  readonly #racers: readonly Dot[]
  readonly #rejected: readonly FieldDot[]
  readonly #overwrites: ReturnType<typeof readOverwrites>

  constructor(space: SpaceView, conflict: DerivedConflict, log?: EntryLog) {
    const [, key] = conflict.subject
    this.#log = log ?? new EntryLog(space, key, maxTracedBytes.decision)
    this.#conflict = conflict
    this.#entry = space.entry(key)
    this.#wins = space.entry(winsKey(key))
    this.#racers = undecidedRacers(this.#wins.cells(winsType.id))
    this.#rejected = hiddenRejections(this.#entry)
    this.#overwrites = readOverwrites(this.#wins)
    this.#decisions = decisionsOnRaces(conflict)
    this.#evident = this.#describeAll([
      ...this.#contestedNumbers(),
      ...conflict.disputes.flatMap(({ values }) => values.filter(({ value }) => numberIn(value) !== undefined)),
      ...this.#overwrites,
      ...this.#racers.flatMap((dot) => this.#numbersWrittenBy(dot)),
    ])
  }

  get all(): readonly RacedNumber[] {
    return (this.#all ??= this.#describeAll([...this.#evident, ...this.#numbersOfSeveralSides()]))
  }

  #describeAll(fields: readonly Field[]): RacedNumber[] {
    const candidates = fields.filter((field) => !isReservedField(field))
    const byCell = new Map(candidates.map((field) => [cellKey(field.type, field.path), field]))
    return Array.from(byCell.values(), (field) => this.#describe(field)).sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** If a side has changed a number and then removed it, no value leads to those changes, but its wins do. */
  get #winsSinceParting(): readonly Ancestor[] {
    const isDecided = (dot: Dot): boolean => this.#decisions.some(({ seen }) => covers(seen, dot))
    return (this.#earlierWins ??= winsSinceParting(this.#log, racersOf(this.#wins.cells(winsType.id)), isDecided))
  }

  /** Returns the fields that still exist, and to which more than one side has written a number. */
  #numbersOfSeveralSides(): Field[] {
    const firstHeads = new Map<Path, bigint>()
    const shared = new Map<Path, Field>()
    for (const { dot, heads } of this.#winsSinceParting) {
      for (const write of this.#numbersWrittenBy(dot)) {
        const first = firstHeads.get(write.path)
        if (first === undefined) firstHeads.set(write.path, heads)
        else if (first !== heads) shared.set(write.path, write)
      }
    }
    return [...shared.values()].filter(({ type, path }) => this.#entry.cells(type).get(path).length > 0)
  }

  /** Returns the conditional writes of a number since the sides parted, unless only one side can have made any. */
  #rivalWritesOf(number: Field): readonly Dot[] {
    const log = this.#log
    const wins = this.#winsSinceParting.filter(
      ({ dot }) => log.writeAt(dot, number) !== undefined || log.at(dot) === undefined,
    )
    return wins.some(({ heads }) => heads !== wins[0]?.heads) ? wins.map(({ dot }) => dot) : none
  }

  #contestedNumbers(): Field[] {
    const ofRegister = this.#entry.cells(register.id).get(rootPath)
    return [
      ...contestedCells(this.#entry.cells(record.id)).map(([path, siblings]) => ({ type: record.id, path, siblings })),
      ...(ofRegister.length > 1 ? [{ type: register.id, path: rootPath, siblings: ofRegister }] : none),
    ].filter(({ siblings }) => siblings.some(({ value }) => numberIn(value) !== undefined))
  }

  #numbersWrittenBy(dot: Dot): readonly Field[] {
    return this.#log.at(dot)?.writes.filter((write) => writtenNumber(write) !== undefined) ?? none
  }

  #describe({ type, path }: Field): RacedNumber {
    const live = this.#entry.cells(type).get(path)
    const visible = live.at(-1)
    const disputed = inField(this.#conflict.disputes, { type, path }).flatMap(({ values }) => values)
    const unrejected = live.filter((value) => !hasDot(inField(this.#rejected, { type, path }), value))
    const concurrent = [unrejected, ...inField(this.#overwrites, { type, path }).map(({ dots }) => dots)]
    const rivals = [...disputed, ...concurrent.flatMap((values) => this.#undecidedAmong(values))].filter(
      (dot, at, all) => !(visible && sameDot(dot, visible)) && !hasDot(all.slice(0, at), dot),
    )
    const name = type === register.id ? registerField : fieldNamesOf(path).join('.')
    return { type, path, name, value: numberIn(visible?.value), rivals }
  }

  /** Returns the hidden ones of concurrent values. A decision that saw one behind a newer value has given it up. */
  #undecidedAmong(values: readonly Dot[]): readonly Dot[] {
    const isDecided = (value: Dot, at: number): boolean =>
      this.#decisions.some(
        ({ seen }) => covers(seen, value) && values.slice(at + 1).some((newer) => covers(seen, newer)),
      )
    return values.slice(0, -1).filter((value, at) => !isDecided(value, at))
  }

  /** Returns what has happened to a number since the sides parted, or why it cannot be combined. */
  trace(number: RacedNumber, nowMs: number): NumberHistory | string {
    const { type, path, value, rivals } = number
    const { reasons, disputes } = this.#conflict
    const visible = this.#entry.cells(type).get(path).at(-1)
    const isReplaced = liveValuesOf(this.#entry, number).some((each) => each.path !== path && !isMarker(each))
    const isDeleted = reasons.some(({ rule }) => rule.kind === deletion) || this.#entry.types().length > 1
    if (visible === undefined || value === undefined || isReplaced || isDeleted) return combineRefusals.removed
    // The notes of overwritten values have expired with the wins.
    if (reasons.some(({ rule, isKept }) => rule.kind === race && isKept)) return combineRefusals.tooOld
    const noted = inField(this.#overwrites, number).reduce((sum, { dots }) => sum + dots.length - 1, 0)
    if (this.#overwrites.length >= maxOverwrites || inField(disputes, number).some(({ dropped }) => dropped > noted))
      return combineRefusals.tooManyRivals
    if (this.#log.isExhausted) return combineRefusals.tooLong
    const racers = [...this.#racers, ...this.#rivalWritesOf(number)]
    return traceNumber(this.#log, { type, path, value, heads: [visible, ...rivals], racers }, nowMs)
  }

  /** Reports whether a policy for these fields has something to decide. It must not close a race over anything else. */
  concern(fields: readonly string[], lastWriteWins: readonly LastWriteWins[]): boolean {
    const isNamed = (field: Field): boolean => isCombinedField(fields, field)
    if (this.#evident.some((number) => isNamed(number) && number.rivals.length > 0)) return true
    const racers = this.#conflict.reasonsOf(race).flatMap(({ cited }) => cited)
    const haveAllChangedOne = racers.length > 0 && racers.every((dot) => this.#numbersWrittenBy(dot).some(isNamed))
    return haveAllChangedOne && !this.#hasOtherLosses(fields, lastWriteWins)
  }

  /** Reports whether a number has rival values, one of which may come from a conditional write. */
  haveChanges(lastWriteWins: readonly LastWriteWins[]): boolean {
    if (this.#wins.cells(winsType.id).empty) return false
    const isPlain = (dot: Dot): boolean => this.#log.at(dot)?.notes.length === 0
    return this.#evident.some((number) => {
      const { type, path, rivals } = number
      if (rivals.length === 0 || isLastWriteWins(lastWriteWins, { ...number, key: this.#entry.key })) return false
      return ![...rivals, ...this.#entry.cells(type).get(path).slice(-1)].every(isPlain)
    })
  }

  /** Reports whether a number that is not named has lost a change, and only the race shows that. */
  #hasOtherLosses(fields: readonly string[], lastWriteWins: readonly LastWriteWins[]): boolean {
    return this.#evident.some((number) => {
      if (isCombinedField(fields, number) || isLastWriteWins(lastWriteWins, { ...number, key: this.#entry.key }))
        return false
      const disputed = inField(this.#conflict.disputes, number).flatMap(({ values }) => values)
      return number.rivals.some((rival) => !hasDot(disputed, rival))
    })
  }

  /** Throws if the entry lacks one of these fields. A misspelt name must not close the conflict of the right one. */
  requireFields(fields: readonly string[]): void {
    const types = this.#entry.types().filter((type) => type === record.id || type === register.id)
    const numbers = types.flatMap((type) =>
      Array.from(this.#entry.cells(type).all()).flatMap(([path, siblings]) =>
        numberIn(siblings.at(-1)?.value) === undefined ? none : { type, path },
      ),
    )
    const known = [...numbers, ...this.all]
    const unknown = fields.filter((name) => !known.some((number) => isCombinedField([name], number)))
    if (unknown.length > 0) throw refused(`${this.#entry.key} has no number named ${listText(unknown)}${this.#hint}`)
  }

  /** Throws if a decision would combine nothing, and only give up the rivals of other fields. */
  requireRivals(fields: readonly string[]): void {
    const contested = this.all.filter(({ rivals }) => rivals.length > 0)
    if (contested.some((number) => isCombinedField(fields, number))) return
    if (contested.length + this.#conflict.disputes.length > 0)
      throw refused(
        `there is nothing to combine in ${listText(fields)} of ${this.#entry.key}, and other fields are in dispute`,
      )
  }

  get #hint(): string {
    return this.all.length === 0 ? '' : `; the sides changed ${listText(this.all.map(({ name }) => name))}`
  }

  /** Stages the combined numbers. Throws `invalid_argument` if one of them cannot be combined. */
  stage(change: ChangeSet, fields: readonly string[]): void {
    const { key } = this.#entry
    const named = this.all.filter((number) => isCombinedField(fields, number))
    if (named.length === 0) {
      const isKnown = this.#racers.every((dot) => this.#log.at(dot) !== undefined)
      const reason = isKnown ? `this conflict is not about that${this.#hint}` : combineRefusals.missing
      throw refused(`${listText(fields)} of ${key} cannot be combined, because ${reason}`)
    }
    const combined = named.flatMap((number) => {
      const { type, path, name, rivals } = number
      const history = this.trace(number, change.nowMs)
      if (typeof history === 'string') throw refused(`${name} of ${key} cannot be combined, because ${history}`)
      if (rivals.length === 0) return none
      const live = this.#entry.cells(type).get(path)
      // Write even an unchanged value, because it now includes other changes.
      change.repair(this.#entry, cellKey(type, path), live, encodeValue(history.combined), live.at(-1)?.expires ?? 0)
      return { type, path, dots: [...live.slice(-1), ...rivals] }
    })
    if (combined.length === 0) return
    noteCombined(change, this.#wins, combined)
    // A concurrent update may arrive at the same value, and must then still be a race.
    change.win(key)
  }

  /** Ends the race unless it has lost other changes, and returns the reasons that a policy has thus decided. */
  settle(change: ChangeSet, fields: readonly string[], lastWriteWins: readonly LastWriteWins[]): readonly Reason[] {
    if (this.#hasOtherLosses(fields, lastWriteWins)) {
      const others = this.#overwrites.filter((field) => !isCombinedField(fields, field))
      keepOverwrites(change, this.#wins, others)
      return none
    }
    settleRace(change, this.#wins)
    const decided = this.#conflict.reasons.filter(({ rule, dispute }) =>
      dispute === undefined ? rule.kind === race : isCombinedField(fields, dispute),
    )
    return decided.map((reason) => ({ ...reason, isKept: true }))
  }
}
