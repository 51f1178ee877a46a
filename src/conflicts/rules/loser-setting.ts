/** The `loser` setting: the fields that a record gets when a pick keeps its rival. They must take it out of the rule. */
import { isObject, valueAt, type Fields } from '../../base/encoding/value.ts'
import { conditionsOf, satisfies, type Where } from '../../handles/where-filter.ts'
import { invalidSetting, type RuleSettings } from './rule-interface.ts'

/** Returns the dotted names of the fields that a `loser` writes. */
export function fieldsOfLoser(loser: Fields): readonly string[] {
  return Object.entries(loser).flatMap(([name, value]) =>
    isObject(value) && Object.keys(value).length > 0 ? fieldsOfLoser(value).map((inner) => `${name}.${inner}`) : name,
  )
}

/**
 * Throws `invalid_argument` unless the rule ignores every record that has the `loser` fields. That is so if they fail a
 * condition of `where`, or if one of the `needed` fields is null.
 */
export function checkLoser({ loser, where = {} }: RuleSettings, needed: readonly string[]): void {
  if (loser === undefined) return
  if (Object.keys(loser as Fields).some((name) => name.includes('.')))
    throw invalidSetting('loser', 'written as the fields of a write, with objects instead of dots')
  const valueOf = (field: string): unknown => valueAt(loser, field.split('.'))
  const failsFilter = conditionsOf(where as Where).some((condition) => {
    const value = valueOf(condition.field)
    return value !== undefined && !satisfies(condition, value)
  })
  if (failsFilter || needed.some((field) => valueOf(field) === null)) return
  throw invalidSetting(
    'loser',
    "fields that take a record out of the rule, such as { status: 'waitlisted' } with where: { status: { ne: 'waitlisted' } }",
  )
}
