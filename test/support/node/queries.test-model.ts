/**
 * What a query promises, as a plain filter and sort over a full listing, and seeded records and queries to check it
 * with. It shares no code with the query engine.
 */
import type { Prng } from '../../../src/base/prng.ts'
import { checkCountQuery, type CountQuery, type CountResult } from '../../../src/handles/query.ts'
import type {
  AnySpace,
  IndexDeclaration,
  Query,
  QueryRow,
  SkeinNode,
  SpaceHandle,
  Value,
  Where,
} from '../../../src/index.ts'

type Fields = Row['value']
type Scalar = string | number | boolean | null

/** Longer than the part of a string that sorts. */
const long = 'x'.repeat(512)
const scalars: readonly Scalar[] = [
  null,
  false,
  true,
  -2.5,
  0,
  1,
  2,
  1e15,
  '',
  '1',
  'a',
  'a\u0000',
  'ab',
  '\uffff',
  '😀',
  long,
  `${long}a`,
  `${long}b`,
]
const bounds = scalars.filter((value) => typeof value === 'string' || typeof value === 'number')
const statuses = ['todo', 'done', 'failed']
const fieldNames = ['status', 'n', 'owner.name', 'owner']

export const indexChoices: readonly IndexDeclaration[] = [
  { prefix: 'a/', fields: ['status', 'n'] },
  { fields: ['n'] },
  { prefix: 'a/', fields: ['status'] },
  { fields: ['owner.name', 'status'] },
]

export function pick<T>(chance: Prng, items: readonly T[]): T {
  return items[chance.below(items.length)] as T
}

export function randomKey(chance: Prng): string {
  return `${pick(chance, ['a/', 'a/', 'a/é', 'b/'])}${chance.below(20)}`
}

export function randomFields(chance: Prng): Fields {
  const other = (): Value => pick<Value>(chance, [...scalars, [1], { name: 'a' }, {}])
  return {
    ...(chance.below(4) > 0 && { status: pick(chance, statuses) }),
    ...(chance.below(4) > 0 && { n: other() }),
    ...(chance.below(2) > 0 && { owner: chance.below(4) > 0 ? { name: pick(chance, scalars), shift: 1 } : other() }),
  }
}

export function writeRandomly(chance: Prng, space: SpaceHandle, count: number): void {
  for (let done = 0; done < count; done++) {
    const key = randomKey(chance)
    const kind = chance.below(10)
    // A key that holds another type is not a record, until the delete.
    if (space.has(key, 'counter') || kind === 0) space.delete(key)
    else if (!space.has(key) && kind === 1) space.counter(key).incr()
    else if (kind === 2) space.record(key).unset(pick(chance, ['status', 'n', 'owner']))
    else if (kind < 5) space.record(key).replace(randomFields(chance))
    else space.record(key).set(randomFields(chance))
  }
}

export function randomWhere(chance: Prng): Where {
  const condition = (field: string): Where[string] => {
    const value = (): Scalar => pick(chance, field === 'status' ? statuses : scalars)
    const bound = pick(chance, field === 'status' ? statuses : bounds)
    const second = pick(
      chance,
      bounds.filter((other) => typeof other === typeof bound),
    )
    const ranges = [{ gt: bound }, { gte: bound }, { lt: bound }, { lte: bound }, { gt: bound, lte: second }]
    const others = [{ ne: value() }, { in: [value(), value(), value()] }, { exists: chance.below(2) > 0 }]
    return chance.below(3) === 0 || (field === 'status' && chance.below(2) === 0)
      ? value()
      : pick<Where[string]>(chance, [...ranges, ...others])
  }
  const fields = pick(chance, [[], ['status'], ['status'], ['n'], ['status', 'n'], ['owner.name'], ['owner', 'n']])
  return Object.fromEntries(fields.map((field) => [field, condition(field)]))
}

type Row = Omit<QueryRow, 'version'>

export function randomQuery(chance: Prng): Query {
  return {
    prefix: pick(chance, ['', 'a/', 'a/', 'a/1', 'b/']),
    where: randomWhere(chance),
    orderBy: pick(chance, [[], ['n'], ['n'], ['status', 'n'], ['status'], ['owner.name', 'status']]),
    order: pick(chance, ['asc', 'desc'] as const),
    limit: pick(chance, [2, 7, 100]),
    ...(chance.below(4) === 0 && { select: [pick(chance, fieldNames)] }),
  }
}

