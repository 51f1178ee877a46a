/**
 * Answers queries over the records of a space, and declares its indexes. An index changes how long a query takes, but
 * never its rows, their order or its cursors.
 */
import { utf8Binary } from '../../base/encoding/bytes.ts'
import { decodeCursor, encodeCursor } from '../../base/encoding/json.ts'
import { roughSize } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { indexName, project } from '../../crdt/handles/query.ts'
import type {
  CheckedFilter,
  CheckedQuery,
  CountResult,
  IndexStatus,
  QueryPage,
  QueryPlanReport,
  QueryRow,
} from '../../crdt/handles/query.ts'
import { conditionsOf, equalitiesOf } from '../../crdt/handles/where-filter.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { readField, record } from '../../crdt/types/record.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import { declaredIndexes, indexesKey, indexesType, isDeclared, sortKeyOf } from '../../replica/field-indexes.ts'
import type { FieldIndex, FieldIndexDefinition } from '../../replica/field-indexes.ts'
import type { SortedIndex } from '../../replica/sorted-index.ts'
import type { Space } from '../../replica/space.ts'
import type { EntryScans, ViewOptions } from '../api/entry-scans.ts'
import { FirstItems, rangeAfter, type ScanOptions, type SortedView, type SortRange } from '../api/sorted-scan.ts'
import type { NodeCore } from '../node-core-interface.ts'
import { planIndex, type IndexPlan } from './query-plan.ts'
import { RecordFilter } from './record-filter.ts'

interface QueriesHost extends Pick<
  NodeCore,
  'replica' | 'settings' | 'now' | 'checkWritable' | 'requestCommit' | 'batchToAwait'
> {
  readonly scans: Pick<EntryScans, 'view'>
}

/** The rows that a query reads: those of an index, or the entries under its prefix. */
interface Source extends Omit<IndexPlan, 'score'> {
  readonly index: SortedIndex | undefined
  readonly report: Omit<QueryPlanReport, 'scanned'>
}

export class Queries {
  readonly #node: QueriesHost

  constructor(node: QueriesHost) {
    this.#node = node
  }

  /** Returns one page, from one snapshot of the space. `read` makes the row of a record. */
  page<Row>(
    space: Space,
    query: CheckedQuery,
    read: (entry: StoredEntry, select: CheckedQuery['select']) => Row,
    options: ViewOptions = {},
  ): Promise<QueryPage<Row>> {
    const { prefix, where, order, limit, cursor, select } = query
    const fixed = new Set(equalitiesOf(where).map(([field]) => field))
    const orderBy = query.orderBy.filter((field) => !fixed.has(field))
    const listing = ['q1', space.name, prefix, order, JSON.stringify(orderBy)]
    const after = cursor === undefined ? undefined : (decodeCursor(cursor, listing, 'string')[0] as string)
    return this.#node.scans.view(space, prefix, options, async (view) => {
      const source = chooseSource(space, view, query, orderBy)
      const paging = { orderBy, after, isReversed: order === 'desc', count: limit + 1 }
      const matches = await firstMatches(view, source, new RecordFilter(where), paging)
      const rows: Row[] = []
      let sizeBytes = 0
      for (const entry of matches) {
        if (rows.length === limit || sizeBytes >= limits.pageBytes) break
        const row = read(entry, select)
        rows.push(row)
        sizeBytes += roughSize(row)
      }
      const last = rows.length < matches.length ? matches[rows.length - 1] : undefined
      const next = last && { cursor: encodeCursor(listing, positionOf(last, pathsOf(orderBy))) }
      return { rows, ...next, ...source.report, scanned: view.scanned }
    })
  }

  count(space: Space, query: CheckedFilter, options: ViewOptions = {}): Promise<CountResult> {
    return this.#node.scans.view(space, query.prefix, options, async (view) => {
      const source = chooseSource(space, view, query, undefined)
      const filter = new RecordFilter(query.where)
      let count = 0
      await view.scan(scanOf(source, source.ranges, filter), (_, read) => {
        if (source.isExact || filter.matches(read())) count++
        return true
      })
      return { count, ...source.report, scanned: view.scanned }
    })
  }

  /**
   * Visits every matching record of one snapshot, in any order. `onSnapshot` is called synchronously when the snapshot
   * is taken.
   */
  each(
    space: Space,
    query: CheckedFilter,
    visit: (entry: StoredEntry) => void,
    options: ViewOptions & { readonly onSnapshot?: () => void } = {},
  ): Promise<QueryPlanReport> {
    return this.#node.scans.view(space, query.prefix, options, async (view) => {
      options.onSnapshot?.()
      const source = chooseSource(space, view, query, undefined)
      const filter = new RecordFilter(query.where)
      await view.scan(scanOf(source, source.ranges, filter), (_, read) => {
        const entry = read()
        if (filter.matches(entry)) visit(entry)
        return true
      })
      return { ...source.report, scanned: view.scanned }
    })
  }

  indexes(space: Space): IndexStatus[] {
    return fieldIndexesOf(space).map(({ index, definition: { prefix, fields } }) => {
      const declaration = { name: indexName({ prefix, fields }), prefix, fields }
      if (index.isReadable) return { ...declaration, state: 'ready' }
      const total = space.entries.count
      return {
        ...declaration,
        state: 'building',
        indexed: Math.min(space.indexes.visited(index) ?? total, total),
        total,
      }
    })
  }

  /** Creates or drops an index on all nodes. Returns whether that changed anything, and the batch that stores it. */
  declare(
    space: Space,
    action: 'create' | 'drop',
    index: FieldIndex,
    agent: string = this.#node.settings.agent,
  ): { readonly changed: boolean; readonly batch: number } {
    const node = this.#node
    const { durability } = node.settings
    if (isDeclared(space, index) === (action === 'create'))
      return { changed: false, batch: node.batchToAwait(space, durability) }
    node.checkWritable()
    if (space.isDropping) throw new SkeinError('busy', `space ${space.name} is being dropped from this node`)
    if (action === 'create' && declaredIndexes(space).length >= limits.indexes) {
      const message = `a space must have at most ${limits.indexes} indexes: drop one first`
      throw new SkeinError('too_large', message, { limit: limits.indexes })
    }
    const { batch } = node.replica.transact(space, { nowMs: node.now(), agent, reason: 'indexes' }, (change) =>
      change.run(space.entry(indexesKey), indexesType, requireOperation(indexesType, action), { index }),
    )
    node.requestCommit(batch, durability)
    return { changed: true, batch }
  }
}

