/**
 * Decides how an index can serve a query: equalities on its leading fields, then a range or a list of values on the
 * next one. Unless the plan is exact, it only narrows the scan, and the filter is still evaluated on each record.
 */
import { utf8Length } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import type { Condition } from '../../handles/where-filter.ts'
import { encodeSortValue } from '../field-indexes.ts'
import type { SortRange } from '../../replica/indexes/sorted-index.ts'
import { startingWith } from '../../node/storage/sorted-scan.ts'

export interface IndexPlan {
  /** What the equalities fix of the sort key. */
  readonly head: string
  /** The ranges of the rest of the row key, in ascending order. */
  readonly ranges: readonly SortRange[]
  /** Whether the index lists the records in the order of the query, so that the scan can stop after one page. */
  readonly isSorted: boolean
  /** Whether every record in the ranges matches, so that the filter need not be evaluated. */
  readonly isExact: boolean
  /** Higher is better, and 0 means that the index is of no use. Equalities count most, then a range, then the order. */
  readonly score: number
}

/** `orderBy` must not contain fields that an equality fixes. It is undefined if any order will do. */
export function planIndex(
  fields: readonly string[],
  conditions: readonly Condition[],
  orderBy: readonly string[] | undefined,
): IndexPlan {
  const equalities: Condition[] = []
  for (const field of fields) {
    const equality = conditions.find((condition) => condition.field === field && condition.operator === 'eq')
    if (equality === undefined) break
    equalities.push(equality)
  }
  const rest = fields.slice(equalities.length)
  const { ranges, used } = rangesOf(conditions.filter(({ field }) => field === rest[0]))
  const isSorted = orderBy?.length === rest.length && rest.every((field, at) => field === orderBy[at])
  const isWhole = ({ operand }: Condition): boolean => ![operand].flat().some(isTruncated)
  return {
    head: equalities.map(({ operand }) => encodeSortValue(operand)).join(''),
    ranges,
    isSorted,
    isExact: equalities.length + used === conditions.length && conditions.every(isWhole),
    score: 4 * equalities.length + (used > 0 ? 2 : 0) + (isSorted ? 1 : 0),
  }
}

/** Returns the ranges for the conditions on one field, and the number of conditions that they express. */
function rangesOf(conditions: readonly Condition[]): { readonly ranges: readonly SortRange[]; readonly used: number } {
  const list = conditions.find((condition) => condition.operator === 'in')
  if (list !== undefined)
    return { ranges: [...new Set(list.operand.map(encodeSortValue))].sort().map(startingWith), used: 1 }
  let { gte, lt } = startingWith('')
  let used = 0
  for (const { operator, operand } of conditions) {
    if (operator !== 'gt' && operator !== 'gte' && operator !== 'lt' && operator !== 'lte') continue
    const encoded = encodeSortValue(operand)
    const equal = startingWith(encoded)
    // The first byte is the type. A range never includes values of another type.
    const type = encoded.charCodeAt(0)
    // Values on both sides of a truncated bound share its sort key, so the scan must include that key.
    const isInclusive = operator === 'gte' || operator === 'lte' || isTruncated(operand)
    const isLower = operator === 'gt' || operator === 'gte'
    const from = isLower ? (isInclusive ? equal.gte : equal.lt) : String.fromCharCode(type)
    const to = isLower ? String.fromCharCode(type + 1) : isInclusive ? equal.lt : equal.gte
    if (from > gte) gte = from
    if (to < lt) lt = to
    used++
  }
  return { ranges: [{ gte, lt }], used }
}

/** Reports whether a longer string can have the same sort key. */
function isTruncated(value: unknown): boolean {
  return typeof value === 'string' && utf8Length(value) >= limits.sortBytes
}