/** Returns all records of a space, from its listing. */
export async function listRecords(space: AnySpace): Promise<Row[]> {
  const entries = await Array.fromAsync(space.entries())
  return entries.flatMap((entry) => (entry.type === 'record' ? [{ key: entry.key, value: entry.value }] : []))
}

/** Returns the rows of all pages of a query, and the index of the first page. */
export async function readPages(space: AnySpace, query: Query): Promise<{ rows: Row[]; index: string | null }> {
  const first = await space.query(query)
  const rows = [...first.rows]
  for (let { cursor } = first; cursor !== undefined;) {
    const page = await space.query({ ...query, cursor })
    rows.push(...page.rows)
    cursor = page.cursor
  }
  return { rows: rows.map(({ key, value }) => ({ key, value })), index: first.index }
}

/** The rows of all pages of a query. It may select only one field. */
export function expectedRows(records: readonly Row[], query: Query): Row[] {
  const { prefix = '', where = {}, orderBy = [], order, select } = query
  const byFields = (a: Row, b: Row): number =>
    [orderBy].flat().reduce((sign, field) => sign || compareForOrder(at(a.value, field), at(b.value, field)), 0)
  const rows = records
    .filter(({ key, value }) => key.startsWith(prefix) && isMatch(where, value))
    .toSorted((a, b) => byFields(a, b) || compareText(a.key, b.key))
    .map(({ key, value }) => ({ key, value: select === undefined ? value : only(value, select[0] ?? '') }))
  return order === 'desc' ? rows.toReversed() : rows
}

export function isMatch(where: Where, record: Fields): boolean {
  return Object.entries(where).every(([field, condition]) => {
    const value = at(record, field) ?? null
    if (typeof condition !== 'object' || condition === null) return value === condition
    const sign = (bound: string | number): number =>
      typeof value === typeof bound ? compareSameType(value, bound) : NaN
    const { eq, ne, gt, gte, lt, lte, exists } = condition
    return (
      (eq === undefined || value === eq) &&
      (ne === undefined || value !== ne) &&
      (condition.in === undefined || condition.in.some((item) => item === value)) &&
      (gt === undefined || sign(gt) > 0) &&
      (gte === undefined || sign(gte) >= 0) &&
      (lt === undefined || sign(lt) < 0) &&
      (lte === undefined || sign(lte) <= 0) &&
      (exists === undefined || exists === (at(record, field) !== undefined))
    )
  })
}

function at(record: Fields, field: string): Value | undefined {
  return field.split('.').reduce<Value | undefined>((value, name) => (Object(value) as Fields)[name], record)
}

function only(record: Fields, field: string): Fields {
  const value = at(record, field)
  if (value === undefined) return {}
  return field.split('.').reduceRight<Value>((inner, name) => ({ [name]: inner }), value) as Fields
}

function compareText(a: string, b: string, maxBytes?: number): number {
  return Buffer.compare(Buffer.from(a).subarray(0, maxBytes), Buffer.from(b).subarray(0, maxBytes))
}

function compareSameType(a: unknown, b: unknown, maxBytes?: number): number {
  return typeof a === 'string' ? compareText(a, b as string, maxBytes) : Number(a) - Number(b)
}

function compareForOrder(a: Value | undefined, b: Value | undefined): number {
  const typeOf = (value: unknown): string => (value === null ? 'null' : typeof value)
  const types = ['undefined', 'null', 'boolean', 'number', 'string', 'object']
  if (typeOf(a) !== typeOf(b)) return types.indexOf(typeOf(a)) - types.indexOf(typeOf(b))
  return a === undefined || typeof a === 'object' ? 0 : compareSameType(a, b, long.length)
}

/** Counts as `space.count` does, and also tells how. */
export async function countWithPlan(node: SkeinNode, space: SpaceHandle, query: CountQuery): Promise<CountResult> {
  return node.queries.count(space.access.space, checkCountQuery(query), { signal: query.signal })
}
