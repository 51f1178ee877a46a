/** The queries and index declarations that an embedded node and a client share: their types and their validation. */
import { warnOnce } from '../base/async/warn-once.ts'
import { checkOptions } from '../base/check-options.ts'
import { missingFieldText } from './where-text.ts'
import { isObject, valueAt } from '../base/encoding/value.ts'
import { limits } from '../base/limits.ts'
import { invalid } from '../base/schema.ts'
import type { Updatable } from './record-update.ts'
import type { AnyFields, DottedField, DottedValue, KeyUnder, Projection, RecordUnder } from './space-schema-types.ts'
import { checkFieldName, checkWhere, type Operators, type Scalar, type Where } from './where-filter.ts'

/** The fields of the records under `Prefix`, or any string if they have no schema. */
export type QueryField<Schemas, Prefix extends string> = DottedField<RecordUnder<Schemas, Prefix>>

/** A filter that may name only the fields of the records under `Prefix`, with values of their types. */
export type TypedWhere<Schemas, Prefix extends string> =
  string extends QueryField<Schemas, Prefix>
    ? Where
    : { readonly [Field in QueryField<Schemas, Prefix>]?: Comparison<DottedValue<RecordUnder<Schemas, Prefix>, Field>> }

type Comparison<T> = Extract<T, Scalar> | (Operators<Extract<T, Scalar>> & object)

/** `Filtered` is the fields that `where` names. The compiler infers it. */
export interface CountQuery<Prefix extends string = string, Filtered extends string = string> {
  /** Only records whose keys begin with this prefix. */
  readonly prefix?: Prefix
  readonly where?: { readonly [Field in Filtered]: Where[string] }
  readonly signal?: AbortSignal
}

export interface Query<
  Prefix extends string = string,
  Filtered extends string = string,
  Selected extends string = string,
> extends CountQuery<Prefix, Filtered> {
  /** The fields to sort by. Ties are sorted by key, and so are the rows of a query without `orderBy`. */
  readonly orderBy?: string | readonly string[]
  /** The direction of the whole order. The default is `asc`. */
  readonly order?: 'asc' | 'desc'
  /** The maximum number of rows in the page. The default is 100. */
  readonly limit?: number
  /** The `cursor` of the previous page. */
  readonly cursor?: string | undefined
  /** Returns only these fields of each record. */
  readonly select?: readonly Selected[]
}

/**
 * What the schemas of a space additionally require of a query. It is separate from `Query`, so that a space with
 * schemas is assignable to one without.
 */
export type SchemaRestrictions<
  Schemas,
  Prefix extends string,
  Filtered extends string,
  Selected extends string = never,
> = string extends keyof Schemas
  ? unknown
  : NoInfer<
      {
        readonly where?: TypedWhere<Schemas, Prefix> & UnknownFields<Filtered, QueryField<Schemas, Prefix>>
        readonly orderBy?: QueryField<Schemas, Prefix> | readonly QueryField<Schemas, Prefix>[]
      } & KnownSelection<Selected, QueryField<Schemas, Prefix>>
    >

/** Restricts `select` only if it is wrong. Otherwise the compiler would infer `Selected` from the restriction. */
type KnownSelection<Selected, Known> = [Selected] extends [Known] ? unknown : { readonly select?: readonly Known[] }

type UnknownFields<Named extends string, Known> = string extends Named
  ? unknown
  : { readonly [Field in Exclude<Named, Known>]: never }

/** A row of a query under `Prefix`. */
export type TypedRow<Schemas, Prefix extends string, Selected extends string> = string extends keyof Schemas
  ? RecordRow<KeyUnder<Prefix>>
  : RecordRow<
      KeyUnder<Prefix>,
      Extract<Projection<RecordUnder<Schemas, Prefix>, Selected>, AnyFields>,
      Extract<RecordUnder<Schemas, Prefix>, AnyFields>
    >

/** The options of `first`. */
export type FirstQuery<Prefix extends string, Filtered extends string, Selected extends string> = Omit<
  Query<Prefix, Filtered, Selected>,
  'limit' | 'cursor'
>

/** How a query was answered. */
export interface QueryPlanReport {
  /** The name of the index that was used, or null if the query scanned the entries under its prefix. */
  readonly index: string | null
  /** The number of entries or index rows that were examined. */
  readonly scanned: number
  /** An index that suits the query better, but is still being built. */
  readonly building?: string
  /** The fields that the query names, but that no schema lists and no examined record has. They may be misspelt. */
  readonly missingFields?: readonly string[]
}

export interface QueryRow<Key extends string = string, Fields = AnyFields> {
  readonly key: Key
  readonly value: Fields
  /** Identifies the state of the whole record, as the `version` of `get` does. */
  readonly version: string
  /** Set if the record violates its schema, and says how. `value` may then not have its declared type. */
  readonly invalid?: string
}

/** A row as the application receives it. */
export interface RecordRow<Key extends string = string, Fields = AnyFields, Record = Fields>
  extends QueryRow<Key, Fields>, Updatable<Record> {}

export interface QueryPage<Row = QueryRow> extends QueryPlanReport {
  readonly rows: readonly Row[]
  /** Where the next page begins. Absent on the last page. */
  readonly cursor?: string
}

export interface CountResult extends QueryPlanReport {
  readonly count: number
}

