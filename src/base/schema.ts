/**
 * JSON schemas with TypeScript types. One schema of an argument validates requests on every protocol, types the
 * argument in the code, and describes it in the OpenAPI document.
 */
import { SkeinError } from './errors.ts'
import { limits } from './limits.ts'
import { didYouMean } from './text/suggest.ts'
import type { Value } from './encoding/value.ts'

export interface Schema<T = unknown> {
  readonly [keyword: string]: unknown
  /** A phantom property that carries the type. It does not exist at run time. */
  readonly '~type'?: T
}

/** Schemas by name. A name that ends in a question mark is optional. */
export type SchemaFields = Readonly<Record<string, Schema>>

export type ValueOf<S> = S extends Schema<infer T> ? T : never

// Not exported, so that the compiler expands it in the declarations of an application, which could not import it.
type ValuesOf<F extends SchemaFields> = {
  readonly [Name in keyof F as Name extends `${string}?` ? never : Name]: ValueOf<F[Name]>
} & {
  readonly [Name in keyof F as Name extends `${infer Plain}?` ? Plain : never]?: ValueOf<F[Name]>
}

/** The type accepted when writing a `T`. Optional fields may be explicitly undefined, since JSON omits them. */
export type Serializable<T> = Value extends T
  ? T
  : T extends string | number | boolean | null | undefined
    ? T
    : { readonly [Name in keyof T]: Serializable<T[Name]> | (undefined extends T[Name] ? undefined : never) }

/**
 * The schema fields that correspond to the interface `T`. Used for groups of arguments that several operations share.
 */
export type FieldsOf<T> = {
  readonly [Name in keyof T & string as undefined extends T[Name] ? `${Name}?` : Name]-?: Schema<
    Exclude<T[Name], undefined>
  >
}

export const string: Schema<string> = { type: 'string' }
/** A string that becomes part of an entry key. */
export const keyPart: Schema<string> = { ...string, maxLength: limits.keyBytes }
export const integer: Schema<number> = { type: 'integer' }
export const number: Schema<number> = { type: 'number' }
export const boolean: Schema<boolean> = { type: 'boolean' }
/** Any JSON value. */
export const anything: Schema = {}
export const jsonValue: Schema<Value> = {}

export function count(description: string, maximum?: number): Schema<number> {
  return { type: 'integer', minimum: 0, ...(maximum !== undefined && { maximum }), description }
}

export function oneOf<const T extends string>(names: readonly T[], description?: string): Schema<T> {
  return { type: 'string', enum: names, ...(description !== undefined && { description }) }
}

export function listOf<T>(items: Schema<T>): Schema<readonly T[]> {
  return { type: 'array', items }
}

/** An object whose keys are names of the caller's choice. */
export function mapOf<T>(values: Schema<T>, description?: string): Schema<Readonly<Record<string, T>>> {
  return { type: 'object', ...(description !== undefined && { description }), additionalProperties: values }
}

export const anyFields: Schema<Readonly<Record<string, Value>>> = mapOf(jsonValue)

/** Returns the names of the fields, without their question marks. */
export function fieldNames<F extends SchemaFields>(fields: F): (keyof ValuesOf<F> & string)[] {
  return Object.keys(fields).map((name) => name.replace(/\?$/, '') as keyof ValuesOf<F> & string)
}

export function object<F extends SchemaFields>(fields: F, description?: string): Schema<ValuesOf<F>> {
  const properties = Object.fromEntries(
    Object.entries(fields).map(([name, schema]) => [name.replace(/\?$/, ''), schema]),
  )
  const required = Object.keys(fields).filter((name) => !name.endsWith('?'))
  return {
    type: 'object',
    ...(description !== undefined && { description }),
    properties,
    required,
    additionalProperties: false,
  }
}

type Keywords = Schema & {
  readonly type?: string | readonly string[]
  readonly enum?: readonly unknown[]
  readonly minimum?: number
  readonly maximum?: number
  readonly minLength?: number
  readonly maxLength?: number
  readonly pattern?: string
  /** The first example illustrates `pattern` in error messages. */
  readonly examples?: readonly unknown[]
  readonly minItems?: number
  readonly maxItems?: number
  readonly items?: Schema
  readonly properties?: Readonly<Record<string, Schema>>
  readonly required?: readonly string[]
  /** For each field, the other fields that it requires. */
  readonly dependentRequired?: Readonly<Record<string, readonly string[]>>
  readonly additionalProperties?: boolean | Schema
}

/**
 * Throws `invalid_argument` if a value does not match its schema. Keywords that are not in `Keywords` are documentation
 * only. `name` is empty for the top-level object of arguments.
 */
