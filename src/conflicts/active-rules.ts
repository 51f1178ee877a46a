/** The rule set in force for one space, together with the custom functions needed to evaluate it. */
import { equalBytes } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import type { Space } from '../replica/space.ts'
import { rulesKey } from './system-keys.ts'
import type { ConflictRule, Values } from './rules/rule-interface.ts'
import {
  isSameRuleSet,
  defaultRuleSet,
  listLostRuleSets,
  readRuleSet,
  rulesType,
  type LostRuleSet,
  type RuleSet,
} from './rule-set.ts'
import { custom, customFunctionOf, type CustomFunctions, type ConflictCandidate } from './rules/custom.ts'

export class ActiveRules implements Pick<Required<Values>, 'custom'> {
  readonly #space: Space
  readonly #functions: CustomFunctions | undefined
  readonly #onError: (error: SkeinError) => void
  /**
   * Rules whose function failed on this node. They are skipped until a new rule set is declared, so that replication
   * continues.
   */
  readonly #suspended = new Set<string>()
  set: RuleSet = defaultRuleSet
  /**
   * The rule sets that are not in force because a concurrently declared set won. This node has already reported each of
   * them.
   */
  lost: readonly LostRuleSet[]
  /**
   * The number of comparisons that a custom rule skipped, because the input was too large or the rule's function
   * failed.
   */
  missed: number = 0

  constructor(space: Space, functions: CustomFunctions | undefined, onError: (error: SkeinError) => void) {
    this.#space = space
    this.#functions = functions
    this.#onError = onError
    this.lost = listLostRuleSets(this.#cells)
  }

  get #cells(): ReturnType<ReturnType<Space['entry']>['cells']> {
    return this.#space.entry(rulesKey).cells(rulesType.id)
  }

  /** Reloads the rules, and returns whether they changed. */
  refresh(): boolean {
    const rules = readRuleSet(this.#cells)
    if (equalBytes(rules.bytes, this.set.bytes)) return false
    this.set = rules
    this.#suspended.clear()
    return true
  }

  /**
   * Updates `lost`, and returns the rule sets that were added to it. A rule set loses when a concurrently declared set
   * takes effect instead.
   */
  newlyLost(): readonly LostRuleSet[] {
    const previous = this.lost
    this.lost = listLostRuleSets(this.#cells)
    return this.lost.filter((set) => !previous.some((other) => isSameRuleSet(other, set)))
  }

  reportLost(declared: RuleSet): string {
    const { name } = this.#space
    const { version } = this.set
    const message = `the rules of version ${declared.version} declared for ${name} are not in force: a different rule set of version ${version} takes precedence`
    this.#onError(new SkeinError('rules_outdated', message, { space: name, version }))
    return message
  }

  get notEvaluated(): readonly string[] {
    const inactive = this.set.rules.filter((rule) => this.#suspended.has(rule.name) || !this.#hasFunction(rule))
    return [...this.set.notEvaluated, ...inactive.map(({ name }) => name)]
  }

  #hasFunction(rule: ConflictRule): boolean {
    return rule.kind !== custom || this.#functions?.has(...customFunctionOf(rule)) === true
  }

  custom(
    rule: ConflictRule,
    getCandidates: () => readonly (ConflictCandidate | undefined)[],
  ): readonly (boolean | undefined)[] {
    const functions = this.#functions
    if (functions === undefined || this.#suspended.has(rule.name) || !this.#hasFunction(rule)) return []
    const candidates = getCandidates()
    const inputs = candidates.filter((candidate) => candidate !== undefined)
    this.missed += candidates.length - inputs.length
    try {
      const results = functions.run(...customFunctionOf(rule), inputs)
      return candidates.map((candidate) => candidate && results[inputs.indexOf(candidate)])
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error)
      const { name } = this.#space
      this.#suspended.add(rule.name)
      this.missed += inputs.length
      const message = `rule ${rule.name} of space ${name} is suspended: ${reason}`
      this.#onError(new SkeinError('rule_suspended', message, { space: name, rule: rule.name }))
      return []
    }
  }
}
