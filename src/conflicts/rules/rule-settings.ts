/** What holds for the settings of all kinds of rule. The settings must already match the schema of their kind. */
import { none } from '../../base/collections/short-lists.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { fieldNames, invalid } from '../../base/schema.ts'
import { checkFieldName, checkWhere, type Where } from '../../handles/where-filter.ts'
import { fieldsOfLoser } from './loser-setting.ts'
import { checkRequirements, fieldsOfFilter, requirementsOf, type Requirements } from './requirements.ts'
import {
  fieldName,
  fieldNameList,
  loserSetting,
  recordFilter,
  requirementsSetting,
  type RuleKind,
  type RuleSettings,
} from './rule-interface.ts'

/** Returns the names of the settings that are set, and have one of these schemas. */
function settingsOfType(kind: RuleKind, settings: RuleSettings, ...schemas: readonly object[]): readonly string[] {
  const names = fieldNames(kind.settings)
  return Object.values(kind.settings).flatMap((schema, at) => {
    const name = names[at] as string
    return schemas.includes(schema) && settings[name] !== undefined ? name : none
  })
}

/** Returns the fields that a rule's settings name. */
export function fieldsNamedBy(kind: RuleKind, settings: RuleSettings): readonly { setting: string; field: string }[] {
  const plain = settingsOfType(kind, settings, fieldName, fieldNameList).flatMap((setting) =>
    ([settings[setting]].flat() as string[]).map((field) => ({ setting, field })),
  )
  const filtered = settingsOfType(kind, settings, recordFilter, requirementsSetting).flatMap((setting) =>
    fieldsOfFilter(settings[setting] as Requirements).map((field) => ({ setting, field })),
  )
  const written = settingsOfType(kind, settings, loserSetting).flatMap((setting) =>
    fieldsOfLoser(settings[setting] as Fields).map((field) => ({ setting, field })),
  )
  return [...plain, ...filtered, ...written]
}

/** Throws `invalid_argument` or `too_large` if `where` or `require` is malformed. `label` names the rule in the error. */
export function checkFilters(kind: RuleKind, settings: RuleSettings, label: string): void {
  for (const setting of settingsOfType(kind, settings, recordFilter))
    checkWhere(settings[setting] as Where, `${label}.${setting}`)
  for (const setting of settingsOfType(kind, settings, requirementsSetting))
    checkRequirements(settings[setting] as Requirements, `${label}.${setting}`)
}

/** Throws `invalid_argument` or `too_large` unless a node can evaluate the rule. `label` names it in the error. */
export function checkRuleSettings(kind: RuleKind, settings: RuleSettings, label: string): void {
  kind.check?.(settings)
  checkFilters(kind, settings, label)
  if (kind.invariant === undefined) return
  for (const { setting, field } of fieldsNamedBy(kind, settings)) {
    if (checkFieldName(field, `${label}.${setting}`).split('.').length >= limits.valueDepth)
      throw invalid(`${label}.${setting}`, `must name fields that are less than ${limits.valueDepth} levels deep`)
  }
  for (const setting of settingsOfType(kind, settings, fieldNameList)) {
    if ((settings[setting] as readonly string[]).length > limits.ruleFields)
      throw invalid(`${label}.${setting}`, `must name at most ${limits.ruleFields} fields`)
  }
}

/** Throws `invalid_argument` if a setting of a declared rule would have no effect. */
export function checkEffect(kind: RuleKind, settings: RuleSettings, label: string): void {
  const { prefix = '', except = none } = settings as { readonly prefix?: string; readonly except?: readonly string[] }
  const idle = except.find((excepted) => !excepted.startsWith(prefix) || excepted === prefix)
  if (idle !== undefined)
    throw invalid(
      `${label}.except`,
      `must have only key prefixes that extend ${JSON.stringify(prefix)}, unlike ${idle}`,
    )
  for (const setting of settingsOfType(kind, settings, fieldNameList)) {
    const fields = settings[setting] as readonly string[]
    if (new Set(fields).size < fields.length) throw invalid(`${label}.${setting}`, 'must name each field once')
  }
  for (const setting of settingsOfType(kind, settings, recordFilter, requirementsSetting)) {
    const conditions = requirementsOf(settings[setting] as Requirements)
    if (conditions.length === 0) throw invalid(`${label}.${setting}`, 'must have a condition')
    const unmatched = conditions.find(({ operand }) => Array.isArray(operand) && operand.length === 0)
    if (unmatched !== undefined) throw invalid(`${label}.${setting}.${unmatched.field}.in`, 'must have a value')
  }
  kind.checkEffect?.(settings, { prefix, except })
}

/**
 * Returns the version of its kind that a node needs for a rule. An older node ignores the settings that it does not know,
 * so it must skip a rule that has one, and would take a nested field's name literally.
 */
export function requiredVersion(kind: RuleKind, settings: RuleSettings): number {
  const { version, firstSettings } = kind
  if (firstSettings === undefined) return version
  const isFirst = (name: string): boolean => settings[name] === undefined || firstSettings.includes(name)
  const isNested = fieldsNamedBy(kind, settings).some(({ field }) => field.includes('.'))
  return fieldNames(kind.settings).every(isFirst) && !isNested ? 1 : version
}
