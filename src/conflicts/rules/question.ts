/**
 * A task waits for a decision. This is not found by comparing writes, but read off the task: see `questions.ts`. It is in force in every
 * space. A declared rule changes how the questions that it fits are treated.
 */
import { none } from '../../base/short-lists.ts'
import { deciders, kindOfRule, watches, type ConflictRule, type Decider, type RuleKind } from './rule.ts'
import { oneOf } from '../../base/schema.ts'
import { invalidSetting, someText } from './settings.ts'

export const question: RuleKind = kindOfRule({
  name: 'question',
  says: 'a task waits for a decision',
  severity: 'medium',
  decides: 'person',
  advice: 'Answer it.',
  isPerEntry: true,
  settings: { 'why?': someText, 'decides?': oneOf(deciders) },
  check: ({ safe = 'keep-both' }) => {
    // The result of a worker that was taken for lost must find its place.
    if (safe !== 'keep-both') throw invalidSetting('safe', 'keep-both, because a question never holds its task')
  },
  touches: () => none,
  judge: () => undefined,
})

const standard: ConflictRule = { ...question, kind: question, prefix: '', except: [], settings: {} }

/** The first declared rule that fits, or else the one that is always in force. */
export function ruleFor(key: string, why: string, rules: readonly ConflictRule[]): ConflictRule {
  const fits = (rule: ConflictRule): boolean =>
    rule.kind === question && watches(rule, key) && (rule.settings['why'] ?? why) === why
  const rule = rules.find(fits) ?? standard
  // After repeated failures, every agent knows as much as a person.
  const usual: Decider = why === 'spent' ? 'anyone' : question.decides
  return { ...rule, decides: (rule.settings['decides'] as Decider | undefined) ?? usual }
}
