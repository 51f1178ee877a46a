/** Derives the conflict about a subject from the entries, the rules and the conflict's record. It changes nothing. */
import { none } from '../../base/collections/short-lists.ts'
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { isReservedKey, taskPrefix } from '../../base/reserved-keys.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import { wasCreatedAfter } from '../../crdt/entry-notes.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import type { Space } from '../../replica/space.ts'
import { conflictId, type Subject } from '../record/subject.ts'
import { keysOf, type Dispute, type Finding, type Reason, type Witness } from '../rules/finding.ts'
import { DerivedConflict } from '../record/derived-conflict.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { ConflictRecord } from '../record/conflict-record.ts'
import { isLiveValue } from '../meaning/facts.ts'
import { crossedPicks } from './crossed-picks.ts'
import type { RuleSet } from '../rule-set.ts'
import { builtInKinds } from '../rules/all-rules.ts'
import { doubleClaim, findDoubleClaim, guardedKeys } from '../rules/double-claim.ts'
import { EntryState } from '../rules/entry-state.ts'
import { isBetweenFacts, meaning, meaningSettings } from '../rules/meaning.ts'
import { watches, type ConflictRule } from '../rules/rule-interface.ts'
import { findEscalation } from '../rules/task-escalation.ts'
import type { ConflictRows } from './conflict-rows.ts'
import type { Invariants } from './invariants.ts'

export interface Evaluation {
  /** Undefined unless the conflict is open. */
  readonly conflict: DerivedConflict | undefined
  /** Whether the subject needs a row, because other rules or the end of a decision could open a conflict. */
  readonly isContested: boolean
  /** The entries on which the result depends. */
  readonly keys: readonly string[]
  readonly hasPremises: boolean
}

interface Findings extends Omit<Evaluation, 'conflict'> {
  /** Without those that a decision has accepted. */
  readonly reasons: readonly Reason[]
}

export class Evaluator {
  readonly #space: Space
  readonly #rows: ConflictRows
  readonly #rules: RuleSet
  readonly #invariants: Invariants

  constructor(space: Space, rows: ConflictRows, rules: RuleSet, invariants: Invariants) {
    this.#space = space
    this.#rows = rows
    this.#rules = rules
    this.#invariants = invariants
  }

  evaluate(subject: Subject, record: ConflictRecord = this.#recordOf(subject)): Evaluation {
    const { reasons: own, ...found } = this.#find(subject, record)
    const [kind, key] = subject
    const isPartOfAnother = kind === 'claim' && this.#guardedEntry(key) !== undefined
    if (own.length === 0 || isPartOfAnother) return { ...found, conflict: undefined }
    const guards = kind === 'entry' ? this.#guardsOf(key) : none
    const conflict = new DerivedConflict(subject, 'open', [...own, ...guards], record, this.#rules.version)
    return { ...found, conflict, keys: guards.length === 0 ? found.keys : [...found.keys, ...keysOf(guards)] }
  }

  #recordOf(subject: Subject): ConflictRecord {
    return ConflictRecord.read(this.#space, conflictId(this.#space.id, subject))
  }

  /** Returns the key of the entry whose open conflict takes in the conflict over this claim, if there is one. */
  #guardedEntry(claimKey: string): string | undefined {
    return guardedKeys(claimKey).find((key) => {
      const subject: Subject = ['entry', key]
      return !isReservedKey(key) && this.#find(subject, this.#recordOf(subject)).reasons.length > 0
    })
  }

