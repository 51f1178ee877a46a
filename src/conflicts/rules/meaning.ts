/**
 * The `meaning` rule: two writes contradict each other semantically. Comparing deltas cannot detect this. Instead a
 * detector evaluates candidate pairs asynchronously (`../meaning/candidates.ts`), or an agent raises the case itself
 * (`../meaning/raise.ts`).
 *
 * Such a case is an opinion, so it must not affect writes. It never holds entries, and it requires a human decision,
 * which excludes every policy that does not name its rule, including on nodes of earlier versions.
 */
import { limits } from '../../base/limits.ts'
import { number, integer } from '../../base/schema.ts'
import { none } from '../../base/short-lists.ts'
import { defineRule, type ConflictRule, type RuleKind } from './rule.ts'
import { invalidSetting, nonEmptyString, nonEmptyStringList } from './settings.ts'

export const meaning: RuleKind = defineRule({
  name: 'meaning',
  says: 'a detector judged that two writes contradict each other',
  severity: 'low',
  decides: 'person',
  advice: 'Read both sides, because the detector may be wrong. Correct the entries, or dismiss the conflict.',
  isPerEntry: true,
  lastsWhile: 'sides-live',
  settings: {
    detector: { ...nonEmptyString, maxLength: limits.detectorNameLength },
    'threshold?': { ...number, minimum: 0, maximum: 1 },
    'fields?': nonEmptyStringList,
    'separator?': nonEmptyString,
    'window?': { ...integer, minimum: 2, maximum: limits.caseBranches },
  },
  check: ({ safe = 'keep-both' }) => {
    if (safe !== 'keep-both') throw invalidSetting('safe', 'keep-both, because a detector must not block writes')
  },
  touches: () => none,
  judge: () => undefined,
})

/** The pseudo-rule for cases that agents raise. It cannot be declared, but a policy can name it. */
export const agentRaisedRule: Pick<RuleKind, 'name' | 'says' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'raised',
  says: 'an agent reported a contradiction',
  severity: 'medium',
  safe: 'keep-both',
  decides: 'person',
  advice: 'Check the reason against the entries. Correct them, or dismiss the conflict.',
}

/** Both untuned. */
export const defaultThreshold = 0.7
const defaultWindow = 16

export interface MeaningSettings {
  readonly detector: string
  /** The lowest score that raises a case. */
  readonly threshold: number
  /** The record fields that are compared, or undefined for all. */
  readonly fields: readonly string[] | undefined
  /** Keys that are equal up to the first occurrence of this string are about one subject. */
  readonly separator: string | undefined
  /** How many of the newest writes of an entry or subject are compared. */
  readonly window: number
}

export function meaningSettings({ settings }: ConflictRule): MeaningSettings {
  return { threshold: defaultThreshold, window: defaultWindow, ...settings } as MeaningSettings
}
