/**
 * The model of a conflict. A conflict is everything that the present state shows to be in dispute about one subject,
 * usually an entry. It is derived on demand, and stored nowhere.
 */
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { Value } from '../../base/encoding/value.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { record as recordType } from '../../crdt/types/record.ts'
import { deedOf, deletedText, isWinner, race, rivalDecisions, spansEntries } from '../rules/race.ts'
import type { ConflictRecord } from './conflict-record.ts'
import { isSameValue } from '../rules/disputes.ts'
import { severities, type ConflictRule, type RuleKind, type Severity } from '../rules/rule-interface.ts'
import { doubleClaim } from '../rules/double-claim.ts'
import { isBetweenFacts } from '../rules/meaning.ts'
import { question } from '../rules/task-escalation.ts'
import type { Subject } from './subject.ts'
import {
  byTime,
  type CitedValue,
  distinctCited,
  cellNameOf,
  type Dispute,
  type Reason,
  isViolation,
  keysOf,
  byStrictness,
  collided,
  valueNameOf,
} from '../rules/finding.ts'

/**
 * One of the parties that a decider can pick. Usually it is an agent with the values that it wrote. If one of those is
 * overwritten while the conflict is open, the new value takes its place, whoever wrote it. The deletion of the entry is
 * also a party, but has neither a value nor an author.
 */
export interface Side {
  /** The agent's name. If one agent is on several sides, a number follows it. */
  readonly name: string
  readonly agent: string | undefined
  /** Oldest first. */
  readonly values: readonly CitedValue[]
  /** Its conditional writes or decisions that have raced, oldest first. */
  readonly wins: readonly CitedValue[]
}

export const deletionSide: Side = { name: 'deletion', agent: undefined, values: none, wins: none }

const writesOfSides = new WeakMap<Side, ReadonlySet<string>>()

/** Reports whether a value is one of a side's, in constant time. */
export function isOnSide(side: Side, value: CitedValue): boolean {
  return writesOfSides.getOrInsertComputed(side, () => new Set(side.values.map(valueNameOf))).has(valueNameOf(value))
}

/** How many of the colliding writes are named to recognize a conflict again. One match is enough. */
const maxMarks = 16

/** A conflict as the state shows it or, once it is closed, as its last decision recorded it. */
export class DerivedConflict {
  readonly id: string
  readonly subject: Subject
  readonly state: 'open' | 'closed'
  /** The strictest first. Never empty. */
  readonly reasons: readonly Reason[]
  readonly record: ConflictRecord
  readonly keys: readonly string[]
  /** The version of the rules under which an open conflict was found. */
  readonly #rulesVersion: number
  #cited: readonly CitedValue[] | undefined
  #disputes: readonly Dispute[] | undefined
  #sides: readonly Side[] | undefined

  constructor(
    subject: Subject,
    state: 'open' | 'closed',
    reasons: readonly Reason[],
    record: ConflictRecord,
    rulesVersion = 0,
  ) {
    this.#rulesVersion = rulesVersion
    this.id = record.id
    this.subject = subject
    this.state = state
    this.reasons = reasons.toSorted((a, b) => byStrictness(a.rule, b.rule) || compareUtf8(a.rule.name, b.rule.name))
    this.record = record
    this.keys = keysOf(reasons)
  }

  /** The strictest rule, which names the conflict. */
  get rule(): ConflictRule {
    return (this.reasons[0] as Reason).rule
  }

  /** The entry that the conflict is about, unless it is about several. */
  get disputedKey(): string | undefined {
    const [kind, key] = this.subject
    return (kind === 'entry' || kind === 'claim') && this.keys.includes(key) ? key : undefined
  }

  /** Whether each entry is a side, whoever wrote it. That holds for two facts, and for the records of some violations. */
  get isBetweenEntries(): boolean {
    if (this.subject[0] !== 'invariant') return this.reasons.some(isBetweenFacts)
    const isBetweenRecords = ({ rule, cited }: Reason): boolean =>
      rule.kind.hasSideForEachRecord === true && cited.every(({ type }) => type === recordType.id)
    return this.reasons.every(isBetweenRecords)
  }

