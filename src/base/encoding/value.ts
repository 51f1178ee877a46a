/** The values that cells hold: JSON, and byte strings for the document types. */
export type Value = null | boolean | number | string | Uint8Array | readonly Value[] | Fields

export type Fields = { readonly [name: string]: Value }

export function isObject(value: unknown): value is { readonly [name: string]: Value } {
  return typeof value === 'object' && value !== null && !Array.isArray(value) && !(value instanceof Uint8Array)
}

/** Returns the value if it is an array, and an empty array otherwise. A faulty peer may have sent any value. */
export function asList(value: unknown): readonly Value[] {
  return Array.isArray(value) ? (value as readonly Value[]) : []
}

/** Returns the value if it is an object, and an empty object otherwise. */
export function asFields(value: unknown): { readonly [name: string]: Value } {
  return isObject(value) ? value : {}
}

export function asString(value: unknown): string | undefined {
  return typeof value === 'string' ? value : undefined
}

export function isStringArray(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((item) => typeof item === 'string')
}

/** Parses JSON, or returns undefined if the text is not valid JSON. */
export function tryParseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** Reports whether a value is a non-negative safe integer, such as a count or a timestamp. */
export function isNonNegativeInteger(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}

/** The approximate length of a value as text, for limits. */
export function roughSize(value: unknown): number {
  if (typeof value === 'string') return value.length
  if (typeof value !== 'object' || value === null) return 8
  if (value instanceof Uint8Array) return 16 + Math.ceil((4 * value.length) / 3)
  let size = 16
  for (const name in value) size += name.length + roughSize((value as Readonly<Record<string, unknown>>)[name])
  return size
}

/** Returns the value that these names lead to, or undefined if there is none. */
export function valueAt(value: unknown, path: readonly string[]): unknown {
  for (const name of path) {
    if (typeof value !== 'object' || value === null || !Object.hasOwn(value, name)) return undefined
    value = (value as Readonly<Record<string, unknown>>)[name]
  }
  return value
}

/**
 * Reports whether a value is a plain object, by the same rule as msgpack.ts: not an array, bytes or a
 * class instance. Plain objects from another realm are accepted.
 */
export function isFields(value: unknown): value is Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false
  const prototype: unknown = Object.getPrototypeOf(value)
  return prototype === null || prototype === Object.prototype || Object.getPrototypeOf(prototype) === null
}
