/**
 * Checks that a value survives JSON encoding. Values that JSON would silently change (NaN into null, a Map into an
 * empty object) are rejected, as an embedded node would reject them.
 */
import { limits, SkeinError } from '@skein/core/base'
import { withValuePath } from '@skein/core/primitives'

export function checkJson(value: unknown): void {
  try {
    check(value)
  } catch (error) {
    throw withValuePath(error, value, check)
  }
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
