/** Counts the existing entries that a rule set would flag or hold, without declaring it. */
import { none } from '../../base/collections/short-lists.ts'
import type { RowReader } from '../../base/row-interfaces.ts'
import { integer, object, string, type ValueOf } from '../../base/schema.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { SecondaryIndex, type IndexDefinition } from '../../replica/indexes/secondary-index.ts'
import { indexedParts } from '../../replica/indexes/space-indexes.ts'
import type { Space } from '../../replica/space.ts'
import { conflictId, type Subject } from '../record/subject.ts'
import { keysOf } from '../rules/finding.ts'
import type { RuleSet } from '../rule-set.ts'
import { watches } from '../rules/rule-interface.ts'
import type { ConflictRows } from './conflict-rows.ts'
import { Evaluator } from './evaluator.ts'
import { Invariants, subjectOf } from './invariants.ts'

export const ruleImpact = object({
  rule: string,
  flagged: {
    ...integer,
    description:
      'The number of existing entries that would be in a conflict under this rule. The conflict of a sum names at most 16.',
  },
  held: { ...integer, description: 'How many of them would reject writes until their conflict is decided.' },
})

export interface RuleImpact extends ValueOf<typeof ruleImpact> {}

const noRows: RowReader = { get: () => undefined }

/** Builds the indexes of the invariants in memory. The caller passes every entry to `visit`, then runs `finish`. */
export class RulePreview {
  readonly #space: Space
  readonly #rows: ConflictRows
  readonly #rules: RuleSet
  readonly #indexes = new Map<IndexDefinition, SecondaryIndex>()
  readonly #invariants: Invariants
  readonly #subjects = new Map<string, Subject>()

  constructor(space: Space, rows: ConflictRows, rules: RuleSet) {
    this.#space = space
    this.#rows = rows
    this.#rules = rules
    this.#invariants = new Invariants(
      space,
      rules.rules,
      (definition) => this.#indexes.get(definition) as SecondaryIndex,
    )
    for (const { definition } of this.#invariants.active)
      this.#indexes.set(definition, new SecondaryIndex(space.number, 0, definition, noRows))
  }

  /** Whether `visit` has anything to do. Other rules need only the index of conflicts. */
  get needsEntries(): boolean {
    return this.#indexes.size > 0
  }

  visit(entry: StoredEntry): void {
    for (const active of this.#invariants.byKey.on(entry.key)) {
      const { definition, rule } = active
      if (!watches(rule, entry.key)) continue
      const cells = entry.siblings().map(({ name }) => name)
      for (const part of indexedParts(definition, cells)) {
        const change = this.#indexes.get(definition)?.update(entry, part)
        if (change === undefined || change.after.length === 0) continue
        for (const subject of this.#invariants.subjectsOf(active, entry.key, change)) this.#add(subject)
      }
    }
  }

  #add(subject: Subject): void {
    this.#subjects.set(conflictId(this.#space.id, subject), subject)
  }

  /** Pauses after each subject, so that other work can run. Returns the impact of each rule in force. */
  *finish(): Generator<undefined, readonly RuleImpact[], void> {
    for (const index of this.#indexes.values()) index.isBuilt = true
    for (const active of this.#invariants.active)
      if (active.invariant.sumSubject !== undefined) this.#add(subjectOf(active, active.invariant.sumSubject))
    for (const { subject } of this.#rows.all()) this.#add(subject)
    const evaluator = new Evaluator(this.#space, this.#rows, this.#rules, this.#invariants)
    const keys = new Map(this.#rules.rules.map(({ name }) => [name, { flagged: new Set(), held: new Set() }]))
    for (const subject of this.#subjects.values()) {
      for (const reason of evaluator.evaluate(subject).conflict?.reasons ?? none) {
        const ofRule = keys.get(reason.rule.name)
        for (const key of reason.heldKeys ?? keysOf([reason])) {
          ofRule?.flagged.add(key)
          if (reason.rule.hold) ofRule?.held.add(key)
        }
      }
      yield
    }
    return Array.from(keys, ([rule, { flagged, held }]) => ({ rule, flagged: flagged.size, held: held.size }))
  }
}
