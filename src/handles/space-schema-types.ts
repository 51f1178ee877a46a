/** The schemas of a space, and the static types that follow from them. `schema-validation.ts` is the run-time half. */
import type { Value } from '../base/encoding/value.ts'
import type { BudgetState } from '../crdt/types/budget/budget.ts'
import type { ClaimState } from '../crdt/types/claim.ts'

/**
 * The parts of Standard Schema and Standard JSON Schema, version 1, that are needed here. Their specification
 * recommends copying the types.
 */
export interface AnySchema<Input = unknown> {
  readonly '~standard': {
    readonly version: 1
    readonly vendor: string
    readonly types?: { readonly input: Input; readonly output: unknown } | undefined
    readonly validate: (value: unknown) => SchemaResult | Promise<SchemaResult>
    readonly jsonSchema?: { readonly input: (options: JsonSchemaOptions) => unknown }
  }
}

interface JsonSchemaOptions {
  readonly target: 'draft-2020-12'
  readonly libraryOptions?: Record<string, unknown>
}

interface SchemaResult {
  readonly issues?: readonly SchemaIssue[] | undefined
}

interface SchemaIssue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** Schemas by CRDT type: for a whole record, the value of a register, or each element of a set, log or list. */
export interface SchemasByType {
  readonly record?: AnySchema
  readonly register?: AnySchema
  readonly set?: AnySchema
  readonly log?: AnySchema
  readonly list?: AnySchema
}

/**
 * Schemas by key prefix. A single schema applies to records. Only the longest prefix that matches a key applies to it,
 * and the empty prefix matches every key.
 */
export type SpaceSchemas = { readonly [prefix: string]: AnySchema | SchemasByType }

export type AnyFields = { readonly [name: string]: Value }

/** The keys that begin with `Prefix`. */
export type KeyUnder<Prefix extends string> = `${Prefix}${string}`

/** The prefixes that every `Key` has. */
type CertainPrefix<Prefix extends string, Key extends string> = Prefix extends unknown
  ? [Key] extends [KeyUnder<Prefix>]
    ? Prefix
    : never
  : never

/** The prefixes that some `Key` may have, if `Key` is a pattern such as `order/${string}`. */
type PossiblePrefix<Prefix extends string, Key extends string> = Prefix extends unknown
  ? KeyUnder<Prefix> extends Key
    ? Prefix
    : never
  : never

type Longest<All extends string, Prefix extends string = All> = Prefix extends unknown
  ? [Extract<Exclude<All, Prefix>, KeyUnder<Prefix>>] extends [never]
    ? Prefix
    : never
  : never

/** The members of `Schemas` that may apply to `Key`. Includes `undefined` if the key may have no schema. */
type SchemasOfKey<
  Schemas,
  Key extends string,
  Prefix extends keyof Schemas & string = keyof Schemas & string,
> = Key extends unknown
  ? string extends Prefix
    ? undefined
    : | Schemas[Longest<CertainPrefix<Prefix, Key>> | PossiblePrefix<Prefix, Key>]
      | ([CertainPrefix<Prefix, Key>] extends [never] ? undefined : never)
  : never

type InputOf<Declared, Type extends keyof SchemasByType, Otherwise> =
  Declared extends AnySchema<infer Input>
    ? Type extends 'record'
      ? Input
      : Otherwise
    : Declared extends { readonly [Name in Type]: AnySchema<infer Input> }
      ? Input
      : Otherwise

/** The type of a record, of a register's value, or of an element of a set, log or list, under `Key`. */
export type SchemaValue<Schemas, Key extends string, Type extends keyof SchemasByType> = InputOf<
  SchemasOfKey<Schemas, Key>,
  Type,
  Type extends 'record' ? AnyFields : Value
>

/**
 * `T` as it is stored: a field is absent or holds a `Value`, but is never `undefined`. This makes the listing of a space
 * with schemas a subtype of one without.
 */
type Stored<T> = unknown extends T
  ? Value
  : T extends Value
    ? T
    : { [Name in keyof T]: Stored<Exclude<T[Name], undefined>> }

type StoredValue<Schemas, Key extends string, Type extends keyof SchemasByType> = Stored<
  SchemaValue<Schemas, Key, Type>
>

