/** Shows what a rule set would do to the existing entries and conflicts, without declaring it. */
import { none } from '../../base/collections/short-lists.ts'
import type { RowReader } from '../../base/row-interfaces.ts'
import { integer, listOf, object, string, type ValueOf } from '../../base/schema.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { SecondaryIndex, type IndexDefinition } from '../../replica/indexes/secondary-index.ts'
import { indexedParts } from '../../replica/indexes/space-indexes.ts'
import type { Space } from '../../replica/space.ts'
import { definitionChange, type DefinitionChange } from '../definition.ts'
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { conflictId, type Subject } from '../record/subject.ts'
import { keysOf } from '../rules/finding.ts'
import type { RuleSet } from '../rule-set.ts'
import { watches } from '../rules/rule-interface.ts'
import type { ConflictIndex } from './conflict-index.ts'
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

export const previewFields = {
  changes: { ...listOf(definitionChange), description: 'What the declaration adds, changes and removes.' },
  impact: { ...listOf(ruleImpact), description: 'What each rule does to the existing entries.' },
  ended: { ...integer, description: 'The number of open conflicts that would end without a decision.' },
  decided: {
    ...listOf(object({ policy: string, conflicts: integer, entries: integer })),
    description:
      'The policies that would then decide conflicts, or ask a resolver, and how many entries those name. Further conflicts may follow, as when a sum still exceeds its bound.',
  },
}
const definitionPreview = object(previewFields)

export interface DefinitionPreview extends Omit<ValueOf<typeof definitionPreview>, 'changes'> {
  readonly changes: readonly DefinitionChange[]
}

/** Returns the name of the policy that would act on a conflict. */
type PolicyOf = (conflict: DerivedConflict) => string | undefined

const noRows: RowReader = { get: () => undefined }

/** Builds the indexes of the invariants in memory. The caller passes every entry to `visit`, then runs `finish`. */
export class RulePreview {
  readonly #space: Space
  readonly #index: ConflictIndex
  readonly #rules: RuleSet
  readonly #policyOf: PolicyOf
  readonly #indexes = new Map<IndexDefinition, SecondaryIndex>()
  readonly #invariants: Invariants
  readonly #subjects = new Map<string, Subject>()

  constructor(space: Space, index: ConflictIndex, rules: RuleSet, policyOf: PolicyOf) {
    this.#space = space
    this.#index = index
    this.#rules = rules
    this.#policyOf = policyOf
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

  /** Pauses after each subject, so that other work can run. */
  *finish(): Generator<undefined, Omit<DefinitionPreview, 'changes'>, void> {
    const { rows } = this.#index
    for (const index of this.#indexes.values()) index.isBuilt = true
    for (const active of this.#invariants.active)
      if (active.invariant.sumSubject !== undefined) this.#add(subjectOf(active, active.invariant.sumSubject))
    for (const { subject } of rows.all()) this.#add(subject)
    const evaluator = new Evaluator(this.#space, rows, this.#rules, this.#invariants)
    const keys = new Map(this.#rules.rules.map(({ name }) => [name, { flagged: new Set(), held: new Set() }]))
    const byPolicy = new Map<string, (readonly string[])[]>()
    let ended = 0
    for (const [id, subject] of this.#subjects) {
      const { conflict } = evaluator.evaluate(subject)
      const policy = conflict && this.#policyOf(conflict)
      if (conflict === undefined && this.#index.open(id) !== undefined) ended++
      if (policy !== undefined) byPolicy.getOrInsert(policy, []).push(conflict?.keys ?? none)
      for (const reason of conflict?.reasons ?? none) {
        const ofRule = keys.get(reason.rule.name)
        for (const key of reason.heldKeys ?? keysOf([reason])) {
          ofRule?.flagged.add(key)
          if (reason.rule.hold) ofRule?.held.add(key)
        }
      }
      yield
    }
    return {
      impact: Array.from(keys, ([rule, { flagged, held }]) => ({ rule, flagged: flagged.size, held: held.size })),
      ended,
      decided: Array.from(byPolicy, ([policy, all]) => ({
        policy,
        conflicts: all.length,
        entries: new Set(all.flat()).size,
      })),
    }
  }
}
