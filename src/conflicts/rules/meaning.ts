/**
 * The `meaning` rule: two writes contradict each other semantically. No fixed rule can detect this. Instead a
 * detector evaluates candidate pairs asynchronously (`../meaning/candidate-pairs.ts`), or an agent raises the conflict
 * itself (`../meaning/raise-conflict.ts`).
 *
 * Such a conflict is only an opinion, so it must not affect writes. It never blocks writes to its entries. It is also
 * marked as requiring a human decision, so a policy can decide it only by naming its rule explicitly.
 */
import { limits } from '../../base/limits.ts'
import { integer, number } from '../../base/schema.ts'
import { defineRule, type ConflictRule } from './rule-interface.ts'
import { fieldNameList, invalidSetting, nonEmptyString } from './common-setting-schemas.ts'

export const meaning = defineRule({
  name: 'meaning',
  description: 'a detector found that two writes contradict each other',
  severity: 'low',
  decides: 'person',
  advice: 'Read both sides, because the detector may be wrong. Correct the entries, or dismiss the conflict.',
  settings: {
    detector: { ...nonEmptyString, maxLength: limits.detectorNameLength },
    'threshold?': { ...number, minimum: 0, maximum: 1 },
    'fields?': fieldNameList,
    'separator?': nonEmptyString,
    'window?': { ...integer, minimum: 2, maximum: limits.conflictWrites },
  },
  check: ({ safe = 'keep-both' }) => {
    if (safe !== 'keep-both') throw invalidSetting('safe', 'keep-both, because a detector must not block writes')
  },
})

/** The kind of the conflicts that agents raise. */
export const raised = defineRule({
  name: 'raised',
  description: 'an agent reported a contradiction',
  severity: 'medium',
  decides: 'person',
  advice: 'Check the reason against the entries. Correct them, or dismiss the conflict.',
})

/** Defaults for `threshold` and `window`. Untuned. */
export const defaultThreshold = 0.7
const defaultWindow = 16

export interface MeaningSettings {
  readonly detector: string
  /** The lowest score that raises a conflict. */
  readonly threshold: number
  /** The record fields that are compared, or undefined for all. */
  readonly fields: readonly string[] | undefined
  /**
   * Groups entries for comparison. A key is cut at the first occurrence of this string after the rule's prefix, and
   * entries whose cut keys are equal form a group. With the prefix `notes/` and the separator `/`, `notes/ada/1` is
   * compared with `notes/ada/2` but not with `notes/ben/1`.
   */
  readonly separator: string | undefined
  /** How many of the newest writes are compared, per entry or per group of entries that `separator` defines. */
  readonly window: number
}

export function meaningSettings({ settings }: ConflictRule): MeaningSettings {
  return { threshold: defaultThreshold, window: defaultWindow, ...settings } as MeaningSettings
}
