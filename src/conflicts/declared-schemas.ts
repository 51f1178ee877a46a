/**
 * The schemas of a space, by key prefix. They replicate as the cells of a system entry, one for each prefix, so that a
 * declaration affects neither other prefixes nor the rule set. Each is in force as a `schema` rule.
 *
 * A declaration replaces the schema of its prefix, unless it has a lower version or was itself replaced before. An
 * edited schema thus takes effect without a new version, and an old program that restarts does not bring its own back.
 */
import { compareUtf8, binaryString } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { digestOf } from '../base/encoding/value-digest.ts'
import { asFields, asList, isObject, isStringArray, type Fields, type Value } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { isReservedKey, reservedPrefix, systemTypes } from '../base/reserved-keys.ts'
import { invalid } from '../base/schema.ts'
import { didYouMean, suggestField } from '../base/text/suggest.ts'
import { compareSiblings, type Path, type Siblings } from '../crdt/cell-model-and-merge.ts'
import type { Entry } from '../crdt/change-set.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import { schemaTypes, schemaViolation } from '../handles/schema-validation.ts'
import type { Arguments } from '../crdt/argument-validators.ts'
import { valueOf, valueOfPath } from '../crdt/type-helpers/cell-helpers.ts'
import { probeField, record } from '../crdt/types/record.ts'
import { JsonSchema, compileBudget, type FieldLookup } from './rules/json-schema-subset.ts'
import { plainRule, type ConflictRule } from './rules/rule-interface.ts'
import type { StepBudget } from './rules/safe-regex-matcher.ts'
import { recordViolation, schema as schemaKind, type TypeSchemas } from './rules/schema.ts'

export interface PrefixSchema {
  readonly prefix: string
  readonly version: number
  /** JSON Schemas by the name of a CRDT type. Empty if the keys under the prefix have no schema. */
  readonly types: Fields
  readonly compiled: TypeSchemas
  readonly digest: string
  readonly sizeBytes: number
  /** The digests of the other schemas that the prefix has had under this version, the newest first. */
  readonly replaced: readonly string[]
}

const maxReplaced = 64
/** Of all schemas of a space: 16 MB, which is about 10,000 fields, or 100 of the largest of zod's patterns. */
const maxCompiledSize = 131_072

export class DeclaredSchemas {
  /** The longest prefix first. */
  readonly all: readonly PrefixSchema[]

  constructor(all: readonly PrefixSchema[] = []) {
    this.all = all.toSorted((a, b) => b.prefix.length - a.prefix.length || compareUtf8(a.prefix, b.prefix))
  }

  /** Low severity, because a new required field makes every existing record a conflict. */
  rules(): readonly ConflictRule[] {
    return this.all
      .filter(({ compiled }) => compiled.size > 0)
      .map(({ prefix, digest, compiled }) => ({
        ...plainRule(schemaKind),
        severity: 'low',
        prefix,
        except: this.all.flatMap((other) =>
          other.prefix !== prefix && other.prefix.startsWith(prefix) ? other.prefix : [],
        ),
        settings: { digest },
        schemas: compiled,
      }))
  }