  get severity(): Severity {
    return severities.findLast((severity) => this.reasons.some(({ rule }) => rule.severity === severity)) ?? 'low'
  }

  get hold(): boolean {
    return this.reasons.some(({ rule }) => rule.hold)
  }

  get needsPerson(): boolean {
    return this.reasons.some(({ rule }) => rule.needsPerson)
  }

  /** Whether a text or doc was created again while its earlier self was edited. No pick can bring such edits back. */
  get isRewritten(): boolean {
    return this.reasons.some(({ rule, mark }) => rule.kind.hasDeletionSide === true && mark !== undefined)
  }

  /** Returns the reasons of this kind, except those that the entries no longer show. */
  reasonsOf(kind: RuleKind): readonly Reason[] {
    return this.reasons.filter(({ rule, isKept }) => rule.kind === kind && isKept !== true)
  }

  get cited(): readonly CitedValue[] {
    return (this.#cited ??= distinctCited(this.reasons.flatMap(({ cited }) => cited)))
  }

  get disputes(): readonly Dispute[] {
    return (this.#disputes ??= [
      ...new Map(this.reasons.flatMap(({ dispute }) => (dispute ? [[cellNameOf(dispute), dispute]] : []))).values(),
    ])
  }

  /** Ordered by the newest of their values that collided, oldest first. A deletion comes last. */
  get sides(): readonly Side[] {
    return (this.#sides ??= sidesOf(this))
  }

  /** Names everything that is in dispute. */
  get #allMarks(): readonly string[] {
    return [...new Set(this.reasons.flatMap(marksOf))]
  }

  get marks(): readonly string[] {
    return this.#allMarks.slice(0, maxMarks)
  }

  /**
   * All conflicts on an entry share one id. This reports whether something that was recorded with these marks is about
   * the present conflict, rather than an earlier one.
   */
  hasAnyOf(marks: readonly Value[]): boolean {
    return this.#allMarks.some((mark) => marks.includes(mark))
  }

  /**
   * Names this occurrence of the conflict. An acknowledgement or a notification stores the names, and applies for as
   * long as `isIncident` recognizes them.
   */
  get incident(): readonly string[] {
    return [...this.marks, ...this.#anchors]
  }

  isIncident(incident: readonly Value[]): boolean {
    return this.hasAnyOf(incident) || this.#anchors.some((anchor) => incident.includes(anchor))
  }

  /**
   * A further name for a conflict that its values cannot identify. A sum may stay out of bounds although every value in
   * it has been overwritten. Such a conflict ends only with a recorded decision or with new rules, so it is the same
   * one while neither has changed.
   */
  get #anchors(): readonly string[] {
    if (!this.reasons.some((reason) => isViolation(reason) || reason.rule.kind.isAboutWholeEntry === true)) return none
    const last = this.record.decisions.at(-1)
    return [`rules ${this.#rulesVersion} after ${last === undefined ? 'none' : dotName(last)}`]
  }

  /**
   * A digest of the rules, the writes that collided and the decisions so far. Overwriting a visible value leaves it the
   * same.
   */
  get signature(): string {
    const rules = this.reasons.map(({ rule }) => rule.name)
    const disputed = this.reasons.flatMap((reason) =>
      reason.rule.kind.isAboutWholeEntry === true ? (reason.detail ?? '') : marksOf(reason),
    )
    // Stale premises are sorted, because recording them changes their order and number. The rest must stay unsorted:
    // signatures are stored, and compared with those of earlier releases.
    const hasPremises = this.reasons.some(({ premise }) => premise !== undefined)
    const parts = hasPremises ? [[...new Set(rules)], [...new Set(disputed)].sort()] : [rules, [...new Set(disputed)]]
    return digestOf([...parts, this.record.decisions.map(dotName)]).slice(0, 16)
  }

  /** Whether two concurrent decisions differ. */
  get isContradictory(): boolean {
    if (this.state === 'closed') return false
    // Contradicting decisions on a task escalate that task again, so they appear among the values that its conflict
    // cites.
    const isRival = (citedValue: CitedValue): boolean => hasDot(this.record.rivalDecisions, citedValue)
    return this.reasonsOf(rivalDecisions).length > 0 || this.cited.some(isRival)
  }

