/**
 * Two writes contradict each other in meaning. No comparison of deltas can tell: a detector judges candidate pairs
 * asynchronously (`../meaning/candidates.ts`), or an agent raises the case itself (`../meaning/raise.ts`).
 *
 * Such a case is an opinion, so it must not affect writes. It never holds entries, and it is for a person to decide,
 * which keeps away every policy that does not name its rule, also on nodes of earlier versions.
 */
import { limits } from '../../base/limits.ts'
import { number, whole } from '../../base/schema.ts'
import { none } from '../../base/short-lists.ts'
import { kindOfRule, type ConflictRule, type RuleKind } from './rule.ts'
import { invalidSetting, someText, someTexts } from './settings.ts'

export const meaning: RuleKind = kindOfRule({
  name: 'meaning',
  says: 'a detector judged that two writes contradict each other',
  severity: 'low',
  decides: 'person',
  advice: 'Read both sides, because the detector may be wrong. Correct the entries, or dismiss the conflict.',
  isPerEntry: true,
  lastsWhile: 'sides-live',
  settings: {
    detector: { ...someText, maxLength: limits.detectorNameLength },
    'threshold?': { ...number, minimum: 0, maximum: 1 },
    'fields?': someTexts,
    'separator?': someText,
    'window?': { ...whole, minimum: 2, maximum: limits.caseBranches },
  },
  check: ({ safe = 'keep-both' }) => {
    if (safe !== 'keep-both') throw invalidSetting('safe', 'keep-both, because a detector must not block writes')
  },
  touches: () => none,
  judge: () => undefined,
})

/** Stands in for a rule in the cases that agents raise. It cannot be declared, but a policy can name it. */
export const raised: Pick<RuleKind, 'name' | 'says' | 'severity' | 'safe' | 'decides' | 'advice'> = {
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
  /** The fields of records that are compared. Undefined stands for all. */
  readonly fields: readonly string[] | undefined
  /** Keys that are equal up to the first occurrence of this string are about one subject. */
  readonly separator: string | undefined
  /** How many of the newest writes of an entry or subject are compared. */
  readonly window: number
}

export function meaningSettings({ settings }: ConflictRule): MeaningSettings {
  return { threshold: defaultThreshold, window: defaultWindow, ...settings } as MeaningSettings
}
