/**
 * `combine` sets each named number to its visible value, plus every change that this value does not include. If it cannot
 * count each of them exactly once, it is refused. It decides nothing else, so other disputes stay open. See `histories/combining.txt`.
 */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { SkeinError } from '../../base/errors.ts'
import { listText } from '../../base/text/format.ts'
import { hasDot, sameDot, type Path } from '../../crdt/cell-model-and-merge.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import { hiddenRejections, liveValuesOf } from '../../crdt/field-notes.ts'
import { inField, overlapping, type Field, type FieldDot } from '../../crdt/field-overlap.ts'
import {
  contestedNumbers,
  keepOverwrites,
  maxOverwrites,
  noteCombined,
  numberIn,
  readOverwrites,
  writtenNumber,
} from '../../crdt/number-changes.ts'
import { isMarker, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { covers, type Dot } from '../../crdt/version-vector.ts'
import { racersOf, settleRace, undecidedRacers, winsKey, winsType } from '../../crdt/wins.ts'
import { isCombinedField, nameOfField } from '../record/combined-fields.ts'
import type { RecordedDecision } from '../record/conflict-record.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { deletion } from '../rules/deletion.ts'
import { isReservedField } from '../rules/delta-edits.ts'
import type { Reason } from '../rules/finding.ts'
import { race, rivalDecisions } from '../rules/race.ts'
import type { SpaceView } from '../rules/space-view.ts'
import { DeclaredFields, type NumberRules } from './additions.ts'
import { EntryLog, winsSinceParting, type Ancestor } from './ancestry.ts'
import { winsLeftByPick } from './losing-transactions.ts'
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

/** A number with rivals, and what `combine` writes in their place. */
export interface CombinedNumber extends RacedNumber {
  readonly combined: number
}

/** A field or finding of an open conflict. `combine` can decide only a number. */
export interface Undecided {
  readonly name: string
  readonly isNumber: boolean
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
  readonly declared: DeclaredFields
  readonly log: EntryLog
  /** Those that are found without following the log, which include all that have rivals. */
  readonly #evident: readonly RacedNumber[]
  #all: readonly RacedNumber[] | undefined
  #earlierWins: readonly Ancestor[] | undefined
  readonly #decisions: readonly RecordedDecision[]
  readonly #conflict: DerivedConflict
  readonly #entry: Entry
  readonly #wins: Entry
  readonly #racers: readonly Dot[]
  readonly #rejected: readonly FieldDot[]
  readonly #overwrites: ReturnType<typeof readOverwrites>

  constructor(space: SpaceView, conflict: DerivedConflict, rules: NumberRules, maxBytes: number) {
    const [, key] = conflict.subject
    this.declared = new DeclaredFields(rules, key)
    this.log = new EntryLog(space, key, maxBytes)
    this.#conflict = conflict
    this.#entry = space.entry(key)
    this.#wins = space.entry(winsKey(key))
    this.#racers = undecidedRacers(this.#wins.cells(winsType.id))
    this.#rejected = hiddenRejections(this.#entry)
    this.#overwrites = readOverwrites(this.#wins)
    this.#decisions = decisionsOnRaces(conflict)
    this.#evident = this.#describeAll([
      ...contestedNumbers(this.#entry),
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
    return (this.#earlierWins ??= winsSinceParting(this.log, racersOf(this.#wins.cells(winsType.id)), isDecided))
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
    const { log } = this
    const wins = this.#winsSinceParting.filter(
      ({ dot }) => log.writeAt(dot, number) !== undefined || log.at(dot) === undefined,
    )
    return wins.some(({ heads }) => heads !== wins[0]?.heads) ? wins.map(({ dot }) => dot) : none
  }

  #numbersWrittenBy(dot: Dot): readonly Field[] {
    return this.log.at(dot)?.writes.filter((write) => writtenNumber(write) !== undefined) ?? none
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
    return { type, path, name: nameOfField({ type, path }), value: numberIn(visible?.value), rivals }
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
    if (this.log.isExhausted) return combineRefusals.tooLong
    const racers = [...this.#racers, ...this.#rivalWritesOf(number)]
    const { opening } = this.declared.openerOf(number) ?? {}
    return traceNumber(this.log, { type, path, value, heads: [visible, ...rivals], racers, opening }, nowMs)
  }

  /** Reports whether a policy for these fields has something to decide. It must not close a race over anything else. */
  concern(fields: readonly string[]): boolean {
    const isNamed = (field: Field): boolean => isCombinedField(fields, field)
    if (this.#evident.some((number) => isNamed(number) && number.rivals.length > 0)) return true
    const racers = this.#conflict.reasonsOf(race).flatMap(({ cited }) => cited)
    const haveAllChangedOne = racers.length > 0 && racers.every((dot) => this.#numbersWrittenBy(dot).some(isNamed))
    return haveAllChangedOne && this.#endsRace(fields)
  }

  /** Reports whether a number has rival values, one of which may come from a conditional write. */
  haveChanges(): boolean {
    if (this.#wins.cells(winsType.id).empty) return false
    const isPlain = (dot: Dot): boolean => this.log.at(dot)?.notes.length === 0
    return this.#evident.some((number) => {
      const { type, path, rivals } = number
      if (rivals.length === 0 || this.declared.isLastWriteWins(number)) return false
      return ![...rivals, ...this.#entry.cells(type).get(path).slice(-1)].every(isPlain)
    })
  }

  /**
   * The fields about which only the race tells. Those are numbers that have lost a change, and whatever else the winners
   * changed without leaving a dispute: both may have taken one job, or one shipped what the other refunded.
   */
  get #racedFields(): readonly Field[] {
    const { declared, log } = this
    const { disputes, record: stored } = this.#conflict
    const lost = this.#evident.filter((number) => {
      const disputed = inField(disputes, number).flatMap(({ values }) => values)
      return !declared.isLastWriteWins(number) && number.rivals.some((rival) => !hasDot(disputed, rival))
    })
    const combined = stored.decisions.flatMap(({ choice }) => choice.fields ?? none)
    const changed = this.#winsSinceParting
      .flatMap(({ dot }) => (log.hasCreatedEntry(dot) ? none : declared.otherWrites(log, dot, combined)))
      .filter((write) => overlapping(disputes, write).length === 0)
    return [...lost, ...changed]
  }

  #isNumber({ type, path }: Field): boolean {
    return numberIn(this.#entry.cells(type).get(path).at(-1)?.value) !== undefined
  }

  /** The name of an object covers its numbers, and none of its other fields. */
  #isNamed(fields: readonly string[], field: Field): boolean {
    return isCombinedField(fields, field) && this.#isNumber(field)
  }

  /** Whether a pick has left the race open for the other entries of a losing transaction. */
  get #hasStandingLoser(): boolean {
    return winsLeftByPick(this.#conflict).length > 0
  }

  #endsRace(fields: readonly string[]): boolean {
    if (this.#hasStandingLoser) return false
    return this.#racedFields.every((field) => this.#isNamed(fields, field)) && !this.log.isExhausted
  }

  /** Lists what keeps the conflict open: fields, and then other findings. */
  get undecided(): readonly Undecided[] {
    const { disputes, reasons } = this.#conflict
    const fields = [...disputes, ...this.#racedFields].map((field) => {
      const isNumber = this.#isNumber(field)
      return { name: isNumber ? nameOfField(field) : this.declared.shortNameOf(field), isNumber }
    })
    const findings = reasons.flatMap(({ rule: { kind }, dispute }) =>
      dispute === undefined && kind !== race && kind !== rivalDecisions
        ? { name: `the ${kind.name} conflict`, isNumber: false }
        : none,
    )
    const standing = this.#hasStandingLoser ? [{ name: 'what the losing side wrote elsewhere', isNumber: false }] : none
    const all = [...fields.sort((a, b) => (a.name < b.name ? -1 : 1)), ...findings, ...standing]
    return [...new Map(all.map((each) => [`${each.isNumber} ${each.name}`, each])).values()]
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

  /** Throws if a decision would change nothing, because the conflict is about other fields. */
  requireRivals(fields: readonly string[]): void {
    const hasRivals = this.all.some((number) => number.rivals.length > 0 && isCombinedField(fields, number))
    if (hasRivals || (this.#conflict.disputes.length === 0 && this.#endsRace(fields))) return
    const message = `there is nothing to combine in ${listText(fields)} of ${this.#entry.key}, and the conflict is open for another reason`
    throw refused(message)
  }

  get #hint(): string {
    return this.all.length === 0 ? '' : `; the sides changed ${listText(this.all.map(({ name }) => name))}`
  }

  /**
   * Returns the named numbers that have rivals, each with its result, or why one of them cannot be combined. A policy
   * combines only what is plainly an addition.
   */
  combine(fields: readonly string[], nowMs: number, by: 'caller' | 'policy'): readonly CombinedNumber[] | string {
    const { key } = this.#entry
    const named = this.all.filter((number) => isCombinedField(fields, number))
    if (named.length === 0) {
      const isKnown = this.#racers.every((dot) => this.log.at(dot) !== undefined)
      const reason = isKnown ? `this conflict is not about that${this.#hint}` : combineRefusals.missing
      return `${listText(fields)} of ${key} cannot be combined, because ${reason}`
    }
    const results: CombinedNumber[] = []
    for (const number of named) {
      const history = this.trace(number, nowMs)
      if (typeof history === 'string') return `${number.name} of ${key} cannot be combined, because ${history}`
      if (number.rivals.length === 0) continue
      const doubt = by === 'policy' ? this.declared.findDoubt(this.log, number, history.changes) : undefined
      if (doubt !== undefined) return `${number.name} of ${key} is left to a person, because ${doubt}`
      results.push({ ...number, combined: history.combined })
    }
    return results
  }

  /** Stages the result of `combine`. Throws `invalid_argument` if that is a refusal. */
  stage(change: ChangeSet, numbers: readonly CombinedNumber[] | string): void {
    if (typeof numbers === 'string') throw refused(numbers)
    const combined = numbers.map(({ type, path, rivals, combined: result }) => {
      const live = this.#entry.cells(type).get(path)
      // Write even an unchanged value, because it now includes other changes.
      change.repair(this.#entry, cellKey(type, path), live, encodeValue(result), live.at(-1)?.expires ?? 0)
      return { type, path, dots: [...live.slice(-1), ...rivals] }
    })
    if (combined.length === 0) return
    noteCombined(change, this.#wins, combined)
    // A concurrent update may arrive at the same value, and must then still be a race.
    change.win(this.#entry.key)
  }

  /** Ends the race unless it alone tells of other fields, and returns the reasons that are thus decided. */
  settle(change: ChangeSet, fields: readonly string[]): readonly Reason[] {
    const endsRace = this.#endsRace(fields)
    const otherOverwrites = this.#overwrites.filter((field) => !isCombinedField(fields, field))
    if (endsRace) settleRace(change, this.#wins)
    else keepOverwrites(change, this.#wins, otherOverwrites)
    const decided = this.#conflict.reasons.filter(({ rule, dispute }) =>
      dispute === undefined ? endsRace && rule.kind === race : this.#isNamed(fields, dispute),
    )
    return decided.map((reason) => ({ ...reason, isKept: true }))
  }
}