  /**
   * Whether two conditional writes both won, and a pick cannot repair that: no field differs, or they wrote other
   * entries too.
   */
  get hasUnpickableRace(): boolean {
    const winners = this.reasons.flatMap(({ rule, cited }) => (rule.kind === race ? cited : none))
    return winners.length > 0 && (this.disputes.length === 0 || winners.map(deedOf).some(spansEntries))
  }
}

function marksOf({ mark, cited }: Reason): readonly string[] {
  return mark === undefined ? cited.map(collided).sort(byTime).map(dotName) : [mark]
}

/**
 * Groups the disputed values by agent. An agent that contradicts itself, such as one name that is used on two nodes, is
 * split by origin, and if necessary by write. In a conflict between entries, each of those is one side.
 */
function sidesOf({ reasons, cited, isBetweenEntries }: DerivedConflict): readonly Side[] {
  const asCollided = (value: CitedValue): CitedValue => ({ ...value, ...value.original })
  const splits = new Map<string, (citedValue: CitedValue) => string>()
  const hasSeveralAgents = new Set(cited.map((each) => collided(each).agent)).size > 1
  for (const { rule, dispute, cited: values } of reasons) {
    for (const [agent, own] of Map.groupBy(values.map(asCollided), (value) => value.agent)) {
      // Copies of one value are no contradiction.
      const differs = own.some(({ value }) => !isSameValue(value, own[0]?.value))
      if (dispute !== undefined && !differs && hasSeveralAgents) continue
      const hasOrigins = new Set(own.map(({ origin }) => origin)).size > 1
      // An agent that keeps writing a busy field after the collision does not contradict itself. Picking it keeps the
      // newest value.
      const first = own.filter(({ isLater }) => isLater !== true)
      const sharesOrigin =
        dispute !== undefined && new Set(first.map(({ origin, path }) => origin + path)).size < first.length
      // The rivals that writes with `replaces` leave may all have one agent and origin.
      const isAlone = dispute !== undefined && differs && !hasSeveralAgents && !hasOrigins
      if (sharesOrigin || isAlone || (rule.kind.hasSideForEachWrite === true && own.length > 1))
        splits.set(agent, dotName)
      else if (splits.has(agent) || rule.kind.hasOneSide === true) continue
      else if (
        hasOrigins &&
        (dispute !== undefined || !hasSeveralAgents || own.some(isWinner) || rule.kind === doubleClaim)
      )
        splits.set(agent, ({ origin }) => origin)
    }
  }
  const groups = Map.groupBy(cited, (each) => {
    const original = collided(each)
    return isBetweenEntries ? each.key : `${original.agent}\u0000${splits.get(original.agent)?.(original) ?? ''}`
  })
  const hasDeletion = reasons.some(({ rule }) => rule.kind.hasDeletionSide === true)
  const sides: Side[] = Array.from(groups.values(), (all) => {
    const [values, wins] = [all.filter((each) => !isWinner(each)), all.filter(isWinner)]
    return { values, wins, last: (values.map(collided).sort(byTime).at(-1) ?? wins.at(-1)) as CitedValue }
  })
    // A conditional deletion is already listed as `deletionSide`, so its author is not listed again.
    .filter(({ last }) => !(hasDeletion && isWinner(last) && deedOf(last).did === deletedText))
    .sort((a, b) => byTime(a.last, b.last) || (isBetweenEntries ? compareUtf8(a.last.key, b.last.key) : 0))
    .map(({ values, wins, last: { agent } }) => ({ name: agent, agent, values, wins }))
  const named = sides.map((side) => {
    const namesakes = sides.filter(({ name }) => name === side.name)
    const isUnique = namesakes.length === 1 && !(hasDeletion && side.name === deletionSide.name)
    return isUnique ? side : { ...side, name: `${side.name}#${namesakes.indexOf(side) + 1}` }
  })
  return hasDeletion ? [...named, deletionSide] : named
}

/** Returns why the task of a conflict was escalated, or undefined for any other conflict. */
export function escalationReasonOf({ reasons: [first] }: DerivedConflict): string | undefined {
  return first?.rule.kind === question ? first.mark?.slice(0, first.mark.lastIndexOf(' ')) : undefined
}
