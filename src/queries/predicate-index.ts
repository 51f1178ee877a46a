/**
 * Finds the live queries that a record may match, without testing each of them. A query is filed under one of its
 * conditions: an equality if it has one, or else a range. The caller tests the candidates against their whole `where`.
 */
import { compareUtf8 } from '../base/encoding/bytes.ts'
import { conditionsOf, type Condition, type Where } from '../handles/where-filter.ts'

type Bound = string | number

/** Both bounds are inclusive. An absent bound is open. */
interface Range {
  readonly low?: Bound | undefined
  readonly high?: Bound | undefined
}

/** The condition under which a query is filed. */
type Anchor =
  | { readonly kind: 'values'; readonly field: string; readonly values: readonly unknown[] }
  | ({ readonly kind: 'range'; readonly field: string; readonly type: 'string' | 'number' } & Range)

/** The queries that are filed under one field. */
interface FieldQueries<Query> {
  readonly path: readonly string[]
  readonly byValue: Map<unknown, Set<Query>>
  readonly string: Intervals<Query>
  readonly number: Intervals<Query>
}

export class PredicateIndex<Query> {
  readonly #anchors = new Map<Query, Anchor | undefined>()
  readonly #fields = new Map<string, FieldQueries<Query>>()
  /** Queries with neither an equality nor a range. They are candidates for every record. */
  readonly #others = new Set<Query>()

  get isEmpty(): boolean {
    return this.#anchors.size === 0
  }

  get queries(): Iterable<Query> {
    return this.#anchors.keys()
  }

  add(query: Query, where: Where): void {
    const conditions = conditionsOf(where)
    const anchor = this.#leastSharedEquality(conditions) ?? firstRange(conditions)
    this.#anchors.set(query, anchor)
    if (anchor === undefined) return void this.#others.add(query)
    const filed = this.#fields.getOrInsertComputed(anchor.field, () => ({
      path: anchor.field.split('.'),
      byValue: new Map<unknown, Set<Query>>(),
      string: new Intervals<Query>(),
      number: new Intervals<Query>(),
    }))
    if (anchor.kind === 'range') return filed[anchor.type].add(query, anchor)
    for (const value of anchor.values) filed.byValue.getOrInsertComputed(value, () => new Set<Query>()).add(query)
  }

  delete(query: Query): void {
    const anchor = this.#anchors.get(query)
    this.#anchors.delete(query)
    this.#others.delete(query)
    const filed = anchor && this.#fields.get(anchor.field)
    if (anchor === undefined || filed === undefined) return
    if (anchor.kind === 'range') filed[anchor.type].delete(query)
    else {
      for (const value of anchor.values) {
        const queries = filed.byValue.get(value)
        queries?.delete(query)
        if (queries?.size === 0) filed.byValue.delete(value)
      }
    }
    if (filed.byValue.size + filed.string.size + filed.number.size === 0) this.#fields.delete(anchor.field)
  }

  /** Appends the candidates for a record to `into`. They include every query that matches it. */
  find(readField: (path: readonly string[]) => unknown, into: Query[]): void {
    for (const filed of this.#fields.values()) {
      const value = readField(filed.path)
      const queries = filed.byValue.get(value)
      if (queries !== undefined) for (const query of queries) into.push(query)
      if (typeof value === 'number') filed.number.find(value, into)
      else if (typeof value === 'string') filed.string.find(value, into)
    }
    for (const query of this.#others) into.push(query)
  }

  /**
   * Returns the equality that the fewest other queries are filed under. Queries such as `{ status: 'open', owner: … }`
   * are thus filed under the field that distinguishes them.
   */
  #leastSharedEquality(conditions: readonly Condition[]): Anchor | undefined {
    let best: Anchor | undefined
    let minSharers = Infinity
    for (const { field, operator, operand } of conditions) {
      if (operator !== 'eq' && operator !== 'in') continue
      const values = operator === 'in' ? operand : [operand]
      const byValue = this.#fields.get(field)?.byValue
      const sharers = values.reduce<number>((sum, value) => sum + (byValue?.get(value)?.size ?? 0), 0)
      if (sharers >= minSharers) continue
      minSharers = sharers
      best = { kind: 'values', field, values }
    }
    return best
  }
}

function firstRange(conditions: readonly Condition[]): Anchor | undefined {
  let range: (Anchor & { readonly kind: 'range' }) | undefined
  for (const { field, operator, operand } of conditions) {
    if (operator !== 'gt' && operator !== 'gte' && operator !== 'lt' && operator !== 'lte') continue
    range ??= { kind: 'range', field, type: typeof operand === 'string' ? 'string' : 'number' }
    if (field === range.field) range = { ...range, [operator.startsWith('g') ? 'low' : 'high']: operand }
  }
  return range
}

interface Interval<Query> extends Range {
  readonly query: Query
  /** The highest upper bound of this interval and of all that sort before it. */
  maxHigh: Bound | undefined
}

/** Closed intervals over one type, sorted by their lower bounds. */
class Intervals<Query> {
  readonly #sorted: Interval<Query>[] = []
  #isMaxHighStale = false

  get size(): number {
    return this.#sorted.length
  }

  add(query: Query, { low, high }: Range): void {
    const at = low === undefined ? 0 : this.#countStartingBy(low)
    this.#sorted.splice(at, 0, { low, high, query, maxHigh: undefined })
    this.#isMaxHighStale = true
  }

  delete(query: Query): void {
    const at = this.#sorted.findIndex((interval) => interval.query === query)
    this.#sorted.splice(at, 1)
    this.#isMaxHighStale = true
  }

  /** Appends the queries whose intervals contain the value. */
  find(value: Bound, into: Query[]): void {
    if (this.#isMaxHighStale) this.#updateMaxHigh()
    for (let at = this.#countStartingBy(value) - 1; at >= 0; at--) {
      const { query, high, maxHigh } = this.#sorted[at] as Interval<Query>
      if (!reaches(maxHigh, value)) return
      if (reaches(high, value)) into.push(query)
    }
  }

  /** Returns the number of intervals whose lower bound is at most `value`. */
  #countStartingBy(value: Bound): number {
    let from = 0
    let to = this.#sorted.length
    while (from < to) {
      const middle = (from + to) >>> 1
      const { low } = this.#sorted[middle] as Interval<Query>
      if (low === undefined || reaches(value, low)) from = middle + 1
      else to = middle
    }
    return from
  }

  #updateMaxHigh(): void {
    let maxHigh = this.#sorted[0]?.high
    for (const interval of this.#sorted) {
      if (interval.high === undefined || !reaches(maxHigh, interval.high)) maxHigh = interval.high
      interval.maxHigh = maxHigh
    }
    this.#isMaxHighStale = false
  }
}

/** Reports whether `high` is open or at least `value`. */
function reaches(high: Bound | undefined, value: Bound): boolean {
  if (high === undefined) return true
  return typeof high === 'string' ? compareUtf8(high, value as string) >= 0 : high >= (value as number)
}
