/**
 * The `meaning` rule: two writes contradict each other semantically. No fixed rule can detect this. Instead a
 * detector evaluates candidate pairs asynchronously (`../meaning/candidate-pairs.ts`), or an agent raises the conflict
 * itself (`../meaning/raise-and-withdraw.ts`). The default rule of this kind names no detector: it applies only to facts
 * (`../meaning/facts.ts`), on nodes that have any detector.
 *
 * Such a conflict is only an opinion, so it must not affect writes. It never blocks writes to its entries. It is also
 * marked as requiring a human decision, so a policy can decide it only by naming its rule explicitly.
 */
import { limits } from '../../base/limits.ts'
import { integer, number } from '../../base/schema.ts'
import { keysOf, type Reason } from './finding.ts'
import { defineRule, fieldNameList, invalidSetting, nonEmptyString, type ConflictRule } from './rule-interface.ts'

export const meaning = defineRule({
  name: 'meaning',
  version: 2,
  description: 'a detector found that two writes contradict each other',
  severity: 'low',
  needsPerson: true,
  advice: 'Read both sides, because the detector may be wrong. Pick one, correct the entries, or dismiss the conflict.',
  settings: {
    detector: { ...nonEmptyString, maxLength: limits.detectorNameLength },
    'threshold?': { ...number, minimum: 0, maximum: 1 },
    'fields?': fieldNameList,
    'window?': { ...integer, minimum: 2, maximum: limits.conflictWrites },
  },
  firstSettings: ['detector', 'threshold', 'fields', 'window'],
  check: ({ hold }) => {
    if (hold === true) throw invalidSetting('hold', 'false, because a detector must not block writes')
  },
})

/** The kind of the conflicts that agents raise. */
export const raised = defineRule({
  name: 'raised',
  description: 'an agent reported a contradiction',
  severity: 'medium',
  needsPerson: true,
  advice:
    'Check the reason against the entries. Correct them, or dismiss the conflict. It also closes when every agent that raised it has withdrawn its report.',
})

/** At 0.95, real memories caused eight times the false alarms: see docs/reference/meaning.md#accuracy. */
export const defaultThreshold = 0.99
const defaultWindow = 16

export interface MeaningSettings {
  /** Undefined for the default rule. */
  readonly detector: string | undefined
  /** The lowest score that raises a conflict. */
  readonly threshold: number
  /** The record fields that are compared, or undefined for all. */
  readonly fields: readonly string[] | undefined
  /** How many of the newest writes to an entry are compared. */
  readonly window: number
}

export function meaningSettings({ settings }: ConflictRule): MeaningSettings {
  return { threshold: defaultThreshold, window: defaultWindow, ...settings } as MeaningSettings
}

/** Reports whether a detector has found this reason between two facts. Its other findings are about one entry. */
export function isBetweenFacts(reason: Reason): boolean {
  return reason.rule.kind === meaning && keysOf([reason]).length > 1
}
