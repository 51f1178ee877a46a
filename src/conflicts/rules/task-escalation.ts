/**
 * The `question` rule: a task is escalated and waits for a decision. This is derived from the task rather than detected
 * by comparing writes; see `task-escalations.ts`. The rule is in force in every space. Declaring it changes how the
 * matching escalations are treated.
 */
import { none } from '../../base/collections/short-lists.ts'
import { deciders, defineRule, type ConflictRule, type Decider } from './rule-interface.ts'
import { oneOf } from '../../base/schema.ts'
import { invalidSetting, nonEmptyString } from './common-setting-schemas.ts'

export const question = defineRule({
  name: 'question',
  description: 'a task is escalated and awaits a decision',
  severity: 'medium',
  decides: 'person',
  advice: 'Decide how the task should proceed.',
  isPerEntry: true,
  settings: { 'reason?': nonEmptyString, 'decides?': oneOf(deciders) },
  check: ({ safe = 'keep-both' }) => {
    // An escalation must not block writes to its task, because a worker that was presumed lost must still be able to
    // record its result.
    if (safe !== 'keep-both')
      throw invalidSetting('safe', 'keep-both, because an escalation must not block writes to its task')
  },
  touches: () => none,
  evaluate: () => undefined,
})

const defaultRule: ConflictRule = { ...question, kind: question, prefix: '', except: [], settings: {} }

/** Returns the first declared rule that matches an escalation, or else the default one. */
export function escalationRuleFor(key: string, reason: string, rules: readonly ConflictRule[]): ConflictRule {
  const applies = (rule: ConflictRule): boolean =>
    rule.kind === question &&
    key.startsWith(rule.prefix) &&
    !rule.except.some((prefix) => key.startsWith(prefix)) &&
    (rule.settings['reason'] ?? reason) === reason
  const rule = rules.find(applies) ?? defaultRule
  // If the task has merely used up its attempts, anyone may decide. The decision needs no knowledge that only
  // a person would have.
  const defaultDecider: Decider = reason === 'attempts_exhausted' ? 'anyone' : question.decides
  return { ...rule, decides: (rule.settings['decides'] as Decider | undefined) ?? defaultDecider }
}
