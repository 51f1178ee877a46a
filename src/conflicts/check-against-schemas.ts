/** Rejects the rules that cannot work with the schemas of their keys, or with the other rules of their set. */
import { none } from '../base/collections/short-lists.ts'
import { isObject, valueAt, type Fields, type Value } from '../base/encoding/value.ts'
import type { SkeinError } from '../base/errors.ts'
import { invalid } from '../base/schema.ts'
import { suggestField } from '../base/text/suggest.ts'
import { record } from '../crdt/types/record.ts'
import { lookUpInAny, type DeclaredSchemas } from './declared-schemas.ts'
import type { RuleSet } from './rule-set.ts'
import { recordCheck, unmetByFields } from './rules/check.ts'
import { JsonSchema } from './rules/json-schema-subset.ts'
import { fieldsOfLoser } from './rules/loser-setting.ts'
import type { ConflictRule } from './rules/rule-interface.ts'
import { fieldsNamedBy } from './rules/rule-settings.ts'
import { schema as schemaKind } from './rules/schema.ts'

interface Earlier {
  readonly schemas: DeclaredSchemas
  /** The parts that the declaration leaves as they are. Undefined stands for all. */
  readonly kept: RuleSet['kept'] | undefined
}

/**
 * Throws `invalid_argument` if a rule names a field that no schema of its keys has, so that it would never detect anything,
 * or if its `loser` could never be written. A rule that stays from `earlier` counts only if the new schemas break it.
 */
export function checkAgainstSchemas(set: RuleSet, schemas: DeclaredSchemas, earlier?: Earlier): void {
  const isDeclared = (part: keyof RuleSet['kept']): boolean =>
    earlier === undefined || (earlier.kept !== undefined && !(part in earlier.kept))
  if (isDeclared('lastWriteWins') && schemas.covers('')) {
    for (const field of set.lastWriteWins.filter((value) => typeof value === 'string')) {
      const hint = hintIfUnknown(schemas, '', field)
      if (hint !== undefined) throw invalid('lastWriteWins', `must name fields of a schema, not ${field}.${hint}`)
    }
  }
  for (const [at, rule] of set.declared.entries()) {
    const label = isDeclared('rules') ? `rules[${at}]` : `the space's rule ${rule.name}`
    const errorUnder = (each: DeclaredSchemas): SkeinError | undefined =>
      unknownField(rule, each, label) ?? forbiddenLoser(rule, set.declared, each, label)
    const error = errorUnder(schemas)
    if (error === undefined) continue
    if (earlier === undefined || isDeclared('rules')) throw error
    // The first schema for some of a rule's keys says nothing about its other keys.
    const isComparable = schemas.covers(rule.prefix) || earlier.schemas.under(rule.prefix).length > 0
    if (isComparable && errorUnder(earlier.schemas) === undefined) throw error
  }
}

function hintIfUnknown(schemas: DeclaredSchemas, prefix: string, field: string): string | undefined {
  const applicable = schemas
    .under(prefix)
    .flatMap(({ compiled }) => (compiled.size === 0 ? [undefined] : [...compiled.values()]))
  const path = field.split('.')
  const found = lookUpInAny(applicable, path)
  return found.kind === 'unknown' && found.known.length > 0
    ? suggestField(path[found.depth] as string, found.known)
    : undefined
}

function unknownField(rule: ConflictRule, schemas: DeclaredSchemas, label: string): SkeinError | undefined {
  for (const { setting, field } of fieldsNamedBy(rule.kind, rule.settings)) {
    const hint = hintIfUnknown(schemas, rule.prefix, field)
    if (hint === undefined) continue
    const keys = rule.prefix === '' ? 'any key' : `the prefix ${rule.prefix}`
    const advice =
      rule.prefix === '' && !schemas.covers('') ? ' A rule for keys without a schema needs their prefix.' : ''
    return invalid(`${label}.${setting}`, `must name a field of a schema for ${keys}, not ${field}.${hint}${advice}`)
  }
  return undefined
}

function forbiddenLoser(
  rule: ConflictRule,
  rules: readonly ConflictRule[],
  schemas: DeclaredSchemas,
  label: string,
): SkeinError | undefined {
  const loser = rule.settings['loser'] as Fields | undefined
  if (loser === undefined) return undefined
  const ofSchemas = schemas.under(rule.prefix).map(({ compiled }) => issueOf(compiled.get(record.name), loser))
  const [issue] = ofSchemas.includes(undefined) ? none : ofSchemas
  if (issue !== undefined) return invalid(`${label}.loser`, `must be allowed by the schema (${issue})`)
  for (const { kind, name, prefix, except, settings } of rules) {
    const isExcepted = except.some((other) => other.startsWith(rule.prefix) || rule.prefix.startsWith(other))
    if (!rule.prefix.startsWith(prefix) || isExcepted) continue
    const unmet =
      kind === recordCheck
        ? unmetByFields(settings, loser)
        : issueOf(kind === schemaKind ? new JsonSchema(settings['schema'] as Fields) : undefined, loser)
    if (unmet !== undefined) return invalid(`${label}.loser`, `must be allowed by rule ${name} (${unmet})`)
  }
  return undefined
}

/** Describes a value among `fields` that the schema forbids, whatever else the record has. */
function issueOf(schema: JsonSchema | undefined, fields: Fields): string | undefined {
  for (const field of fieldsOfLoser(fields)) {
    const path = field.split('.')
    const value = valueAt(fields, path) as Value
    // An empty object is merged with the one that the record has.
    const issue = isObject(value) ? undefined : schema?.issueOfField(path, value)
    if (issue !== undefined) return `${field} ${issue.describe()}`
  }
  return undefined
}
