/**
 * Validates local writes against the schemas of a space. An embedded node validates the entry that a write leaves
 * (`checkValue`). A client does not have the entry, so it validates the arguments of each write (`checkOperation`).
 */
import { isReservedKey } from '../../base/reserved-keys.ts'
import { isObject } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { didYouMean } from '../../base/text/suggest.ts'
import type { Arguments } from '../types/argument-validators.ts'
import { fieldTreeOf, mergeFields, type FieldTree } from './schema-fields.ts'
import type { AnySchema, SchemasByType, SpaceSchemas } from './space-schema-types.ts'
import { invalidOption } from './write-settings.ts'

export interface Issue {
  readonly path: readonly string[]
  readonly message: string
}

const schemaTypes: readonly string[] = ['record', 'register', 'set', 'log', 'list']

/**
 * Rejects definitions from untyped callers that pass the argument of `defineSpace` instead of its result. Their rules
 * or schema would otherwise be ignored.
 */
export function checkDefinition(definition: unknown): void {
  const isValid =
    isObject(definition) &&
    !Array.isArray(definition['rules']) &&
    Object.keys(definition).every((name) => name === 'schemas' || name === 'rules' || name === 'indexes')
  if (!isValid) throw invalidOption('a space definition must be the result of defineSpace()')
  if (definition['schemas'] !== undefined) checkSchemas(definition['schemas'] as SpaceSchemas)
}

/** Rejects schemas of the wrong shape, from untyped callers. */
export function checkSchemas(schemas: SpaceSchemas): void {
  if (!isObject(schemas) || isSchema(schemas)) throw invalidOption('schemas must map key prefixes to schemas')
  for (const [prefix, declared] of Object.entries(schemas)) {
    const subject = `the schema for ${prefix === '' ? 'all keys' : `the prefix ${prefix}`}`
    if (!isSchema(declared) && !isObject(declared)) throw invalidOption(`${subject} must be a Standard Schema`)
    for (const [type, schema] of Object.entries(byType(declared))) {
      if (!schemaTypes.includes(type)) {
        const hint = didYouMean(type, schemaTypes)
        throw invalidOption(`${subject} must be for one of the types ${schemaTypes.join(', ')}, not ${type}.${hint}`)
      }
      if (!isSchema(schema)) throw invalidOption(`${subject} and the type ${type} must be a Standard Schema`)
    }
  }
}

function isSchema(value: unknown): value is AnySchema {
  return (typeof value === 'object' || typeof value === 'function') && value !== null && '~standard' in value
}

function byType(declared: AnySchema | SchemasByType = {}): SchemasByType {
  return isSchema(declared) ? { record: declared } : declared
}

function longestPrefix(schemas: SpaceSchemas, key: string): string | undefined {
  // Skein defines its own records, so no schema applies to them.
  if (isReservedKey(key)) return undefined
  let longest: string | undefined
  for (const prefix of Object.keys(schemas)) {
    if (key.startsWith(prefix) && prefix.length >= (longest?.length ?? 0)) longest = prefix
  }
  return longest
}

/** Returns the schema that applies to the entry `key` as this CRDT type. */
export function schemaFor(schemas: SpaceSchemas, key: string, type: string): AnySchema | undefined {
  const prefix = longestPrefix(schemas, key)
  if (prefix === undefined || !schemaTypes.includes(type)) return undefined
  return byType(schemas[prefix])[type as keyof SchemasByType]
}

/** Returns every schema, of any CRDT type, that applies to some key under `prefix`. */
export function schemasUnder(schemas: SpaceSchemas, prefix: string): readonly AnySchema[] {
  const enclosing = longestPrefix(schemas, prefix)
  return Object.entries(schemas)
    .filter(([other]) => other === enclosing || other.startsWith(prefix))
    .flatMap(([, declared]) => Object.values(byType(declared)) as AnySchema[])
}

/** Returns the fields that the records under `prefix` may have. Undefined if some of them have no schema. */
export function recordFieldsUnder(schemas: SpaceSchemas, prefix: string): FieldTree {
  const enclosing = longestPrefix(schemas, prefix)
  if (enclosing === undefined) return undefined
  const applicable = Object.entries(schemas).filter(([other]) => other === enclosing || other.startsWith(prefix))
  const trees = applicable.map(([, declared]) => byType(declared).record).map((schema) => schema && fieldTreeOf(schema))
  return mergeFields(trees)
}

/** Reports whether the schema of this type applies to each element, rather than to the whole value. */
export function isElementwise(type: string): boolean {
  return type === 'set' || type === 'log' || type === 'list'
}

/**
 * Throws `schema_violation` if a record, a register's value or a list of elements violates the schema. `isTolerated`
 * exempts issues of a record or register.
 */
export function checkValue(
  schema: AnySchema,
  key: string,
  type: string,
  value: unknown,
  isTolerated: (issue: Issue) => boolean = () => false,
): void {
  if (isElementwise(type) && Array.isArray(value)) {
    for (const [at, element] of value.entries()) {
      const issues = issuesOf(schema, element).map(({ path, message }) => ({ path: [String(at), ...path], message }))
      throwOnIssues(key, issues)
    }
    return
  }
  throwOnIssues(
    key,
    issuesOf(schema, value).filter((issue) => !isTolerated(issue)),
  )
}

