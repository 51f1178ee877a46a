/**
 * Space definitions: schemas, indexes and conflict rules. A schema describes entry values, using any library that supports
 * Standard Schema (zod, valibot, arktype). It types the handles and rejects local writes that violate it. It never
 * rejects writes from other nodes, because the replica would then diverge permanently. Rules raise conflicts that
 * merging cannot resolve.
 */
import { checkOptions } from '../../base/check-options.ts'
import { invalid } from '../../base/schema.ts'
import {
  declareRules,
  fieldsNamedBy,
  type RuleDeclaration,
  type RuleSet,
  type RuleSetOptions,
} from '../../conflicts/rule-set.ts'
import { checkIndex, type IndexDeclaration, type QueryField } from '../../crdt/handles/query.ts'
import { fieldTreeOf, mergeFields } from '../../crdt/handles/schema-fields.ts'
import { checkSchemas, schemasUnder, suggestField } from '../../crdt/handles/schema-validation.ts'
import type { RuleField, SpaceSchemas } from '../../crdt/handles/space-schema-types.ts'
import { invalidOption } from '../../crdt/handles/write-settings.ts'

export interface SpaceDefinition<Schemas extends SpaceSchemas = SpaceSchemas> {
  readonly schemas?: Schemas
  /** Stored with the space and replicated. */
  readonly rules?: RuleSet
  /** Created if the space lacks them. Other indexes of the space are kept. */
  readonly indexes?: readonly Required<IndexDeclaration>[]
}

interface IndexOptions<Schemas, Indexes> {
  // The first branch is never taken, as in `RuleOptions`.
  readonly indexes?: [Indexes] extends [never] ? Indexes : NoInfer<AllowedIndexes<Schemas, Indexes>>
}

/** Restricts each index to the fields that the records under its prefix have. */
type AllowedIndexes<Schemas, Indexes> = {
  readonly [At in keyof Indexes]: IndexDeclaration<string, QueryField<Schemas, PrefixOf<Indexes[At]>>>
}

/**
 * The rules that a space adds to the default ones, and the escalation policy for the conflicts that they detect. The highest version applies
 * fleet-wide.
 */
interface RuleOptions<Schemas, Rules> extends RuleSetOptions {
  // The first branch is never taken. It lets the compiler infer `Rules`, which it then checks against the second.
  readonly rules?: [Rules] extends [never] ? Rules : NoInfer<AllowedRules<Schemas, Rules>>
  /** Starts at 1. Increment it whenever the rules change. */
  readonly version?: number
}

/** Restricts each rule to the fields that the schemas under its prefix have. */
type AllowedRules<Schemas, Rules> = {
  readonly [At in keyof Rules]: RuleDeclaration<RuleField<Schemas, PrefixOf<Rules[At]>>>
}

type PrefixOf<Rule> = Rule extends unknown ? ('prefix' extends keyof Rule ? Rule['prefix'] & string : '') : never

type SchemasOf<Schemas, Schema> = [Schema] extends [never] ? Schemas : { readonly '': Schema }

interface SchemaOptions<Schemas, Schema> {
  /** Schemas by key prefix, such as `{ 'order/': Order, 'events/': { log: Event } }`. The longest prefix wins. */
  readonly schemas?: Schemas
  /** Short for `schemas: { '': schema }`, which applies to all keys. */
  readonly schema?: Schema
}

/** Validates the schemas, indexes and rules of a space. Pass the result to `node.space` or `client.space`. */
export function defineSpace<
  Schemas extends SpaceSchemas = SpaceSchemas,
  Schema extends SpaceSchemas[string] = never,
  const Rules extends readonly unknown[] = readonly RuleDeclaration[],
  const Indexes extends readonly unknown[] = readonly IndexDeclaration[],
>(
  definition: SchemaOptions<Schemas, Schema> &
    RuleOptions<SchemasOf<Schemas, Schema>, Rules> &
    IndexOptions<SchemasOf<Schemas, Schema>, Indexes>,
): NoInfer<SpaceDefinition<SchemasOf<Schemas, Schema>>>
export function defineSpace(input: object): unknown {
  const definition: SchemaOptions<SpaceSchemas, SpaceSchemas[string]> &
    RuleOptions<SpaceSchemas, readonly unknown[]> & { readonly indexes?: readonly object[] } = input
  const allowed = [
    'schemas',
    'schema',
    'indexes',
    'rules',
    'version',
    'disable',
    'lastWriteWins',
    'approvers',
    'due',
    'policies',
  ] as const
  const { schema, schemas: byPrefix, indexes, rules, version, ...ruleSetOptions } = checkOptions(definition, allowed)
  const options = Object.fromEntries(Object.entries(ruleSetOptions).filter(([, value]) => value !== undefined))
  const hasRuleSet = rules !== undefined || version !== undefined || Object.keys(options).length > 0
  if (schema !== undefined && byPrefix !== undefined)
    throw invalidOption("schema and schemas must not be combined: move the schema to schemas, under the prefix ''")
  const schemas = schema === undefined ? byPrefix : { '': schema }
  if (schemas !== undefined) checkSchemas(schemas)
  if (indexes !== undefined && !Array.isArray(indexes as unknown)) throw invalid('indexes', 'must be a list')
  const declared = {
    ...(hasRuleSet && { rules: declareRules(rules ?? [], version, options) }),
    ...(indexes !== undefined && { indexes: indexes.map((index) => checkIndex(index, schemas)) }),
  }
  if (schemas === undefined) return declared
  if (declared.rules !== undefined) checkRuleFields(declared.rules, schemas)
  return { schemas, ...declared }
}

/** Rejects a rule that names a field which no schema of its keys has. Such a rule would never detect anything. */
function checkRuleFields({ declared, lastWriteWins }: RuleSet, schemas: SpaceSchemas): void {
  const all = mergeFields(schemasUnder(schemas, '').map(fieldTreeOf))
  const unknown = lastWriteWins.find((name) => all?.has(name) === false)
  if (all !== undefined && all.size > 0 && unknown !== undefined && '' in schemas)
    throw invalid(
      'lastWriteWins',
      `must name fields of a schema, not ${unknown}.${suggestField(unknown, [...all.keys()])}`,
    )
  for (const [at, rule] of declared.entries()) {
    const known = mergeFields(schemasUnder(schemas, rule.prefix).map(fieldTreeOf))
    if (known === undefined || known.size === 0) continue
    for (const { setting, field } of fieldsNamedBy(rule)) {
      if (known.has(field)) continue
      const keys = rule.prefix === '' ? 'any key' : `the prefix ${rule.prefix}`
      const hint = suggestField(field, [...known.keys()])
      const advice =
        rule.prefix === '' && !('' in schemas) ? ' A rule for keys without a schema needs their prefix.' : ''
      throw invalid(
        `rules[${at}].${setting}`,
        `must name a field of a schema for ${keys}, not ${field}.${hint}${advice}`,
      )
    }
  }
}