  #longest(key: string): PrefixSchema | undefined {
    return isReservedKey(key) ? undefined : this.all.find(({ prefix }) => key.startsWith(prefix))
  }

  /** Reports whether some declaration applies to every key under `prefix`. */
  covers(prefix: string): boolean {
    return this.#longest(prefix) !== undefined
  }

  /** Returns the declarations that apply to some key under `prefix`. */
  under(prefix: string): readonly PrefixSchema[] {
    const enclosing = this.#longest(prefix)
    return this.all.filter((each) => each === enclosing || each.prefix.startsWith(prefix))
  }

  /** Describes how the record of an entry violates its schema, if it does. */
  violationOf(entry: Entry): string | undefined {
    return recordViolation(entry, this.#longest(entry.key)?.compiled.get(record.name))
  }

  /** Looks up a dotted field in the schemas of the records under `prefix`. */
  lookUp(prefix: string, field: string): FieldLookup {
    if (!this.covers(prefix)) return { kind: 'open' }
    return lookUpInAny(
      this.under(prefix).map(({ compiled }) => compiled.get(record.name)),
      field.split('.'),
    )
  }

  lists(prefix: string, field: string): boolean {
    return this.lookUp(prefix, field).kind === 'listed'
  }

  /** Rejects a field that no schema of the records under `prefix` has. A query for it would silently match nothing. */
  checkFields(prefix: string, argument: string, fields: readonly string[]): void {
    for (const field of fields) {
      const found = this.lookUp(prefix, field)
      if (found.kind !== 'unknown') continue
      const keys = prefix === '' ? 'the records' : `the prefix ${prefix}`
      const hint = suggestField(field.split('.')[found.depth] as string, found.known)
      throw invalid(argument, `must name a field of the schema for ${keys}, not ${field}.${hint}`)
    }
  }

  /**
   * Throws `schema_violation` if neither the record nor its schema has a field that is to be unset. Such a write would
   * change nothing, so checking its result cannot reveal the typo.
   */
  checkUnset(key: string, { unset, paths = unset }: Arguments, entry: () => Entry): void {
    if (paths === undefined) return
    const ofRecords = this.#longest(key)?.compiled.get(record.name)
    for (const names of ofRecords === undefined ? [] : asList(paths)) {
      const path: unknown = [names].flat()
      // The operation itself rejects a malformed path.
      if (!isStringArray(path)) continue
      const found = ofRecords?.lookUp(path)
      if (found?.kind !== 'unknown' || probeField(entry().cells(record.id), path) !== undefined) continue
      const message = `not a field of the schema.${suggestField(path[found.depth] as string, found.known)}`
      throw schemaViolation(key, [{ path: path.slice(0, found.depth + 1), message }]) as SkeinError
    }
  }

  /** Compares declarations with the schemas in force, without compiling any. */
  compare<Next extends Declaration>(declared: readonly Next[]): SchemaPlan<Next> {
    const changes: Next[] = []
    const superseded: string[] = []
    for (const next of declared) {
      const current = this.all.find(({ prefix }) => prefix === next.prefix)
      if (current === undefined || next.version > current.version) changes.push(next)
      else if (next.digest === current.digest) continue
      else if (next.version < current.version || current.replaced.includes(next.digest)) superseded.push(next.prefix)
      else changes.push({ ...next, replaced: [current.digest, ...current.replaced].slice(0, maxReplaced) })
    }
    return { changes, superseded }
  }

  /** Like `compare`, and returns the resulting schemas too. Throws if the space would exceed its limits. */
  plan(declared: DeclaredSchemas): SchemaPlan & { readonly schemas: DeclaredSchemas } {
    const plan = this.compare(declared.all)
    if (plan.changes.length === 0) return { ...plan, schemas: this }
    const others = this.all.filter(({ prefix }) => !plan.changes.some((next) => next.prefix === prefix))
    return { ...plan, schemas: new DeclaredSchemas(compileAll([...plan.changes, ...others])) }
  }
}

export interface SchemaPlan<Change extends Declaration = PrefixSchema> {
  readonly changes: readonly Change[]
  /** The prefixes for which a newer schema stays in force. */
  readonly superseded: readonly string[]
}

export const noSchemas: DeclaredSchemas = new DeclaredSchemas()

/** Looks up a field of a value that matches one of these schemas. Undefined stands for any value. */
export function lookUpInAny(schemas: readonly (JsonSchema | undefined)[], path: readonly string[]): FieldLookup {
  const results = schemas.map((each): FieldLookup => each?.lookUp(path) ?? { kind: 'open' })
  const unknown = results.filter((result) => result.kind === 'unknown')
  if (results.some(({ kind }) => kind === 'listed')) return { kind: 'listed' }
  if (unknown.length < results.length || results.length === 0) return { kind: 'open' }
  const depth = Math.max(...unknown.map((result) => result.depth))
  return { kind: 'unknown', depth, known: unknown.flatMap((result) => (result.depth === depth ? result.known : [])) }
}

/** Validates untrusted JSON Schemas by prefix and type. Throws `invalid_argument` or `too_large`. */
export function declareSchemas(byPrefix: Fields, version: unknown = 1): DeclaredSchemas {
  return new DeclaredSchemas(compileAll(parseDeclarations(byPrefix, version)))
}

/** The cheap part of `declareSchemas`: it checks the number and the size of the schemas, but does not compile them. */
export function parseDeclarations(byPrefix: Fields, version: unknown = 1): readonly Declaration[] {
  const declared: Declaration[] = []
  for (const prefix of Object.keys(byPrefix)) {
    declared.push(parseDeclaration(prefix, version, byPrefix[prefix]))
    if (!fits(declared)) throw tooLarge()
  }
  return declared
}

type Declaration = Omit<PrefixSchema, 'compiled'>

