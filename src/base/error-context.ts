/** Adds context to an error: the entry that it concerns, and the path of the rejected value. */
import { SkeinError } from './errors.ts'

/**
 * Returns the error with its message prefixed by the entry: `budget "eur" in space "orders": …`. Both names are added
 * to `details`.
 */
export function withEntryContext<E>(error: E, kind: string, key: string, space: string): E | SkeinError {
  if (!(error instanceof SkeinError)) return error
  const message = `${kind} ${JSON.stringify(key)} in space ${JSON.stringify(space)}: ${error.message}`
  return new SkeinError(error.code, message, { ...error.details, space, key }, error.cause)
}

/**
 * Returns the error with its message prefixed by the path of the invalid part of `value`, as in `fields.plan.due: a
 * Date is not JSON data`. `check` is the validation function that threw the error. To find the path, this function
 * calls `check` on each child of `value`, and descends into the child that throws the same message.
 */
export function withValuePath(error: unknown, value: unknown, check: (part: unknown) => void): unknown {
  if (!(error instanceof SkeinError) || error.code !== 'invalid_argument') return error
  const path = pathTo(value, (part) => rejectionMessage(part, check) === error.message)
  if (path.length === 0) return error
  return new SkeinError(error.code, `${path.join('.')}: ${error.message}`, { ...error.details, path })
}

function pathTo(value: unknown, isRejected: (part: unknown) => boolean): readonly string[] {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return []
  // Avoid listing the keys of an array, which may have a million elements.
  const parts = value as Readonly<Record<string, unknown>>
  const key = Array.isArray(value)
    ? value.findIndex(isRejected)
    : Object.keys(parts).find((name) => parts[name] !== undefined && isRejected(parts[name]))
  return key === undefined || key === -1 ? [] : [String(key), ...pathTo(parts[key], isRejected)]
}

function rejectionMessage(part: unknown, check: (part: unknown) => void): string | undefined {
  try {
    check(part)
    return undefined
  } catch (error) {
    return error instanceof SkeinError ? error.message : undefined
  }
}
