/** Selects records by their fields: `{ status: 'todo', 'owner.name': 'agent-7' }`. Dots lead into nested fields. */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'

export type Where = { readonly [field: string]: string | number | boolean | null }

export function checkWhere(where: Where): Where {
  const fields = Object.entries(where)
  if (fields.length > limits.filters) {
    throw new SkeinError('too_large', `a listing must have at most ${limits.filters} filters`, {
      limit: limits.filters,
    })
  }
  for (const [field, value] of fields) {
    if (value === null || ['string', 'number', 'boolean'].includes(typeof value)) continue
    throw new SkeinError(
      'invalid_argument',
      `where: ${field} must be compared with a string, a number, a boolean or null`,
    )
  }
  return where
}

/** Validates and returns the `limit` option: the maximum number of entries in a listing. */
export function checkLimit(limit: number = Infinity): number {
  if (limit === Infinity || (Number.isSafeInteger(limit) && limit > 0)) return limit
  throw new SkeinError('invalid_argument', 'limit must be a positive integer')
}

/** Reports whether an entry matches a filter. Only records can match a non-empty filter. */
export function matchesWhere(where: Where, type: string, value: unknown): boolean {
  const fields = Object.entries(where)
  if (fields.length === 0) return true
  return type === 'record' && fields.every(([field, expected]) => valueAt(value, field.split('.')) === expected)
}

function valueAt(value: unknown, path: readonly string[]): unknown {
  for (const name of path) {
    if (typeof value !== 'object' || value === null || !Object.hasOwn(value, name)) return undefined
    value = (value as Readonly<Record<string, unknown>>)[name]
  }
  return value
}
