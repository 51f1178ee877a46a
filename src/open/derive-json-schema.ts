/**
 * Derives the JSON Schema that nodes enforce from a Standard Schema, through its library's Standard JSON Schema export.
 * A check that nodes cannot make is left out and reported. An object that lists its fields allows no others, unless it
 * says so explicitly, because its TypeScript type does not have them either.
 */
import { asFields, asList, asString, isObject, type Fields, type Value } from '../base/encoding/value.ts'
import { annotations, referenceTo } from '../conflicts/rules/json-schema-subset.ts'
import { parsePattern } from '../conflicts/rules/safe-regex-matcher.ts'
import type { AnySchema } from '../handles/space-schema-types.ts'

interface DerivedSchema {
  /** Undefined if the library exports none. */
  readonly jsonSchema: Value | undefined
  /** The checks that the JSON Schema lacks, such as "a refinement of owner.name". */
  readonly omitted: readonly string[]
}

/** Marks, in an exported schema, the checks that the export could not express. */
const omittedKey = 'x-skein-omitted'

const copiedKeywords: readonly string[] =
  'type const enum minimum maximum exclusiveMinimum exclusiveMaximum multipleOf minLength maxLength minItems maxItems'.split(
    ' ',
  )

export function deriveJsonSchema(schema: AnySchema): DerivedSchema {
  const exported = exportJsonSchema(schema)
  if (!isObject(exported))
    return { jsonSchema: undefined, omitted: ['all, because its library exports no JSON Schema for it'] }
  const derivation = new Derivation(exported)
  const root = derivation.convert(exported, [], true)
  const definitions = Object.entries(asFields(exported['$defs'])).map(
    ([name, each]) => [name, derivation.convert(each, [name], true)] as const,
  )
  const jsonSchema = definitions.length === 0 ? root : { ...asFields(root), $defs: Object.fromEntries(definitions) }
  return { jsonSchema, omitted: [...derivation.omitted] }
}

function exportJsonSchema({ '~standard': { vendor, jsonSchema } }: AnySchema): unknown {
  const attempt = (options: Record<string, unknown>): unknown => {
    try {
      return jsonSchema?.input({ target: 'draft-2020-12', libraryOptions: options })
    } catch {
      return undefined
    }
  }
  const whole = attempt(libraryOptions[vendor] ?? {})
  // Valibot can leave out the checks that it cannot express, but does not say which.
  const partial = whole === undefined && vendor === 'valibot' ? attempt({ errorMode: 'ignore' }) : undefined
  return isObject(partial) ? { ...partial, [omittedKey]: 'those that Valibot cannot export' } : whole
}

/** By default, zod silently drops refinements and the flags of patterns, and both libraries throw for other checks. */
const libraryOptions: Readonly<Record<string, Record<string, unknown>>> = {
  zod: { unrepresentable: 'any', override: markZodOmissions },
  arktype: { fallback: ({ base }: { readonly base: object }) => ({ ...base, [omittedKey]: 'a refinement' }) },
}

interface ZodDefinition {
  readonly type?: string
  readonly check?: string
  readonly pattern?: RegExp
  readonly protocol?: RegExp
  readonly hostname?: RegExp
  readonly checks?: readonly ZodPart[]
  readonly out?: ZodPart
}

interface ZodPart {
  readonly _zod: { readonly def: ZodDefinition }
}

function markZodOmissions({
  zodSchema,
  jsonSchema,
}: {
  zodSchema: ZodPart
  jsonSchema: Record<string, unknown>
}): void {
  const { def } = zodSchema['_zod']
  const parts = [def, ...(def.checks ?? []).map((check) => check['_zod'].def)]
  // A transformation with a schema on its output is a check, and so is a pipe between two schemas.
  const isCheckedPipe =
    def.type === 'pipe' && def.out?.['_zod'].def.type !== 'transform' && !('type' in jsonSchema && isPreprocess(def))
  if (isCheckedPipe || parts.some(({ check, protocol, hostname }) => check === 'custom' || protocol || hostname))
    jsonSchema[omittedKey] = 'a refinement'
  if (parts.some(({ pattern }) => /[imsuv]/.test(pattern?.flags ?? ''))) {
    jsonSchema[omittedKey] = 'a pattern with flags'
    delete jsonSchema['pattern']
    delete jsonSchema['allOf']
  }
}

function isPreprocess(def: ZodDefinition & { readonly in?: ZodPart }): boolean {
  return def.in?.['_zod'].def.type === 'transform'
}

class Derivation {
  readonly omitted = new Set<string>()
  readonly #root: Fields
  /** The references that are being inlined. */
  readonly #inlining = new Set<Value>()

  constructor(root: Fields) {
    this.#root = root
  }

