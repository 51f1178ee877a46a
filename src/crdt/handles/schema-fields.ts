/**
 * Finds the field names of a schema at run time. Standard Schema exposes only a `validate` function, and most
 * validators ignore unknown fields, so the names come from the schema's JSON Schema, if its library provides one.
 */
import { asFields, asList, isObject } from '../../base/encoding/value.ts'
import type { AnySchema } from './space-schema-types.ts'

/**
 * The fields of an object, each with its own fields. Empty for a value that cannot be an object. Undefined if any name
 * is allowed, or if the names are unknown.
 */
export type FieldTree = ReadonlyMap<string, FieldTree> | undefined

const trees = new WeakMap<AnySchema, FieldTree>()

export function fieldTreeOf(schema: AnySchema): FieldTree {
  if (!trees.has(schema)) trees.set(schema, parseFields(jsonSchemaOf(schema)))
  return trees.get(schema)
}

function jsonSchemaOf(schema: AnySchema): unknown {
  try {
    // Without this option, zod rejects a whole schema if one of its fields, such as a Uint8Array, has no JSON form.
    const libraryOptions = { unrepresentable: 'any' }
    return schema['~standard'].jsonSchema?.input({ target: 'draft-2020-12', libraryOptions })
  } catch {
    // The library cannot express this schema as JSON Schema.
    return undefined
  }
}

function parseFields(jsonSchema: unknown): FieldTree {
  const { type, properties, additionalProperties, patternProperties, anyOf, oneOf, allOf } = asFields(jsonSchema)
  const branches = [anyOf, oneOf, allOf].flatMap((list) => asList(list)).map(parseFields)
  if (isObject(properties)) {
    // JSON Schema allows other fields unless `additionalProperties` is false. Here they are allowed only if the schema
    // says so explicitly, because the TypeScript type does not have them either.
    if ((additionalProperties ?? false) !== false || patternProperties !== undefined) return undefined
    const own = new Map(Object.entries(properties).map(([name, field]) => [name, parseFields(field)]))
    return mergeFields([own, ...branches])
  }
  if (branches.length > 0) return mergeFields(branches)
  return type === undefined || [type].flat().includes('object') ? undefined : new Map()
}

/** Returns the fields that at least one of the trees allows. */
export function mergeFields(alternatives: readonly FieldTree[]): FieldTree {
  const merged = new Map<string, FieldTree>()
  for (const tree of alternatives) {
    if (tree === undefined) return undefined
    for (const [name, fields] of tree)
      merged.set(name, merged.has(name) ? mergeFields([merged.get(name), fields]) : fields)
  }
  return merged
}
