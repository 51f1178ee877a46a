/**
 * The `question` rule: a task is escalated and waits for a decision. This is derived from the task rather than detected
 * by comparing writes; see `questions.ts`. The rule is in force in every space. Declaring it changes how the matching
 * escalations are treated.
 */
import { none } from '../../base/short-lists.ts'
import { deciders, defineRule, watches, type ConflictRule, type Decider, type RuleKind } from './rule.ts'
import { oneOf } from '../../base/schema.ts'
import { invalidSetting, nonEmptyString } from './settings.ts'

export const question: RuleKind = defineRule({
  name: 'question',
  says: 'a task waits for a decision',
  severity: 'medium',
  decides: 'person',
  advice: 'Answer it.',
  isPerEntry: true,
  settings: { 'why?': nonEmptyString, 'decides?': oneOf(deciders) },
  check: ({ safe = 'keep-both' }) => {
    // A worker that was presumed lost must still be able to record its result.
    if (safe !== 'keep-both') throw invalidSetting('safe', 'keep-both, because a question never holds its task')
  },
  touches: () => none,
  judge: () => undefined,
})

const defaultRule: ConflictRule = { ...question, kind: question, prefix: '', except: [], settings: {} }

/** Returns the first declared rule that matches an escalation, or else the default one. */
export function escalationRuleFor(key: string, why: string, rules: readonly ConflictRule[]): ConflictRule {
  const applies = (rule: ConflictRule): boolean =>
    rule.kind === question && watches(rule, key) && (rule.settings['why'] ?? why) === why
  const rule = rules.find(applies) ?? defaultRule
  // After repeated failures, any agent knows as much as a human would.
  const defaultDecider: Decider = why === 'spent' ? 'anyone' : question.decides
  return { ...rule, decides: (rule.settings['decides'] as Decider | undefined) ?? defaultDecider }
}
