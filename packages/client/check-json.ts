/**
 * Checks that a value survives JSON encoding. Values that JSON would silently change (NaN into null, a Map into an
 * empty object) are rejected, as an embedded node would reject them.
 */
import { isObject, limits, SkeinError } from '@skein/core/base'
import { utf8Length, withValuePath } from '@skein/core/primitives'

export function checkJson(value: unknown): void {
  try {
    check(value)
  } catch (error) {
    throw withValuePath(error, value, check)
  }
}

/** Throws `too_large` for a write with a value that a node could not store. Its arguments have passed `checkJson`. */
export function checkSizes(key: string, type: string, op: string, args: Readonly<Record<string, unknown>>): void {
  if (type === 'register') checkSize(key, args['value'])
  else if (type === 'record') checkFieldSizes(key, args['fields'])
  else if (['add', 'append', 'insert'].includes(op) && Array.isArray(args['values']))
    for (const value of args['values']) checkSize(key, value)
}

/** The limit applies to each field of a record. `name` says in the error what was written. */
export function checkFieldSizes(name: string, fields: unknown): void {
  if (!isObject(fields)) return checkSize(name, fields)
  for (const field of Object.values(fields)) checkFieldSizes(name, field)
}

function checkSize(key: string, value: unknown): void {
  const [sizeBytes, limit] = [minSize(value), limits.valueBytes]
  if (sizeBytes <= limit) return
  const advice = 'cut it into smaller parts and append each to a log, or store it elsewhere and write its address'
  const message = `${key}: a value must have at most ${limit} bytes, not ${sizeBytes}: ${advice}`
  throw new SkeinError('too_large', message, { key, limit })
}

/** Returns a lower bound of the bytes that a node needs to store a value. */
function minSize(value: unknown): number {
  if (typeof value === 'string') return 1 + utf8Length(value)
  if (typeof value === 'number') return Number.isInteger(value) ? 1 : 5
  if (value instanceof Uint8Array) return 1 + value.length
  if (typeof value !== 'object' || value === null) return 1
  const parts = Array.isArray(value)
    ? value
    : Object.entries(value).flatMap((field) => (field[1] === undefined ? [] : field))
  return parts.reduce((sum: number, part) => sum + minSize(part), 1)
}

function check(value: unknown, depth: number = 0): void {
  switch (typeof value) {
    case 'string':
      if (!value.isWellFormed()) throw new SkeinError('invalid_argument', 'string contains a lone surrogate')
      return
    case 'number':
      if (!Number.isFinite(value))
        throw new SkeinError('invalid_argument', `${value} cannot be stored; use a finite number`)
      return
    case 'boolean':
      return
    case 'object':
      break
    default:
      throw new SkeinError('invalid_argument', `a value of type ${typeof value} cannot be stored; send JSON data`)
  }
  if (value === null) return
  if (depth >= limits.valueDepth) {
    throw new SkeinError('too_large', `values must be nested at most ${limits.valueDepth} levels deep`, {
      limit: limits.valueDepth,
    })
  }
  if (value instanceof Uint8Array) return
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) check(value[i], depth + 1)
    return
  }
  const prototype = Object.getPrototypeOf(value) as object | null
  if (prototype !== null && prototype !== Object.prototype && Object.getPrototypeOf(prototype) !== null) {
    throw new SkeinError('invalid_argument', `a ${prototype.constructor.name} is not JSON data`)
  }
  for (const [name, field] of Object.entries(value)) {
    if (field === undefined) continue
    if (name === '__proto__') throw new SkeinError('invalid_argument', 'a field must not be named __proto__')
    if (!name.isWellFormed()) throw new SkeinError('invalid_argument', 'field name contains a lone surrogate')
    check(field, depth + 1)
  }
}
