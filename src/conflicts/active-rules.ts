/** The rules of one space, and everything that evaluating them needs: the custom functions. */
import { equalBytes } from '../base/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import type { Space } from '../replica/space.ts'
import { rulesKey } from './keys.ts'
import type { ConflictRule, Values } from './rules/rule.ts'
import {
  isSameSet,
  defaultRuleSet,
  lostRulesIn,
  rulesIn,
  rulesType,
  type LostRuleSet,
  type RuleSet,
} from './rule-set.ts'
import { custom, functionOf, type CustomFunctions, type Meeting } from './rules/custom.ts'

export class ActiveRules implements Pick<Required<Values>, 'custom'> {
  readonly #space: Space
  readonly #functions: CustomFunctions | undefined
  readonly #failed: (error: SkeinError) => void
  /** Rules whose function failed here. They are not evaluated until other rules are declared, so that replication continues. */
  readonly #suspended = new Set<string>()
  set: RuleSet = defaultRuleSet
  /** Rule sets that lost to `set`, and that this node has reported. */
  lost: readonly LostRuleSet[]
  /** Comparisons that were left out, because a function was not available. */
  missed: number = 0

  constructor(space: Space, functions: CustomFunctions | undefined, failed: (error: SkeinError) => void) {
    this.#space = space
    this.#functions = functions
    this.#failed = failed
    this.lost = lostRulesIn(this.#cells)
  }

  get #cells(): ReturnType<ReturnType<Space['entry']>['cells']> {
    return this.#space.entry(rulesKey).cells(rulesType.id)
  }

  /** Reads the rules again. Returns whether they have changed. */
  refresh(): boolean {
    const rules = rulesIn(this.#cells)
    if (equalBytes(rules.bytes, this.set.bytes)) return false
    this.set = rules
    this.#suspended.clear()
    return true
  }

  /** Returns the rule sets that lost to concurrent ones since the last call. */
  newlyLost(): readonly LostRuleSet[] {
    const known = this.lost
    this.lost = lostRulesIn(this.#cells)
    return this.lost.filter((set) => !known.some((one) => isSameSet(one, set)))
  }

  reportLost(declared: RuleSet): string {
    const { name } = this.#space
    const { version } = this.set
    const what = `rules of version ${declared.version} that were declared for ${name} do not hold: others of version ${version} do`
    this.#failed(new SkeinError('rules_older', what, { space: name, version }))
    return what
  }

  get notEvaluated(): readonly string[] {
    const silent = this.set.rules.filter((rule) => this.#suspended.has(rule.name) || !this.#hasFunction(rule))
    return [...this.set.notEvaluated, ...silent.map(({ name }) => name)]
  }

  #hasFunction(rule: ConflictRule): boolean {
    return rule.kind !== custom || this.#functions?.has(...functionOf(rule)) === true
  }

  custom(rule: ConflictRule, meetingsOf: () => readonly (Meeting | undefined)[]): readonly (boolean | undefined)[] {
    const functions = this.#functions
    if (functions === undefined || this.#suspended.has(rule.name) || !this.#hasFunction(rule)) return []
    const meetings = meetingsOf()
    const given = meetings.filter((meeting) => meeting !== undefined)
    this.missed += meetings.length - given.length
    try {
      const answers = functions.run(...functionOf(rule), given)
      return meetings.map((meeting) => meeting && answers[given.indexOf(meeting)])
    } catch (error) {
      const why = error instanceof Error ? error.message : String(error)
      const { name } = this.#space
      this.#suspended.add(rule.name)
      this.missed += given.length
      const what = `rule ${rule.name} of space ${name} is suspended: ${why}`
      this.#failed(new SkeinError('rule_suspended', what, { space: name, rule: rule.name }))
      return []
    }
  }
}