function parseDeclaration(prefix: Value | undefined, version: unknown, types: Value | undefined): Declaration {
  if (!Number.isSafeInteger(version) || (version as number) < 1) throw invalid('version', 'must be a positive integer')
  if (typeof prefix !== 'string' || prefix.length > limits.keyBytes || isReservedKey(prefix))
    throw invalid(
      'schemas',
      `must have prefixes of at most ${limits.keyBytes} characters, and none under ${reservedPrefix}`,
    )
  if (!isObject(types)) throw invalid(`schemas.${prefix}`, 'must map types, such as record, to JSON Schemas')
  // Measure the schemas as deeply nested as they will be stored.
  const sizeBytes = encodeValue({ types }).length + encodeValue(prefix).length
  if (sizeBytes > limits.schemasBytes) throw tooLarge()
  return { prefix, version: version as number, types, digest: digestOf(types), sizeBytes, replaced: [] }
}

function compile(declaration: Declaration, budget: StepBudget): PrefixSchema {
  const label = `schemas.${declaration.prefix}`
  const compiled = Object.entries(declaration.types).map(([type, source]) => {
    if (schemaTypes.includes(type)) return [type, new JsonSchema(source, `${label}.${type}`, budget)] as const
    throw invalid(
      label,
      `must be for the types ${schemaTypes.join(', ')}, not ${type}.${didYouMean(type, schemaTypes)}`,
    )
  })
  return { ...declaration, compiled: new Map(compiled) }
}

function fits(all: readonly Declaration[]): boolean {
  return all.length <= limits.schemas && all.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0) <= limits.schemasBytes
}

function compileAll(all: readonly Declaration[]): readonly PrefixSchema[] {
  const budget = compileBudget(maxCompiledSize)
  if (!fits(all)) throw tooLarge()
  return all.map((each) => compile(each, budget))
}

function tooLarge(): SkeinError {
  const message = `a space must have schemas for at most ${limits.schemas} prefixes, with at most ${limits.schemasBytes} bytes in all`
  return new SkeinError('too_large', message)
}

/** Returns undefined for an invalid declaration, which only a faulty or newer node writes. */
function ifValid<T>(parse: () => T): T | undefined {
  try {
    return parse()
  } catch (error) {
    if (error instanceof SkeinError) return undefined
    throw error
  }
}

/** Of concurrent declarations, the highest version wins, then one that no other has replaced, then the newest. */
function readDeclaration(path: Path, siblings: Siblings): Declaration | undefined {
  const stored = siblings
    .toSorted((a, b) => compareSiblings(b, a))
    .flatMap((sibling) => {
      const { version, types, replaced } = asFields(valueOf(sibling))
      const declaration = ifValid(() => parseDeclaration(valueOfPath(path), version, types))
      const digests = asList(replaced)
        .slice(0, maxReplaced)
        .filter((digest) => typeof digest === 'string')
      return declaration === undefined ? [] : [{ ...declaration, replaced: digests }]
    })
  const highest = Math.max(...stored.map(({ version }) => version))
  const rivals = stored.filter(({ version }) => version === highest)
  const replaced = new Set(rivals.flatMap((rival) => rival.replaced))
  const winner = rivals.find(({ digest }) => !replaced.has(digest)) ?? rivals[0]
  const others = new Set([...rivals.map(({ digest }) => digest), ...replaced])
  return winner && { ...winner, replaced: [...others].filter((digest) => digest !== winner.digest) }
}

export const schemasType: CrdtType<DeclaredSchemas> = {
  id: systemTypes.schemas,
  name: 'schemas',
  merge: 'per prefix: the highest version wins, then one that no other has replaced, then the newest',
  operations: {
    declare: {
      parameters: ['changes'],
      run(_, change, { changes }) {
        for (const { prefix, version, types, replaced } of changes as readonly PrefixSchema[])
          change.put(binaryString(encodeValue(prefix)), { version, types, replaced })
      },
    },
  },
  read(cells) {
    const declared: Declaration[] = []
    // Concurrent declarations can exceed the limits. Every node then ignores the same ones.
    for (const [path, siblings] of cells.all()) {
      const declaration = readDeclaration(path, siblings)
      if (declaration !== undefined && fits([...declared, declaration])) declared.push(declaration)
    }
    const budget = compileBudget(maxCompiledSize)
    // The keys of a schema that this node cannot compile have none, rather than that of a shorter prefix.
    const all = declared.map((each) => ifValid(() => compile(each, budget)) ?? { ...each, compiled: new Map() })
    return { value: new DeclaredSchemas(all), concurrent: [] }
  },
}
