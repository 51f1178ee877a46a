/** Schemas for settings that several rules and policies share, and the error for an invalid setting. */
import { SkeinError } from '../../base/errors.ts'
import type { Value } from '../../base/encoding/value.ts'
import { listOf, string, type Schema } from '../../base/schema.ts'

export type RuleSettings = Readonly<Record<string, Value>>

export const nonEmptyString: Schema<string> = { ...string, minLength: 1 }
export const nonEmptyStringList: Schema<readonly string[]> = { ...listOf(string), minItems: 1 }

/** The type of a setting that names a field. `RuleDeclaration` replaces it with the fields of the space's schemas. */
export type FieldSetting = string & { readonly '~field': true }

/** Settings with one of these two schemas are checked against the schemas of the space. */
export const fieldName: Schema<FieldSetting> = { type: 'string', minLength: 1 }
export const fieldNameList: Schema<readonly FieldSetting[]> = { type: 'array', items: string, minItems: 1 }

export function invalidSetting(name: string, expected: string): SkeinError {
  return new SkeinError('invalid_argument', `rules: ${name} must be ${expected}`, { argument: name })
}
