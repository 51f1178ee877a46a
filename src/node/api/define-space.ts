/**
 * Space definitions: schemas and conflict rules. A schema describes entry values, using any library that supports
 * Standard Schema (zod, valibot, arktype). It types the handles and rejects local writes that violate it. It never
 * rejects writes from other nodes, because the replica would then diverge permanently. Rules raise conflicts that
 * merging cannot resolve.
 */
import { isDeepStrictEqual } from 'node:util'
import { SkeinError } from '../../base/errors.ts'
import { checkOptions } from '../../base/check-options.ts'
import type { EscalationDeclaration } from '../../conflicts/resolve/escalation-policy.ts'
import { declareRules, type RuleDeclaration, type RuleSet } from '../../conflicts/rule-set.ts'
import type { AnySchema, SpaceSchemas } from '../../crdt/handles/space-schema-types.ts'

export interface SpaceDefinition<Schemas extends SpaceSchemas = SpaceSchemas> {
  readonly schema?: Schemas
  /** Stored with the space and replicated. */
  readonly rules?: RuleSet
}

/**
 * The rules of a space, and the escalation policy for the conflicts that they detect. The highest version applies
 * fleet-wide.
 */
interface RuleOptions extends EscalationDeclaration {
  readonly rules?: readonly RuleDeclaration[]
  /** Starts at 1. Increment it whenever the rules change. */
  readonly version?: number
}

/** `schema` is one schema for the space's records, or an object with schemas by type. */
export function defineSpace<Schema extends AnySchema>(
  definition: { readonly schema: Schema } & RuleOptions,
): SpaceDefinition<{ readonly record: Schema }>
export function defineSpace<Schemas extends SpaceSchemas>(
  definition: { readonly schema: Schemas } & RuleOptions,
): SpaceDefinition<Schemas>
export function defineSpace(definition: RuleOptions & { readonly schema?: undefined }): SpaceDefinition
export function defineSpace(
  definition: { readonly schema?: AnySchema | SpaceSchemas | undefined } & RuleOptions,
): SpaceDefinition {
  const allowed = ['schema', 'rules', 'version', 'approvers', 'due', 'policies'] as const
  const { schema, rules, version, approvers, due, policies } = checkOptions(definition, allowed)
  for (const [name, value] of Object.entries({ version, approvers, due, policies })) {
    if (rules !== undefined || value === undefined) continue
    throw new SkeinError('invalid_argument', `${name} can only be set together with rules`)
  }
  const policy = { ...(approvers && { approvers }), ...(due && { due }), ...(policies && { policies }) }
  const declared = rules === undefined ? {} : { rules: declareRules(rules, version, policy) }
  return schema === undefined ? declared : { schema: normalizeSchemas(schema), ...declared }
}

/** Rejects definitions from untyped callers that pass the argument of `defineSpace` instead of its result. */
export function checkDefinition(definition: SpaceDefinition): void {
  const isValid =
    typeof definition === 'object' &&
    definition !== null &&
    !isSchema(definition.schema) &&
    !Array.isArray(definition.rules) &&
    Object.keys(definition).every((name) => name === 'schema' || name === 'rules')
  if (!isValid) throw new SkeinError('invalid_argument', 'a space definition must be the result of defineSpace()')
}

function normalizeSchemas(schema: AnySchema | SpaceSchemas): SpaceSchemas {
  const schemas = isSchema(schema) ? { record: schema } : schema
  for (const [type, candidate] of Object.entries(schemas)) {
    if (!(type in elementwise)) {
      throw new SkeinError(
        'invalid_argument',
        `schema: type ${type} does not support a schema; use record, register, set, log or list`,
      )
    }
    if (!isSchema(candidate))
      throw new SkeinError('invalid_argument', `schema: the schema for ${type} must be a Standard Schema`)
  }
  return schemas
}

/**
 * True for the types whose schema applies to each element separately. For those types, a write validates only the
 * elements that it writes.
 */
export const elementwise: Readonly<Record<string, boolean>> = {
  record: false,
  register: false,
  set: true,
  log: true,
  list: true,
}

function isSchema(value: unknown): value is AnySchema {
  return (typeof value === 'object' || typeof value === 'function') && value !== null && '~standard' in value
}

/**
 * Throws `schema_violation`, with the path, if the resulting value or a written element violates the schema. A
 * violation that the entry already had before the write is tolerated. To detect that case, `before` returns the entry's
 * previous value.
 */
export function checkSchema(
  schemas: SpaceSchemas,
  type: string,
  key: string,
  value: unknown,
  before?: () => unknown,
): void {
  const schema = schemas[type as keyof SpaceSchemas]
  if (schema === undefined) return
  if (elementwise[type] === true && Array.isArray(value)) {
    for (const [at, element] of value.entries()) throwOnIssues(key, issuesOf(schema, element, [at]))
    return
  }
  const issues = issuesOf(schema, value)
  if (issues.length === 0 || before === undefined) return throwOnIssues(key, issues)
  const existing = before()
  const old = issuesOf(schema, existing)
  // An issue is old if the previous value had the same issue and the offending field is unchanged. An issue without a
  // path, such as an unknown field, concerns the whole record, so there is no field to compare.
  const isOld = ({ path, message }: Issue): boolean =>
    (path.length === 0 || isDeepStrictEqual(partAt(value, path), partAt(existing, path))) &&
    old.some((oldIssue) => oldIssue.message === message && isDeepStrictEqual(oldIssue.path, path))
  throwOnIssues(
    key,
    issues.filter((issue) => !isOld(issue)),
  )
}

function partAt(value: unknown, path: readonly string[]): unknown {
  return path.reduce((part, name) => (part as Readonly<Record<string, unknown>> | null | undefined)?.[name], value)
}

interface Issue {
  readonly path: readonly string[]
  readonly message: string
}

function issuesOf(schema: AnySchema, value: unknown, prefix: readonly PropertyKey[] = []): readonly Issue[] {
  const outcome = schema['~standard'].validate(value)
  if (outcome instanceof Promise) {
    outcome.catch(() => undefined)
    throw new SkeinError('invalid_argument', 'schema: validation must be synchronous, because writes are')
  }
  const { issues } = outcome
  if (issues?.length === 0) return [{ path: [], message: 'the value does not match the schema' }]
  return (issues ?? []).map((issue) => ({
    path: [...prefix, ...(issue.path ?? []).map((part) => (typeof part === 'object' ? part.key : part))].map(String),
    message: issue.message,
  }))
}

function throwOnIssues(key: string, issues: readonly Issue[]): void {
  const [first] = issues
  if (first === undefined) return
  const where = first.path.length === 0 ? key : `${key}: ${first.path.join('.')}`
  throw new SkeinError('schema_violation', `${where}: ${first.message}`, { key, issues })
}
