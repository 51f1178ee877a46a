/**
 * Converts between the value of a LangGraph item, which is any JSON object, and the fields that a record can hold. A
 * part that a record cannot hold becomes one string, so that it merges and is picked as a whole:
 *
 *   JSON [skein:json]                              if that fits into a field
 *   BEGINNING… [skein:long N characters, DIGEST]   otherwise. long-values.ts stores the JSON under its digest
 *
 * `clients/python/skein_client/_store_values.py` is the same in Python.
 */
import { fromForeignJson, isObject, jsonOf, limits } from '@skein/core/base'
import { utf8Length } from '@skein/core/primitives'
import { sha256Of } from './chunked-strings.ts'
import type { Texts } from './long-values.ts'

export type ItemValue = Record<string, unknown>

const inlineSuffix = ' [skein:json]'
const longSuffix = /… \[skein:long \d+ characters, ([0-9a-f]{64})\]$/
/** The only field of an item whose value is converted as a whole. */
const wholeField = '[skein:value]'

/** Other readers of the memory, and its keyword search, see this much of a long value. */
const previewCharacters = 2_000
/** With its embeddings and its annotation, a value of this size fits into `limits.deltaBytes`. */
const maxValueBytes = 700_000
/** A write can replace this many fields by as many others, within `limits.deltaWrites`. */
const maxFields = 4_000
/** Leaves room within `limits.valueDepth` for the levels of a request. */
const maxDepth = 24
/** Leaves room within `limits.pathBytes` for the name `value`. */
const maxPathBytes = limits.pathBytes - 16
/** More than the encoding of any number, or the header of any other value. */
const headerBytes = 16

interface Stored {
  readonly value: unknown
  readonly sizeBytes: number
  readonly fields: number
  readonly texts: readonly (readonly [digest: string, text: string])[]
}

/** Returns the fields to store, and the long texts to which they refer. `value` must be JSON data. */
export async function encodeItem(value: ItemValue): Promise<{ readonly fields: ItemValue; readonly texts: Texts }> {
  const stored = await encode(value, 0, 0)
  const fields = isObject(stored.value) ? stored.value : { [wholeField]: stored.value }
  return { fields, texts: new Map(stored.texts) }
}

async function encode(value: unknown, depth: number, pathBytes: number): Promise<Stored> {
  const stored = isObject(value) ? await encodeFields(value, depth, pathBytes) : encodeLeaf(value, depth, pathBytes)
  if (stored !== undefined) return stored
  const json = JSON.stringify(jsonOf(value))
  const inline = json + inlineSuffix
  if (sizeOf(inline, 0) <= limits.valueBytes) return storedLeaf(inline, pathBytes, [])
  const digest = await sha256Of(json)
  const text = typeof value === 'string' ? value : json
  const preview = text.slice(0, previewCharacters).toWellFormed()
  return storedLeaf(`${preview}… [skein:long ${text.length} characters, ${digest}]`, pathBytes, [[digest, json]])
}

async function encodeFields(value: ItemValue, depth: number, pathBytes: number): Promise<Stored | undefined> {
  const names = Object.keys(value)
  const pathTo = (name: string): number => pathBytes + utf8Length(name) + 3
  const isStorable = (name: string): boolean => isName(name) && name !== wholeField && pathTo(name) <= maxPathBytes
  if (depth >= maxDepth || names.length > maxFields || !names.every(isStorable)) return undefined
  if (names.length === 0) return storedLeaf(value, pathBytes, [])
  const parts = await Promise.all(names.map((name) => encode(value[name], depth + 1, pathTo(name))))
  const sizeBytes = parts.reduce((sum, part) => sum + part.sizeBytes, 0)
  const fields = parts.reduce((sum, part) => sum + part.fields, 0)
  if (sizeBytes > maxValueBytes || fields > maxFields) return undefined
  const stored = Object.fromEntries(names.map((name, at) => [name, parts[at]?.value]))
  return { value: stored, sizeBytes, fields, texts: parts.flatMap(({ texts }) => texts) }
}

function encodeLeaf(value: unknown, depth: number, pathBytes: number): Stored | undefined {
  const isAmbiguous = typeof value === 'string' && (value.endsWith(inlineSuffix) || longDigestOf(value) !== undefined)
  return isAmbiguous || sizeOf(value, depth) > limits.valueBytes ? undefined : storedLeaf(value, pathBytes, [])
}

function storedLeaf(value: unknown, pathBytes: number, texts: Stored['texts']): Stored {
  return { value, sizeBytes: sizeOf(value, 0) + pathBytes + headerBytes, fields: 1, texts }
}

/** Returns an upper bound of a value's bytes in a field and in a request, or infinity if a field cannot hold it. */
function sizeOf(value: unknown, depth: number): number {
  if (typeof value === 'string') return value.isWellFormed() ? utf8Length(JSON.stringify(value)) + 3 : Infinity
  if (typeof value !== 'object' || value === null) return headerBytes
  if (depth >= maxDepth || (!Array.isArray(value) && !Object.keys(value).every(isName))) return Infinity
  const parts: readonly unknown[] = Array.isArray(value) ? value : Object.entries(value).flat()
  return parts.reduce((sum: number, part) => sum + Math.max(headerBytes, sizeOf(part, depth + 1)), headerBytes)
}

function isName(name: string): boolean {
  return name !== '__proto__' && name.isWellFormed()
}

/** Returns the digest of the long text to which a stored field refers. */
export function longDigestOf(field: unknown): string | undefined {
  return typeof field === 'string' ? longSuffix.exec(field.slice(-128))?.[1] : undefined
}

/** Inverts `encodeItem`. */
export async function decodeItem(fields: ItemValue, read: (digest: string) => Promise<string>): Promise<ItemValue> {
  const decode = async (field: unknown): Promise<unknown> => {
    const digest = longDigestOf(field)
    if (digest !== undefined) return parse(await read(digest), field)
    if (typeof field === 'string' && field.endsWith(inlineSuffix))
      return parse(field.slice(0, -inlineSuffix.length), field)
    if (!isObject(field)) return field
    const entries: [string, unknown][] = []
    for (const [name, part] of Object.entries(field)) entries.push([name, await decode(part)])
    return Object.fromEntries(entries)
  }
  // The whole value has other fields beside it if a concurrent writer has changed them.
  const { [wholeField]: whole, ...others } = (await decode(fields)) as ItemValue
  return isObject(whole) ? { ...whole, ...others } : others
}

/** Any client can write a string that only looks converted. It is returned as it is. */
function parse(json: string, otherwise: unknown): unknown {
  try {
    return fromForeignJson<unknown>(JSON.parse(json))
  } catch {
    return otherwise
  }
}

/** Returns the order of a value's fields, which a record does not keep: the value with 0 for each part without fields. */
export function shapeOf(value: unknown): unknown {
  if (isObject(value)) return Object.fromEntries(Object.entries(value).map(([name, part]) => [name, shapeOf(part)]))
  const items = Array.isArray(value) ? value.map(shapeOf) : []
  return items.every((item) => item === 0) ? 0 : items
}

/** Orders the fields of a value as in a shape. After a merge they may differ, and the other fields then come last. */
export function withShape<T>(value: T, shape: unknown): T {
  if (Array.isArray(value) && Array.isArray(shape))
    return value.map((item: unknown, at) => withShape(item, shape[at])) as T
  if (!isObject(value) || !isObject(shape)) return value
  const names = [...new Set([...Object.keys(shape), ...Object.keys(value)])].filter((name) =>
    Object.hasOwn(value, name),
  )
  return Object.fromEntries(names.map((name) => [name, withShape(value[name], shape[name])])) as T
}