  #guardsOf(key: string): readonly Reason[] {
    return [...this.#rows.on(key)]
      .flatMap(({ subject }) => (subject[0] === 'claim' && this.#guardedEntry(subject[1]) === key ? [subject] : none))
      .sort((a, b) => compareUtf8(a[1], b[1]))
      .flatMap((subject) => this.#find(subject, this.#recordOf(subject)).reasons)
  }

  #find(subject: Subject, record: ConflictRecord): Findings {
    const shown = this.#findInState(subject)
    const recorded = [...record.found, ...record.rivalDecisions.flatMap(({ reasons }) => reasons)].filter(isRecorded)
    const all = [
      ...shown.reasons,
      ...recorded.flatMap((reason) => this.#ifStillValid(withDispute(reason, shown.disputes), record)),
    ]
    // A decision on the entry that a claim guards has also accepted the double claim.
    const guarded = subject[0] === 'claim' ? guardedKeys(subject[1]).map((key) => this.#recordOf(['entry', key])) : none
    return {
      reasons: all.filter((reason) => ![record, ...guarded].some((each) => each.accepts(reason))),
      isContested: shown.isContested || all.length + recorded.length > 0,
      keys: [...new Set([...shown.keys, ...keysOf(all)])],
      hasPremises: shown.hasPremises,
    }
  }

  #findInState(subject: Subject): Findings & { readonly disputes?: readonly Dispute[] } {
    const [kind, key] = subject
    const nothing = { reasons: none, isContested: false, keys: none, hasPremises: false }
    if (kind === 'report') return nothing
    if (kind === 'invariant') return { ...nothing, reasons: this.#invariants.find(subject) }
    const entry = this.#space.entry(key)
    if (key.startsWith(taskPrefix)) return { ...nothing, reasons: findEscalation(entry, this.#rules.rules) }
    if (isReservedKey(key)) return nothing
    const rules = this.#rules.rules.filter((rule) => watches(rule, key))
    if (kind === 'claim') {
      const findings = findDoubleClaim(entry)
      const reasons = rules.flatMap((rule) => (rule.kind === doubleClaim ? reasonsOf(rule, findings) : none))
      return { ...nothing, reasons, isContested: findings.length > 0, keys: guardedKeys(key) }
    }
    const state = new EntryState(entry, (other) => this.#space.entry(other), this.#rules.lastWriteWins)
    const inspected = rules.flatMap((rule) => reasonsOf(rule, rule.kind.inspect?.(state, rule) ?? none))
    return {
      reasons: [...inspected, ...this.#invariants.find(subject)],
      disputes: state.disputes,
      isContested: state.isContested || crossedPicks(entry).length > 0,
      keys: state.stalePremises.map(({ premise }) => premise.key),
      hasPremises: state.conditionalWrites.some(({ premises }) => premises.length > 0),
    }
  }

  /** Returns a recorded finding under the rule that is now in force, or nothing if that rule or its cause is gone. */
  #ifStillValid(reason: Reason, record: ConflictRecord): readonly Reason[] {
    const { name, kind } = reason.rule
    if (builtInKinds.includes(kind)) return [reason]
    const keys = keysOf([reason])
    const rule = this.#rules.rules.find(
      (other) => other.name === name && other.kind === kind && keys.every((key) => watches(other, key)),
    )
    if (rule === undefined) return none
    if (isBetweenFacts(reason)) {
      // Opposite picks have deleted both facts, which neither decision meant.
      const hasOppositePicks = record.rivalDecisions.filter(({ choice }) => choice.kind === 'pick').length > 1
      const isStated = reason.witnesses.every((witness) => isLiveValue(this.#space, witness))
      return isStated || (hasOppositePicks && !keys.some((key) => this.#space.entry(key).exists))
        ? [{ ...reason, rule }]
        : none
    }
    if (kind === meaning && meaningSettings(rule).detector === undefined) return none
    // Other types compact or accumulate their writes, so only a deletion shows that one has no effect any more.
    const isLive = (witness: Witness): boolean => {
      if (typeOf(witness.type)?.overwrites === true) return isLiveValue(this.#space, witness)
      const entry = this.#space.entry(witness.key)
      return !entry.cells(witness.type).empty && !wasCreatedAfter(entry, witness.time)
    }
    const liveWrites = new Set(reason.witnesses.filter(isLive).map(dotName))
    return liveWrites.size > 1 ? [{ ...reason, rule }] : none
  }
}

function reasonsOf(rule: ConflictRule, findings: readonly Finding[]): Reason[] {
  return findings.map((finding) => ({ ...finding, rule }))
}

/**
 * A pick can settle a report about rival values, whether or not a `field` rule flags them too. Only the state can show
 * a dispute, whatever a peer has recorded.
 */
function withDispute(recorded: Reason, disputes: readonly Dispute[] = none): Reason {
  const { dispute: _, ...reason } = recorded
  const dispute = disputes.find(({ values }) => values.filter((value) => hasDot(reason.witnesses, value)).length > 1)
  return { ...reason, ...(dispute && { dispute }) }
}

/** Reports whether a reason comes from the conflict's record, because the state of the entries cannot show it. */
export function isRecorded({ rule: { kind } }: Reason): boolean {
  return kind.edits !== undefined || kind === meaning || builtInKinds.includes(kind)
}