  /**
   * `closes` is false within the parts of an intersection, each of which lists only some of the fields. Their names are
   * checked together, by the schema that combines them.
   */
  convert(source: Value, path: readonly string[], closes: boolean): Value {
    if (!isObject(source)) return source
    const omit = (what: string): void =>
      void this.omitted.add(path.length === 0 ? what : `${what} of ${path.join('.')}`)
    const parts = [...asList(source['allOf']), source['properties'], source['anyOf'] ?? source['oneOf'], source['$ref']]
    const isIntersection = parts.filter((part) => part !== undefined).length > 1
    const partsClose = closes && !isIntersection
    const inner = (each: Value, ...names: string[]): Value => this.convert(each, [...path, ...names], partsClose)
    const result: Record<string, Value> = {}
    for (const [keyword, value] of Object.entries(source)) {
      if (value === undefined || annotations.includes(keyword) || keyword === '$defs') continue
      if (copiedKeywords.includes(keyword)) result[keyword] = value
      else if (keyword === omittedKey) omit(asString(value) ?? 'a check')
      else if (keyword === 'required') result[keyword] = asList(value).map(String).sort()
      else if (keyword === 'properties')
        result[keyword] = Object.fromEntries(
          Object.entries(asFields(value)).map(([name, each]) => [name, inner(each, name)]),
        )
      else if (keyword === 'propertyNames' || keyword === 'additionalProperties') result[keyword] = inner(value, '*')
      else if (keyword === 'items') result[keyword] = inner(value, '*')
      else if (keyword === 'prefixItems') result[keyword] = asList(value).map((each, at) => inner(each, String(at)))
      else if (keyword === 'allOf') result[keyword] = asList(value).map((each) => inner(each))
      // Without their omitted checks, the branches of `oneOf` may overlap.
      else if (keyword === 'anyOf' || keyword === 'oneOf') result['anyOf'] = asList(value).map((each) => inner(each))
      else if (keyword === 'not' && isObject(value) && Object.keys(value).length === 0) return false
      else if (keyword === '$ref' && this.#resolve(value) !== undefined) result[keyword] = value
      else if (
        keyword === 'pattern' &&
        typeof value === 'string' &&
        parsePattern(value, { spend: () => true }) !== undefined
      )
        result[keyword] = value
      else if (keyword === 'pattern') omit('a pattern')
      else if (keyword === 'format') Object.assign(result, this.#format(source, omit))
      else if (otherAssertions.includes(keyword)) omit(`the keyword ${keyword}`)
    }
    // The fields that match `patternProperties` would count as additional.
    if ('patternProperties' in source) delete result['additionalProperties']
    const { $ref: reference, ...rest } = result
    const converted = reference === undefined || partsClose ? result : this.#inline(reference, rest, path)
    const names = closes && !('additionalProperties' in source) ? this.#listedNames(source, isIntersection) : undefined
    if (names === undefined) return converted
    const properties = {
      ...Object.fromEntries(names.map((name) => [name, true])),
      ...asFields(converted['properties']),
    }
    return { ...converted, properties, additionalProperties: false }
  }

  /** A format is checked through the pattern that comes with it, and then names that pattern in error messages. */
  #format({ format, pattern, allOf }: Fields, omit: (what: string) => void): Fields {
    const name = asString(format) ?? JSON.stringify(format)
    if (name === 'uri') return { format: name }
    if (pattern === undefined && allOf === undefined) omit(`the format ${name}`)
    return pattern === undefined || /_|^regex$|^includes$|case$/.test(name) ? {} : { title: name }
  }

  #resolve(reference: Value): Value | undefined {
    if (reference === '#') return this.#root
    return Object.entries(asFields(this.#root['$defs'])).find(([name]) => referenceTo(name) === reference)?.[1]
  }

  /** Replaces a reference with a copy of its target that allows other fields. A recursive one is followed only once. */
  #inline(reference: Value, rest: Fields, path: readonly string[]): Fields {
    if (this.#inlining.has(reference)) return { ...rest, $ref: reference }
    this.#inlining.add(reference)
    const target = this.convert(this.#resolve(reference) as Value, path, false)
    this.#inlining.delete(reference)
    return { ...rest, allOf: [...asList(rest['allOf']), target] }
  }

  /** Returns the fields that an object lists, in itself or in the parts of an intersection. Undefined if it allows any. */
  #listedNames(source: Fields, isIntersection: boolean): readonly string[] | undefined {
    const reached = new Set([source])
    for (const { allOf, anyOf, oneOf, $ref: reference } of isIntersection ? reached : []) {
      const target = reference === undefined ? undefined : this.#resolve(reference)
      for (const part of [...asList(allOf), ...asList(anyOf), ...asList(oneOf), target])
        if (isObject(part)) reached.add(part)
    }
    const parts = [...reached]
    const isOpen = parts.some(
      (part) => (part['additionalProperties'] ?? false) !== false || 'patternProperties' in part,
    )
    if (isOpen || !parts.some((part) => 'properties' in part)) return undefined
    return parts.flatMap((part) => Object.keys(asFields(part['properties'])))
  }
}

/** Keywords that assert something, but are not derived. Any other unknown keyword is metadata. */
const otherAssertions: readonly string[] =
  '$ref not if patternProperties dependentRequired dependentSchemas minProperties maxProperties uniqueItems contains unevaluatedProperties unevaluatedItems'.split(
    ' ',
  )