/** An index of the records under a prefix, sorted by these fields. The prefix and the fields identify it. */
export interface IndexDeclaration<Prefix extends string = string, Field extends string = string> {
  readonly prefix?: Prefix
  readonly fields: readonly Field[]
}

export interface IndexStatus extends Required<IndexDeclaration> {
  /** The prefix and the fields, as in `order/(status,at)`. */
  readonly name: string
  /** Each node builds its own copy. Until that is `ready`, its queries do not use the index. */
  readonly state: 'building' | 'ready'
  /** While building: the number of entries indexed so far. */
  readonly indexed?: number
  /** While building: the number of entries in the space, which is an upper bound for `indexed`. */
  readonly total?: number
}

export interface CheckedFilter {
  readonly prefix: string
  readonly where: Where
}

export interface CheckedQuery extends CheckedFilter {
  readonly orderBy: readonly string[]
  readonly order: 'asc' | 'desc'
  readonly limit: number
  readonly cursor: string | undefined
  readonly select: readonly string[] | undefined
}

const defaultLimit = 100

/** Validates the options of `count`. */
export function checkCountQuery(input: object): CheckedFilter {
  const { prefix = '', where = {} } = checkOptions(input as CountQuery, ['prefix', 'where', 'signal'])
  return { prefix: checkPlainPrefix(prefix), where: checkWhere(where) }
}

/** Returns the number, and warns of fields that may be misspelt, which a number cannot show. */
export function reportedCount({ count, missingFields = [] }: CountResult): number {
  for (const field of missingFields) warnOnce(missingFieldText(field), 'missing_field')
  return count
}

/** Validates the options of `query`. */
export function checkQuery(input: object): CheckedQuery {
  const allowed = ['prefix', 'where', 'orderBy', 'order', 'limit', 'cursor', 'select', 'signal'] as const
  const options = checkOptions(input as Query, allowed)
  const { prefix = '', where = {}, orderBy = [], order = 'asc', limit = defaultLimit, cursor, select } = options
  if (isObject(orderBy as unknown))
    throw invalid('orderBy', "must be a field or a list of fields; to sort in reverse, add order: 'desc'")
  if (order !== 'asc' && order !== 'desc') throw invalid('order', 'must be asc or desc')
  if (!Number.isSafeInteger(limit) || limit < 1 || limit > limits.pageItems)
    throw invalid('limit', `must be an integer from 1 to ${limits.pageItems}; continue with the cursor for more rows`)
  if (cursor !== undefined && typeof cursor !== 'string') throw invalid('cursor', 'must be a string')
  return {
    prefix: checkPlainPrefix(prefix),
    where: checkWhere(where),
    orderBy: checkFields(typeof orderBy === 'string' ? [orderBy] : orderBy, 'orderBy', limits.indexFields),
    order,
    limit,
    cursor,
    select: select === undefined ? undefined : checkFields(select, 'select', limits.selectedFields),
  }
}

/** Returns the query that answers `first`. */
export function firstRowQuery(input: object): Query {
  const query = input as Omit<Query, 'limit' | 'cursor'>
  return { ...checkOptions(query, ['prefix', 'where', 'orderBy', 'order', 'select', 'signal']), limit: 1 }
}

export function checkIndex(input: object): Required<IndexDeclaration> {
  const { prefix = '', fields } = checkOptions(input as IndexDeclaration, ['prefix', 'fields'])
  const index = { prefix: checkPrefix(prefix), fields: checkFields(fields, 'fields', limits.indexFields) }
  if (index.fields.length === 0) throw invalid('fields', 'must name at least one field')
  return index
}

export function indexName({ prefix, fields }: Required<IndexDeclaration>): string {
  return `${prefix}(${fields.join(',')})`
}

/** Validates a prefix, and rejects one that was meant as a pattern. */
export function checkPlainPrefix(prefix: unknown): string {
  const checked = checkPrefix(prefix)
  if (!checked.endsWith('*')) return checked
  throw invalid('prefix', `is not a pattern: write ${JSON.stringify(checked.replace(/\*+$/, ''))}, without the *`)
}

function checkPrefix(prefix: unknown): string {
  if (typeof prefix === 'string' && prefix.length <= limits.keyBytes && prefix.isWellFormed()) return prefix
  throw invalid('prefix', `must be a string of at most ${limits.keyBytes} characters`)
}

function checkFields(fields: unknown, argument: string, max: number): readonly string[] {
  if (!Array.isArray(fields) || fields.length > max) throw invalid(argument, `must be a list of at most ${max} fields`)
  if (new Set(fields).size < fields.length) throw invalid(argument, 'must not name a field twice')
  return fields.map((field) => checkFieldName(field, argument))
}

/** Returns an object with only these fields, each under its enclosing objects. */
export function project(read: (path: readonly string[]) => unknown, select: readonly string[]): AnyFields {
  const result: Record<string, unknown> = {}
  for (const field of select) {
    const [first = '', ...rest] = field.split('.')
    const value = read([first, ...rest])
    if (value !== undefined) result[first] = withField(valueAt(result, [first]), rest, value)
  }
  return result as AnyFields
}

function withField(target: unknown, [name, ...rest]: readonly string[], value: unknown): unknown {
  if (name === undefined) return value
  // The enclosing array or byte string is selected as a whole, and must not be replaced with an object.
  if (Array.isArray(target) || target instanceof Uint8Array) return target
  return { ...(isObject(target) && target), [name]: withField(valueAt(target, [name]), rest, value) }
}