/** The value of an entry under `Key`, by CRDT type. */
interface EntryValues<Schemas, Key extends string> {
  readonly register: StoredValue<Schemas, Key, 'register'>
  readonly record: StoredValue<Schemas, Key, 'record'>
  readonly counter: number
  readonly set: readonly StoredValue<Schemas, Key, 'set'>[]
  readonly flag: boolean
  readonly log: readonly StoredValue<Schemas, Key, 'log'>[]
  readonly list: readonly StoredValue<Schemas, Key, 'list'>[]
  readonly claim: ClaimState
  readonly budget: BudgetState
  readonly text: string
  readonly doc: Value
}

type TypeName = keyof EntryValues<SpaceSchemas, string>

/** An entry under `Key`. Its `type` determines the type of its value. */
export type TypedEntry<Schemas, Key extends string> = {
  readonly [Type in TypeName]: {
    readonly key: Key
    readonly type: Type
    readonly value: EntryValues<Schemas, Key>[Type]
  }
}[TypeName]

/** What the schemas say about the change events of `Key`. In a space without schemas, they say nothing. */
export type TypedChange<Schemas, Key extends string> = string extends keyof Schemas
  ? unknown
  : { readonly key: Key } & (
      | {
          readonly [Type in TypeName]: { readonly type: Type; readonly value?: EntryValues<Schemas, Key>[Type] }
        }[TypeName]
      | { readonly type: undefined; readonly value?: undefined }
    )

/** The field names of `T`, or of any of its members if it is a union. Only plain objects have fields. */
export type FieldName<T> = unknown extends T
  ? string
  : T extends readonly unknown[] | Uint8Array
    ? never
    : T extends object
      ? keyof T & string
      : never

type FieldValue<T, Name> = unknown extends T ? unknown : T extends unknown ? T[Name & keyof T] : never

/** The names that lead to a field of `T`. Only the first four levels are checked, so that recursive types terminate. */
export type FieldPath<T, Depth extends readonly unknown[] = []> =
  string extends FieldName<T>
    ? readonly string[]
    : Depth['length'] extends 4
      ? readonly string[]
      : {
          [Name in FieldName<T>]: readonly [Name] | readonly [Name, ...FieldPath<FieldValue<T, Name>, [...Depth, Name]>]
        }[FieldName<T>]

/**
 * The fields that a conflict rule for the keys under `Prefix` may name: those of any schema that applies to such keys,
 * or any string if there is none.
 */
export type RuleField<Schemas, Prefix extends string> = string extends Prefix
  ? string
  : OrAnyString<DottedField<AnyInputOf<SchemasOfKey<Schemas, KeyUnder<Prefix>>>>>

type AnyInputOf<Declared> = { [Type in keyof SchemasByType]-?: InputOf<Declared, Type, never> }[keyof SchemasByType]

type OrAnyString<Names extends string> = [Names] extends [never] ? string : Names

/** The stored fields of any record under `Prefix`. */
export type RecordUnder<Schemas, Prefix extends string> = StoredValue<Schemas, KeyUnder<Prefix>, 'record'>

/** The fields of `T` at any depth, with dots between their names. Only the first four levels are checked. */
export type DottedField<T, Depth extends readonly unknown[] = []> =
  string extends FieldName<T>
    ? string
    : Depth['length'] extends 4
      ? string
      : { [Name in FieldName<T>]: Name | `${Name}.${DottedField<FieldValue<T, Name>, [...Depth, Name]>}` }[FieldName<T>]

export type DottedValue<T, Field> = Field extends `${infer Name}.${infer Rest}`
  ? DottedValue<NonNullable<FieldValue<T, Name>>, Rest>
  : FieldValue<T, Field>

/** `T` with only the dotted fields in `Selected`, or all of `T` if there are none. */
export type Projection<T, Selected extends string> = [Selected] extends [never]
  ? T
  : string extends Selected | FieldName<T>
    ? T
    : T extends object
      ? {
          [Name in keyof T as Name extends FirstName<Selected> ? Name : never]: Name extends Selected
            ? T[Name]
            : Projection<T[Name], NamesBelow<Selected, Name & string>>
        }
      : never

type FirstName<Field> = Field extends `${infer Name}.${string}` ? Name : Field
type NamesBelow<Field, Name extends string> = Field extends `${Name}.${infer Rest}` ? Rest : never

/** The part of a space's definition that types its handles and validates their writes. */
export interface TypedDefinition<Schemas extends SpaceSchemas = SpaceSchemas> {
  readonly schemas?: Schemas
}
