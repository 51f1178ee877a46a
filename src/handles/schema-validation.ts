/**
 * Runs the Standard Schemas of a definition on the writes of its own program, for the checks that the replicated JSON
 * Schemas lack, such as refinements. An embedded node validates the entry that a write leaves (`checkValue`). A client
 * does not have the entry, so it validates the arguments of each write (`checkOperation`).
 */
import { warnOnce } from '../base/async/warn-once.ts'
import { isReservedKey } from '../base/reserved-keys.ts'
import { equalBytes } from '../base/encoding/bytes.ts'
import { isObject, valueAt } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { didYouMean } from '../base/text/suggest.ts'
import type { Arguments } from '../crdt/argument-validators.ts'
import type { AnySchema, SchemasByType, SpaceSchemas } from './space-schema-types.ts'
import { invalidOption } from './write-settings.ts'

interface Issue {
  readonly path: readonly string[]
  readonly message: string
}

export const schemaTypes: readonly string[] = ['record', 'register', 'set', 'log', 'list']
const maxIssuesInMessage = 3

/**
 * Rejects definitions from untyped callers that pass the argument of `defineSpace` instead of its result. Their rules
 * or schema would otherwise be ignored.
 */
export function checkDefinition(definition: unknown): void {
  const isValid =
    isObject(definition) &&
    !Array.isArray(definition['rules']) &&
    (definition['schemas'] === undefined) === (definition['jsonSchemas'] === undefined) &&
    Object.keys(definition).every((name) => ['schemas', 'jsonSchemas', 'rules', 'indexes'].includes(name))
  if (!isValid) throw invalidOption('a space definition must be the result of defineSpace()')
}

/** Rejects schemas of the wrong shape, from untyped callers. */
export function checkSchemas(schemas: SpaceSchemas): void {
  if (!isObject(schemas) || isSchema(schemas)) throw invalidOption('schemas must map key prefixes to schemas')
  for (const [prefix, declared] of Object.entries(schemas)) {
    const subject = `the schema for ${keysLabel(prefix)}`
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

export function byType(declared: AnySchema | SchemasByType = {}): SchemasByType {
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

/** Reports whether the schema of this type applies to each element, rather than to the whole value. */
export function isElementwise(type: string): boolean {
  return type === 'set' || type === 'log' || type === 'list'
}

/**
 * Throws `schema_violation` if a record, a register's value or a list of elements violates the schema. `previous` returns
 * the record as it was, if it existed.
 */
export function checkValue(
  schema: AnySchema,
  key: string,
  type: string,
  value: unknown,
  previous: () => unknown = () => undefined,
): void {
  const issuesOf = (each: unknown): readonly Issue[] => validate(schema, each)
  if (!isElementwise(type) || !Array.isArray(value))
    return throwOnIssues(
      key,
      newIssues(value, previous, issuesOf, ({ message }) => message),
    )
  for (const [at, element] of value.entries())
    throwOnIssues(
      key,
      issuesOf(element).map(({ path, message }) => ({ path: [String(at), ...path], message })),
    )
}

/**
 * Returns the issues of `value` that a write has added, so that an invalid record can be repaired field by field. An
 * issue is old if the previous value had one of the same kind there, and the offending field is unchanged. An issue
 * without a path concerns the whole record, so there is no field to compare.
 */
export function newIssues<T, Found extends Pick<Issue, 'path'>>(
  value: T,
  readPrevious: () => T | undefined,
  issuesOf: (value: T) => readonly Found[],
  kindOf: (issue: Found) => string,
): readonly Found[] {
  const issues = issuesOf(value)
  const previous = issues.length === 0 ? undefined : readPrevious()
  if (previous === undefined) return issues
  const nameOf = (issue: Found): string => JSON.stringify([kindOf(issue), issue.path])
  const old = new Set(issuesOf(previous).map(nameOf))
  const isUnchanged = ({ path }: Found): boolean =>
    path.length === 0 || equalValues(valueAt(value, path) ?? null, valueAt(previous, path) ?? null)
  // Deleting an old issue compares its field only once, however many schemas have reported it.
  const tolerated = new Set(issues.filter((issue) => old.delete(nameOf(issue)) && isUnchanged(issue)).map(nameOf))
  return issues.filter((issue) => !tolerated.has(nameOf(issue)))
}

/**
 * Throws `schema_violation` if an operation would violate the schema whatever the entry holds now. `set` on a record
 * merges objects with those that the record has, so only the issues of the other values that it writes count.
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
      return throwOnIssues(
        key,
        validate(schema, args['unset'] === undefined ? fields : withoutRemoved(fields)).filter(({ path }) =>
          isWrittenWhole(fields, path, args['exact'] === true),
        ),
      )
    case 'record.replace':
      return checkValue(schema, key, type, fields)
    case 'register.set':
      return checkValue(schema, key, type, value)
    case 'set.add':
    case 'log.append':
    case 'list.append':
    case 'list.insert':
      return checkValue(schema, key, type, values)
  }
}

function withoutRemoved(fields: unknown): unknown {
  if (!isObject(fields)) return fields
  const kept = Object.entries(fields).filter(([, field]) => field !== undefined)
  return Object.fromEntries(kept.map(([name, field]) => [name, withoutRemoved(field)]))
}

function isWrittenWhole(fields: unknown, [name, ...rest]: readonly string[], isExact: boolean): boolean {
  if (!isObject(fields)) return fields !== undefined
  const field = name === undefined ? undefined : valueAt(fields, [name])
  return isExact ? field !== undefined : isWrittenWhole(field, rest, false)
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
  const error = schemaViolation(key, issues)
  if (error !== undefined) throw error
}

export function issueText({ path, message }: Issue): string {
  return path.length === 0 ? message : `${path.join('.')}: ${message}`
}

/** Returns undefined if there are no issues. The message has the first few, so that one retry can correct them. */
export function schemaViolation(key: string, issues: readonly Issue[]): SkeinError | undefined {
  if (issues.length === 0) return undefined
  const message = `${key}: ${issues.slice(0, maxIssuesInMessage).map(issueText).join('; ')}`
  return new SkeinError('schema_violation', message, { key, issues })
}

/** Warns that a program's schemas for these prefixes were not declared, because the space has newer ones. */
export function warnOfSuperseded(space: string, prefixes: readonly string[]): void {
  for (const prefix of prefixes) {
    const message = `space ${space} has a newer schema for ${keysLabel(prefix)}, which stays in force. To go back to this program's schema, increase \`version\` in defineSpace`
    warnOnce(message, 'schema_superseded')
  }
}

export function keysLabel(prefix: string): string {
  return prefix === '' ? 'all keys' : `the prefix ${prefix}`
}

/** Compares two values without encoding them, since a client does not load the encoder. */
export function equalValues(a: unknown, b: unknown): boolean {
  if (a instanceof Uint8Array && b instanceof Uint8Array) return equalBytes(a, b)
  if (Array.isArray(a) && Array.isArray(b))
    return a.length === b.length && a.every((each, at) => equalValues(each, b[at]))
  if (!isObject(a) || !isObject(b)) return a === b || Object.is(a, b)
  const names = Object.keys(a)
  return (
    names.length === Object.keys(b).length &&
    names.every((name) => Object.hasOwn(b, name) && equalValues(a[name], b[name]))
  )
}
