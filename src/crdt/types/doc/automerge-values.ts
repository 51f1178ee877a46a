/** Converts between JSON and the values of Automerge, which has more types. */
import { compareUtf8, equalBytes } from '../../../base/encoding/bytes.ts'
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import type { Value } from '../../../base/encoding/value.ts'
import { documentMemory } from './automerge-check.ts'
import { automerge } from './automerge-library.ts'

export type PlainFields = Record<string, unknown>

/**
 * Converts a value to JSON, mapping types that JSON lacks to the nearest JSON value. Recursion is bounded by the object
 * nesting limit.
 */
export function plainValue(value: unknown): Value {
  switch (typeof value) {
    case 'string':
    case 'boolean':
      return value
    case 'number':
      return Number.isFinite(value) ? value : null
    case 'bigint':
      return Number(value)
    case 'object':
      break
    default:
      return null
  }
  if (value === null || value instanceof Uint8Array) return value
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? null : value.toISOString()
  if (value instanceof automerge().Counter) return plainValue(value.value)
  if (automerge().isImmutableString(value)) return value.val
  if (Array.isArray(value)) return value.map(plainValue)
  const fields: Record<string, Value> = {}
  for (const name of Object.keys(value).sort(compareUtf8)) {
    // Skip `__proto__`, which is unsafe as a key of a plain object. The Automerge document itself keeps the field.
    if (name !== '__proto__') fields[name] = plainValue((value as PlainFields)[name])
  }
  return fields
}

export function sameJson(value: Value, bytes: Uint8Array): boolean {
  try {
    return equalBytes(encodeValue(value), bytes)
  } catch {
    // Encoding fails for values that Automerge allows but Skein does not, such as deep nesting or ill-formed strings.
    // Treat them as different.
    return false
  }
}

export function isContainer(value: unknown): value is PlainFields | unknown[] {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array || value instanceof Date) return false
  return !(value instanceof automerge().Counter) && !automerge().isImmutableString(value)
}

/** Estimates the memory that a value occupies in a document. Each character of a text is one operation. */
export function memoryFor(value: unknown): number {
  if (typeof value === 'string') return documentMemory(0, 1 + value.length, 1, 0)
  if (!isContainer(value)) return documentMemory(0, 1, 0, 0)
  const parts = Object.values(value)
  const keyed = Array.isArray(value) ? 0 : parts.length
  return parts.reduce<number>((sum, part) => sum + memoryFor(part), documentMemory(0, 1, 1, keyed))
}

/**
 * Writes a value into an Automerge container. Integers beyond Automerge's range are written as `Float64`. Automerge
 * does not accept a `Float64` nested inside an object or array that is assigned at once, so such containers are written
 * member by member.
 */
export function put(into: PlainFields, name: string | number, value: unknown): void {
  if (isUnsafeInteger(value)) into[name] = new (automerge().Float64)(value)
  else if (isContainer(value) && containsUnsafeInteger(value)) {
    into[name] = Array.isArray(value) ? [] : {}
    for (const [key, child] of Object.entries(value))
      if (child !== undefined) put(into[name] as PlainFields, key, child)
  } else into[name] = deepCopy(value)
}

function isUnsafeInteger(value: unknown): value is number {
  return typeof value === 'number' && Number.isInteger(value) && !Number.isSafeInteger(value)
}

function containsUnsafeInteger(value: unknown): boolean {
  return isUnsafeInteger(value) || (isContainer(value) && Object.values(value).some(containsUnsafeInteger))
}

/** Returns a deep copy without undefined fields. */
function deepCopy(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value
  if (Array.isArray(value)) return value.map(deepCopy)
  const fields = value as PlainFields
  return Object.fromEntries(
    Object.keys(fields).flatMap((name) => (fields[name] === undefined ? [] : [[name, deepCopy(fields[name])]])),
  )
}
