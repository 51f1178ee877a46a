/** Schemas for settings that several rules and policies share, and the error for an invalid setting. */
import { SkeinError } from '../../base/errors.ts'
import type { Value } from '../../base/encoding/value.ts'
import { listOf, string, type Schema } from '../../base/schema.ts'

export type RuleSettings = Readonly<Record<string, Value>>

export const nonEmptyString: Schema<string> = { ...string, minLength: 1 }
export const nonEmptyStringList: Schema<readonly string[]> = { ...listOf(string), minItems: 1 }

export function invalidSetting(name: string, expected: string): SkeinError {
  return new SkeinError('invalid_argument', `rules: ${name} must be ${expected}`, { argument: name })
}
