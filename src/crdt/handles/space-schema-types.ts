/** The schemas of a space, and the value types that follow from them. */

/** The parts of Standard Schema, version 1, that are needed here. Its specification recommends copying the types. */
export interface AnySchema<Input = unknown> {
  readonly '~standard': {
    readonly version: 1
    readonly vendor: string
    readonly types?: { readonly input: Input; readonly output: unknown } | undefined
    readonly validate: (value: unknown) => SchemaResult | Promise<SchemaResult>
  }
}

interface SchemaResult {
  readonly issues?: readonly SchemaIssue[] | undefined
}

interface SchemaIssue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** Schemas by type: for a whole record, the value of a register, or each element of a set, log or list. */
export interface SpaceSchemas {
  readonly record?: AnySchema
  readonly register?: AnySchema
  readonly set?: AnySchema
  readonly log?: AnySchema
  readonly list?: AnySchema
}

type Input<Schema, Otherwise> = Schema extends AnySchema<infer In> ? In : Otherwise

/** The value type of one CRDT type in a space with these schemas. */
export type SchemaValue<Schemas, Type extends keyof SpaceSchemas, Otherwise> = Schemas extends {
  readonly [T in Type]: infer Schema
}
  ? Input<Schema, Otherwise>
  : Otherwise