export function check(schema: Schema, value: unknown, name: string = ''): void {
  const { type } = schema as Keywords
  switch (type) {
    case 'string':
      if (typeof value === 'string') return checkString(schema, value, name)
      throw invalid(name, 'must be a string')
    case 'boolean':
      if (typeof value === 'boolean') return
      throw invalid(name, 'must be true or false')
    case 'number':
    case 'integer': {
      const { minimum = -Infinity, maximum = Infinity } = schema as Keywords
      const isKind = type === 'number' ? typeof value === 'number' : Number.isSafeInteger(value)
      if (isKind && (value as number) >= minimum && (value as number) <= maximum) return
      const from = minimum === -Infinity ? '' : ` from ${minimum}`
      const requirement = `must be ${type === 'number' ? 'a number' : 'an integer'}`
      throw invalid(name, `${requirement}${from}${maximum === Infinity ? '' : ` to ${maximum}`}`)
    }
    case 'array':
      return checkList(schema, value, name)
    case 'object':
      return checkObject(schema, value, name)
    case undefined:
      return
    default: {
      const kind = value === null ? 'null' : typeof value === 'number' ? 'integer' : typeof value
      if (kind !== 'null' || !type.includes(kind)) {
        check({ ...schema, type: type.includes(kind) ? kind : type[0] }, value, name)
      }
    }
  }
}

function checkString(schema: Schema, value: string, name: string): void {
  const { enum: names, minLength = 0, maxLength = Infinity, pattern, examples = [] } = schema as Keywords
  if (names !== undefined && !names.includes(value)) throw invalid(name, `must be one of ${names.join(', ')}`)
  if (value.length < minLength || value.length > maxLength) {
    const range = minLength === 0 ? `at most ${maxLength}` : `${minLength} to ${maxLength}`
    throw invalid(name, value === '' ? 'must not be empty' : `must have ${range} characters`)
  }
  if (pattern !== undefined && !new RegExp(pattern, 'u').test(value)) {
    throw invalid(name, `must look like ${examples.join(' or ')}`)
  }
}

function checkList(schema: Schema, value: unknown, name: string): void {
  const { items = anything, minItems = 0, maxItems = Infinity } = schema as Keywords
  if (!Array.isArray(value)) throw invalid(name, 'must be a list')
  if (value.length < minItems || value.length > maxItems) {
    throw invalid(
      name,
      maxItems === Infinity ? `must have at least ${minItems} items` : `must have ${minItems} to ${maxItems} items`,
    )
  }
  // If the items have no type there is nothing to check, so skip the loop, which would build a name for each item.
  if ((items as Keywords).type === undefined) return
  for (const [at, item] of value.entries()) check(items, item, `${name}[${at}]`)
}

function checkObject(schema: Schema, value: unknown, name: string): void {
  if (typeof value !== 'object' || value === null || Array.isArray(value) || value instanceof Uint8Array)
    throw invalid(name, 'must be an object')
  const { properties = {}, required = [], dependentRequired = {}, additionalProperties = true } = schema as Keywords
  const input = value as Readonly<Record<string, unknown>>
  const prefix = name === '' ? '' : `${name}.`
  for (const field in input) {
    const fieldSchema = Object.hasOwn(properties, field) ? properties[field] : additionalProperties
    if (fieldSchema === false || fieldSchema === undefined) {
      const fields = Object.keys(properties)
      const hint = didYouMean(field, fields) || (fields.length > 0 ? ` Known: ${fields.join(', ')}` : '')
      throw invalid(prefix + field, `is not a known field${hint && `.${hint}`}`)
    }
    if (typeof fieldSchema === 'object' && fieldSchema === additionalProperties && field === '__proto__') {
      throw invalid(prefix + field, 'is not allowed as a field name')
    }
    if (fieldSchema !== true && input[field] !== undefined) check(fieldSchema, input[field], prefix + field)
  }
  // Missing fields are checked after unknown fields, because a misspelt name causes both errors and the unknown-field
  // error is more helpful.
  for (const field of required) if (input[field] === undefined) throw invalid(prefix + field, 'is missing')
  for (const field in dependentRequired)
    for (const other of dependentRequired[field] ?? [])
      if (input[field] !== undefined && input[other] === undefined) throw invalid(prefix + field, `needs ${other}`)
}

/**
 * Returns the parts of a value that match the schema, and drops the rest. Used to read replicated records, which any
 * fleet member may have written. Returns undefined if nothing matches or a required field is missing.
 */
export function parseLenient<T>(schema: Schema<T>, value: unknown): T | undefined {
  const { type, properties = {}, required = [], additionalProperties: others } = schema as Keywords
  if (type === 'object' && typeof value === 'object' && value !== null && !Array.isArray(value)) {
    const fields = Object.entries(value).flatMap(([name, field]): [string, unknown][] => {
      const fieldSchema = Object.hasOwn(properties, name) ? properties[name] : others
      const parsed = typeof fieldSchema === 'object' ? parseLenient(fieldSchema, field) : undefined
      return parsed === undefined ? [] : [[name, parsed]]
    })
    const result = Object.fromEntries(fields)
    return required.every((name) => Object.hasOwn(result, name)) ? (result as T) : undefined
  }
  try {
    check(schema, value)
    return value as T
  } catch {
    return undefined
  }
}

export function invalid(name: string, problem: string): SkeinError {
  // Truncate the name, which may come from the caller.
  const argument = name.length > maxNameLength ? `${name.slice(0, maxNameLength)}…` : name
  return new SkeinError('invalid_argument', `${argument} ${problem}`, { argument })
}

const maxNameLength = 200