/**
 * Throws `schema_violation` if an operation would violate the schema whatever the entry holds now. `set` on a record
 * gives only some of the fields, so issues about other fields, or about the record as a whole, are ignored.
 */
export function checkOperation(
  schemas: SpaceSchemas,
  key: string,
  type: string,
  operation: string,
  args: Arguments,
): void {
  const schema = schemaFor(schemas, key, type)
  if (schema === undefined) return
  const { fields, value, values } = args
  switch (`${type}.${operation}`) {
    case 'record.set':
      return checkValue(schema, key, type, fields, ({ path }) => !isWrittenWhole(fields, path, fieldTreeOf(schema)))
    case 'record.replace':
      return checkValue(schema, key, type, fields)
    case 'record.unset':
      checkUnsetNames(schemas, key, type, operation, args)
      return throwOnIssues(
        key,
        unsetPaths(args).flatMap((path) => issuesWithout(schema, path)),
      )
    case 'register.set':
      return checkValue(schema, key, type, value)
    case 'set.add':
    case 'log.append':
    case 'list.insert':
      return checkValue(schema, key, type, values)
  }
}

/**
 * Throws `schema_violation` if the operation unsets a field that the schema does not have. Such a write would change
 * nothing, so validating its result cannot reveal the typo.
 */
export function checkUnsetNames(
  schemas: SpaceSchemas,
  key: string,
  type: string,
  operation: string,
  args: Arguments,
): void {
  const schema = type === 'record' && operation === 'unset' ? schemaFor(schemas, key, type) : undefined
  if (schema === undefined) return
  throwOnIssues(
    key,
    unsetPaths(args).flatMap((path) => unknownFields(fieldTreeOf(schema), objectWith(path, null))),
  )
}

function unsetPaths({ paths }: Arguments): readonly (readonly string[])[] {
  return Array.isArray(paths) ? paths.map((path: unknown) => [path].flat().map(String)) : []
}

/** Returns nested objects that hold `leaf` at `path`, and nothing else. */
function objectWith(path: readonly string[], leaf: unknown): unknown {
  return path.reduceRight((inner, name) => ({ [name]: inner }), leaf)
}

/** Returns the issues that the absence of the field at `path` causes. */
function issuesWithout(schema: AnySchema, path: readonly string[]): readonly Issue[] {
  const issues = issuesOf(schema, objectWith(path.slice(0, -1), {}))
  return issues.filter(
    (issue) => issue.path.length === path.length && path.every((name, at) => name === issue.path[at]),
  )
}

/**
 * Reports whether `set(fields)` alone determines the value at `path`. It does not determine an object that the schema
 * allows there, because that is merged with the fields that the record already has.
 */
function isWrittenWhole(fields: unknown, path: readonly string[], tree: FieldTree): boolean {
  if (!isObject(fields) || tree?.size === 0) return fields !== undefined
  const [name, ...rest] = path
  if (name === undefined || !Object.hasOwn(fields, name) || fields[name] === undefined) return false
  return tree?.has(name) === false || isWrittenWhole(fields[name], rest, tree?.get(name))
}

/** Lists unknown fields first, because a misspelt name also makes the intended field appear to be missing. */
export function issuesOf(schema: AnySchema, value: unknown): readonly Issue[] {
  return [...unknownFields(fieldTreeOf(schema), value), ...validate(schema, value)]
}

function unknownFields(tree: FieldTree, value: unknown, path: readonly string[] = []): readonly Issue[] {
  if (tree === undefined || tree.size === 0 || !isObject(value)) return []
  return Object.entries(value).flatMap(([name, field]) => {
    if (field === undefined) return []
    if (tree.has(name)) return unknownFields(tree.get(name), field, [...path, name])
    return [{ path: [...path, name], message: `not a field of the schema.${suggestField(name, [...tree.keys()])}` }]
  })
}

/** Returns a sentence, with a leading space, that suggests the nearest field or else lists them all. */
export function suggestField(name: string, fields: readonly string[]): string {
  return didYouMean(name, fields) || ` Known: ${fields.join(', ')}`
}

function validate(schema: AnySchema, value: unknown): readonly Issue[] {
  const outcome = schema['~standard'].validate(value)
  if (outcome instanceof Promise) {
    outcome.catch(() => undefined)
    throw invalidOption('schema: validation must be synchronous, because writes are')
  }
  const { issues } = outcome
  if (issues?.length === 0) return [{ path: [], message: 'the value does not match the schema' }]
  return (issues ?? []).map(({ path = [], message }) => ({
    path: Array.from(path, (part) => String(typeof part === 'object' ? part.key : part)),
    message,
  }))
}

function throwOnIssues(key: string, issues: readonly Issue[]): void {
  const [first] = issues
  if (first === undefined) return
  const where = first.path.length === 0 ? key : `${key}: ${first.path.join('.')}`
  throw new SkeinError('schema_violation', `${where}: ${first.message}`, { key, issues })
}