export function readRow(entry: StoredEntry, select: CheckedQuery['select']): QueryRow {
  const cells = entry.cells(record.id)
  const value = select === undefined ? record.read(cells).value : project((name) => readField(cells, name), select)
  return { key: entry.key, value }
}

function fieldIndexesOf(space: Space): { readonly index: SortedIndex; readonly definition: FieldIndexDefinition }[] {
  return space.indexes.sorted.flatMap((index) =>
    'fields' in index.definition ? [{ index, definition: index.definition as FieldIndexDefinition }] : [],
  )
}

function chooseSource(
  space: Space,
  view: SortedView,
  { prefix, where }: CheckedFilter,
  orderBy: readonly string[] | undefined,
): Source {
  const conditions = conditionsOf(where)
  const candidates = fieldIndexesOf(space)
    .filter(({ definition }) => prefix.startsWith(definition.prefix))
    .map((candidate) => ({ ...candidate, plan: planIndex(candidate.definition.fields, conditions, orderBy) }))
    .filter(({ plan }) => plan.score > 0)
    .sort((a, b) => b.plan.score - a.plan.score || b.definition.prefix.length - a.definition.prefix.length)
  const [best] = candidates
  const chosen = candidates.find(({ index }) => index.isReadable)
  const building = best !== undefined && best !== chosen && { building: indexName(best.definition) }
  if (chosen !== undefined)
    return { ...chosen.plan, index: chosen.index, report: { index: indexName(chosen.definition), ...building } }
  const isSorted = orderBy?.length === 0
  return {
    index: undefined,
    head: '',
    ranges: [view.keys],
    isSorted,
    isExact: false,
    report: { index: null, ...building },
  }
}

function scanOf({ index, head }: Source, ranges: readonly SortRange[], filter: RecordFilter): ScanOptions {
  return {
    index,
    ranges: ranges.map(({ gte, lt }) => ({ gte: head + gte, lt: head + lt })),
    mayMatch: (row) => filter.mayMatch(row),
  }
}

interface Paging {
  readonly orderBy: readonly string[]
  /** The position of the last row of the previous page. */
  readonly after: string | undefined
  readonly isReversed: boolean
  readonly count: number
}

/** Returns the first `count` matching records after the cursor, in the order of the query. */
async function firstMatches(
  view: SortedView,
  source: Source,
  filter: RecordFilter,
  { orderBy, after, isReversed, count }: Paging,
): Promise<readonly StoredEntry[]> {
  if (source.isSorted) {
    const matches: StoredEntry[] = []
    const ranges = source.ranges.map((range) => rangeAfter(range, after, isReversed))
    await view.scan({ ...scanOf(source, ranges, filter), isReversed, expectedRows: count }, (_, read) => {
      const entry = read()
      if (source.isExact || filter.matches(entry)) matches.push(entry)
      return matches.length < count
    })
    return matches
  }
  const paths = pathsOf(orderBy)
  const first = new FirstItems<StoredEntry>(count, isReversed)
  const isWanted = (position: string): boolean =>
    (after === undefined || (isReversed ? position < after : position > after)) && first.wants(position)
  await view.scan(scanOf(source, source.ranges, filter), (key, read) => {
    // In key order, the position is known without reading the record.
    if (paths.length === 0 && !isWanted(utf8Binary(key))) return true
    const entry = read()
    if (!filter.matches(entry)) return true
    const position = positionOf(entry, paths)
    if (isWanted(position)) first.add(position, entry)
    return true
  })
  return first.sorted().map(([, entry]) => entry)
}

function pathsOf(fields: readonly string[]): readonly (readonly string[])[] {
  return fields.map((field) => field.split('.'))
}

/** Returns a binary string that sorts as the record does. In an index with this order, it is the end of the row key. */
function positionOf(entry: StoredEntry, paths: readonly (readonly string[])[]): string {
  return sortKeyOf(entry, paths) + utf8Binary(entry.key)
}
