/**
 * Selects records by their fields: `{ status: 'todo', 'owner.name': 'agent-7', priority: { gte: 2 } }`. Dots lead into
 * nested fields. Queries, live queries and rules share this language.
 */
import { compareUtf8 } from '../base/encoding/bytes.ts'
import { isObject } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { invalid } from '../base/schema.ts'
import { didYouMean } from '../base/text/suggest.ts'

export type Scalar = string | number | boolean | null

/** Conditions on one field, all of which must hold. A range matches only values of the same type as its bounds. */
export interface Operators<T = Scalar> {
  readonly eq?: T
  /** Also matches a record that lacks the field, unless the operand is null. */
  readonly ne?: T
  readonly in?: readonly T[]
  readonly gt?: Bound<T>
  readonly gte?: Bound<T>
  readonly lt?: Bound<T>
  readonly lte?: Bound<T>
  readonly exists?: boolean
  /** Matches an array that has this item. */
  readonly contains?: Scalar
}

type Bound<T> = T extends string ? string : T extends number ? number : never

/** A plain value is short for `{ eq: value }`. A missing field equals null. */
export type Where = { readonly [field: string]: Scalar | Operators }

/** One operator on one field. */
export type Condition = { readonly field: string } & (
  | { readonly operator: 'eq' | 'ne' | 'contains'; readonly operand: Scalar }
  | { readonly operator: 'in'; readonly operand: readonly (Scalar | undefined)[] }
  | { readonly operator: 'gt' | 'gte' | 'lt' | 'lte'; readonly operand: string | number }
  | { readonly operator: 'exists'; readonly operand: boolean }
)

const operators = ['eq', 'ne', 'in', 'gt', 'gte', 'lt', 'lte', 'exists', 'contains'] as const

/** Validates a filter from an untyped caller. `argument` is the option that holds it. */
export function checkWhere(where: Where, argument: string = 'where'): Where {
  if (!isPlainObject(where)) throw invalid(argument, 'must be an object of conditions by field name')
  const fields = Object.entries(where)
  if (fields.length > limits.filters) {
    throw new SkeinError('too_large', `${argument} must name at most ${limits.filters} fields`, {
      limit: limits.filters,
    })
  }
  for (const [field, value] of fields) {
    checkFieldName(field, argument)
    if (isPlainObject(value)) checkOperators(value, `${argument}.${field}`)
    else checkScalar(value, `${argument}.${field}`)
  }
  return where
}

/** Validates the dotted name of a field. `argument` is the option that names it. */
export function checkFieldName(field: unknown, argument: string): string {
  if (typeof field !== 'string' || field === '' || field.length > limits.fieldNameLength || !field.isWellFormed())
    throw invalid(argument, `must name each field with 1 to ${limits.fieldNameLength} characters`)
  if (field.split('.').includes('__proto__')) throw invalid(argument, 'must not name the field __proto__')
  return field
}

function checkOperators(conditions: Readonly<Record<string, unknown>>, name: string): void {
  const boundTypes = new Set<string>()
  if (Object.keys(conditions).length === 0) throw invalid(name, `must have an operator: ${operators.join(', ')}`)
  for (const [operator, operand] of Object.entries(conditions)) {
    const argument = `${name}.${operator}`
    switch (operator) {
      case 'eq':
      case 'ne':
      case 'contains':
        checkScalar(operand, argument)
        break
      case 'in':
        if (!Array.isArray(operand) || operand.length > limits.filterValues)
          throw invalid(argument, `must be a list of at most ${limits.filterValues} values`)
        for (const value of operand) checkScalar(value, argument)
        break
      case 'gt':
      case 'gte':
      case 'lt':
      case 'lte':
        if (typeof operand !== 'string' && typeof operand !== 'number')
          throw invalid(argument, 'must be a string or a number')
        checkScalar(operand, argument)
        boundTypes.add(typeof operand)
        break
      case 'exists':
        if (typeof operand !== 'boolean') throw invalid(argument, 'must be true or false')
        break
      default: {
        const hint = didYouMean(operator, operators) || ' Name a nested field with dots, as in owner.name.'
        throw invalid(argument, `is not an operator; use ${operators.join(', ')}.${hint}`)
      }
    }
  }
  if (boundTypes.size > 1) throw invalid(name, 'must have bounds of the same type')
}

function checkScalar(value: unknown, argument: string): void {
  const isScalar =
    value === null ||
    typeof value === 'boolean' ||
    Number.isFinite(value) ||
    (typeof value === 'string' && value.isWellFormed())
  if (!isScalar) throw invalid(argument, 'must be compared with a string, a number, a boolean or null')
}

function isPlainObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return isObject(value) && Object.prototype.toString.call(value) === '[object Object]'
}

/** Validates and returns the `limit` option: the maximum number of entries in a listing. */
export function checkLimit(limit: number = Infinity): number {
  if (limit === Infinity || (Number.isSafeInteger(limit) && limit > 0)) return limit
  throw new SkeinError('invalid_argument', 'limit must be a positive integer')
}

export function conditionsOf(where: Where): readonly Condition[] {
  const conditions = Object.entries(where).flatMap(([field, value]): readonly Condition[] =>
    typeof value === 'object' && value !== null
      ? Object.entries(value).map(
          ([operator, operand]: [string, unknown]) => ({ field, operator, operand }) as Condition,
        )
      : [{ field, operator: 'eq', operand: value }],
  )
  // A missing field equals null. Indexes keep the two apart, so the condition lists both.
  return conditions.map((condition): Condition => {
    if (condition.operator !== 'eq' && condition.operator !== 'in') return condition
    const values = condition.operator === 'in' ? condition.operand : [condition.operand]
    return values.includes(null)
      ? { field: condition.field, operator: 'in', operand: [...values, undefined] }
      : condition
  })
}

/** Returns the fields that a filter binds to a single value. */
export function equalitiesOf(where: Where): readonly (readonly [field: string, value: Scalar])[] {
  return conditionsOf(where).flatMap((condition) =>
    condition.operator === 'eq' ? [[condition.field, condition.operand] as const] : [],
  )
}

/** Reports whether the value of a field satisfies a condition. `value` is undefined if the record lacks the field. */
export function satisfies({ operator, operand }: Condition, value: unknown): boolean {
  switch (operator) {
    case 'eq':
      return value === operand
    case 'ne':
      return (value ?? null) !== operand
    case 'in':
      return operand.includes(value as Scalar)
    case 'gt':
      return compare(value, operand) > 0
    case 'gte':
      return compare(value, operand) >= 0
    case 'lt':
      return compare(value, operand) < 0
    case 'lte':
      return compare(value, operand) <= 0
    case 'exists':
      return (value !== undefined) === operand
    case 'contains':
      return Array.isArray(value) && value.includes(operand)
  }
}

/** Returns NaN for values of different types, which makes every comparison false. */
function compare(value: unknown, bound: string | number): number {
  if (typeof bound === 'number') return typeof value === 'number' ? value - bound : Number.NaN
  return typeof value === 'string' ? compareUtf8(value, bound) : Number.NaN
}
