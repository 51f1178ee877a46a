/**
 * Answers queries over the records of a space, and declares its indexes. An index changes how long a query takes, but
 * never its rows, their order or its cursors.
 */
import { retryWhileBusy } from '../../base/async/timers.ts'
import { selectsKey } from '../../base/reserved-keys.ts'
import { utf8Binary } from '../../base/encoding/bytes.ts'
import { decodeCursor, encodeCursor } from '../../base/encoding/json.ts'
import { roughSize } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import {
  indexName,
  project,
  type CheckedFilter,
  type CheckedQuery,
  type CountResult,
  type IndexStatus,
  type QueryPage,
  type QueryPlanReport,
  type QueryRow,
} from '../../handles/query.ts'
import { conditionsOf, equalitiesOf } from '../../handles/where-filter.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { cellsOfField, readField, record } from '../../crdt/types/record.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import {
  declaredIndexes,
  indexesKey,
  indexesType,
  isDeclared,
  sortKeyOf,
  type FieldIndex,
  type FieldIndexDefinition,
} from '../field-indexes.ts'
import type { SortedIndex } from '../../replica/indexes/sorted-index.ts'
import type { Space } from '../../replica/space.ts'
import type { EntryScans, ViewOptions } from '../../node/storage/entry-scans.ts'
import {
  FirstItems,
  rangeAfter,
  type ScanOptions,
  type SortedView,
  type Visitor,
} from '../../node/storage/sorted-scan.ts'
import { entryVersion } from '../../node/api/untyped-entry-read.ts'
import type { NodeCore } from '../../node/driver/node-core-interface.ts'
import { ComparedArrays, MissingFields, RecordFilter } from '../record-filter.ts'
import { planIndex, type IndexPlan } from './query-plan.ts'
import { chunkBytes } from '../../replica/entries/entry-chunks.ts'
import type { RecordSchemas } from './record-schemas.ts'

interface QueriesHost extends Pick<
  NodeCore,
  'replica' | 'settings' | 'now' | 'checkWritable' | 'checkRoom' | 'requestCommit' | 'batchToAwait'
> {
  readonly scans: Pick<EntryScans, 'view'>
  schemasOf(space: Space): RecordSchemas | undefined
}

/** The rows that a query reads: those of an index, or the entries under its prefix. */
interface Source extends Omit<IndexPlan, 'score'> {
  readonly index: SortedIndex | undefined
  readonly report: Pick<QueryPlanReport, 'index' | 'building'>
  /** The fields of the index. They are declared, and thus never reported as missing. */
  readonly fields: readonly string[]
}

/** The fields that a query names. */
type NamedFields = CheckedFilter & Partial<Pick<CheckedQuery, 'orderBy' | 'select'>>

export class Queries {
  readonly #node: QueriesHost

  constructor(node: QueriesHost) {
    this.#node = node
  }

  /** Rejects a field that no schema of the queried records has. */
  checkFields(space: Space, { prefix, where, orderBy = [], select = [] }: NamedFields): void {
    const schemas = this.#node.schemasOf(space)
    schemas?.checkFields(prefix, 'where', Object.keys(where))
    schemas?.checkFields(prefix, 'orderBy', orderBy)
    schemas?.checkFields(prefix, 'select', select)
  }

  /** Returns one page, from one snapshot of the space. `read` makes the row of a record. */
  page<Row>(
    space: Space,
    query: CheckedQuery,
    read: (entry: StoredEntry, select: CheckedQuery['select']) => Row,
    options: ViewOptions = {},
  ): Promise<QueryPage<Row>> {
    const { prefix, where, order, limit, cursor, select } = query
    this.checkFields(space, query)
    const schemas = this.#node.schemasOf(space)
    const fixed = new Set(equalitiesOf(where).map(([field]) => field))
    const orderBy = query.orderBy.filter((field) => !fixed.has(field))
    const listing = ['q1', space.name, prefix, order, JSON.stringify(orderBy)]
    const after = cursor === undefined ? undefined : (decodeCursor(cursor, listing, 'string')[0] as string)
    return this.#view(space, prefix, options, async (view) => {
      const scan = new QueryScan(view, chooseSource(space, view, query, orderBy), query, schemas)
      const paging = { orderBy, after, isReversed: order === 'desc', count: limit + 1 }
      const matches = await firstMatches(scan, paging)
      const rows: Row[] = []
      let sizeBytes = 0
      for (const entry of matches) {
        if (rows.length === limit || sizeBytes >= limits.pageBytes) break
        if (entry.isChunked) await view.pause()
        const row = read(entry, select)
        rows.push({ ...row, ...invalidMark(schemas, entry) })
        sizeBytes += roughSize(row)
      }
      const last = rows.length < matches.length ? matches[rows.length - 1] : undefined
      const next = last && { cursor: encodeCursor(listing, positionOf(last, pathsOf(orderBy))) }
      return { rows, ...next, ...scan.report }
    })
  }

  count(space: Space, query: CheckedFilter, options: ViewOptions = {}): Promise<CountResult> {
    this.checkFields(space, query)
    return this.#view(space, query.prefix, options, async (view) => {
      const scan = new QueryScan(view, chooseSource(space, view, query, undefined), query, this.#node.schemasOf(space))
      let count = 0
      await scan.run((_, read) => {
        if (scan.source.isExact || scan.filter.matches(read())) count++
        return true
      })
      return { count, ...scan.report }
    })
  }

  /**
   * Visits every matching record of one snapshot, in any order. Large records come last, each in a step of its
   * own. If the store is reopened meanwhile, the visits start over.
   */
  each(
    space: Space,
    query: NamedFields,
    visit: (entry: StoredEntry) => void,
    options: ViewOptions = {},
  ): Promise<QueryPlanReport> {
    return this.#view(space, query.prefix, options, async (view) => {
      const scan = new QueryScan(view, chooseSource(space, view, query, undefined), query, this.#node.schemasOf(space))
      const large: (() => StoredEntry)[] = []
      await scan.run((_, read) => {
        const entry = read()
        if (!scan.filter.matches(entry)) return true
        if (!entry.isLarge) visit(entry)
        else large.push(read)
        return true
      })
      for (const read of large) {
        const entry = read()
        await view.pause()
        visit(entry)
      }
      return scan.report
    })
  }

  /** Runs `work` on a snapshot, and again on a new one if the store is reopened meanwhile. */
  #view<T>(space: Space, prefix: string, options: ViewOptions, work: (view: SortedView) => Promise<T>): Promise<T> {
    return retryWhileBusy(() => this.#node.scans.view(space, prefix, options, work))
  }

  indexes(space: Space): IndexStatus[] {
    return fieldIndexesOf(space).map(({ index, definition: { prefix, fields } }) => {
      const declaration = { name: indexName({ prefix, fields }), prefix, fields }
      if (index.isReadable) return { ...declaration, state: 'ready' }
      const total = space.entries.reportedCount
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
      return { changed: false, batch: node.batchToAwait(durability) }
    if (action === 'create') node.schemasOf(space)?.checkFields(index.prefix, 'fields', index.fields)
    node.checkWritable()
    if (action === 'create') node.checkRoom(space.name)
    if (space.isDropping) throw new SkeinError('busy', `space ${space.name} is being dropped from this node`)
    if (action === 'create' && declaredIndexes(space).length >= limits.indexes) {
      const message = `a space must have at most ${limits.indexes} indexes: drop one first`
      throw new SkeinError('too_large', message, { limit: limits.indexes })
    }
    const { batch } = node.replica.transact(space, { nowMs: node.now(), agent, reason: 'indexes' }, (change) =>
      change.run(space.entry(indexesKey), indexesType, requireOperation(indexesType, action), { index }),
    )
    node.requestCommit(durability)
    return { changed: true, batch }
  }
}

export function readRow(entry: StoredEntry, select: CheckedQuery['select']): QueryRow {
  const cells = entry.cells(record.id)
  const value = select === undefined ? record.read(cells).value : project((path) => readField(cells, path), select)
  return { key: entry.key, value, version: entryVersion(entry) }
}

/** Marks a record that violates its schema, unless it is so large that reading all of it would block other callers. */
export function invalidMark(
  schemas: RecordSchemas | undefined,
  entry: StoredEntry,
): Pick<QueryRow, 'invalid'> | undefined {
  const invalid = schemas === undefined || isRowTooLarge(entry, undefined) ? undefined : schemas.violationOf(entry)
  return invalid === undefined ? undefined : { invalid }
}

/**
 * Reports whether `readRow` would exceed the limits of one response, and so block other callers. The check itself reads
 * no more than those limits allow.
 */
export function isRowTooLarge(entry: StoredEntry, select: CheckedQuery['select']): boolean {
  if (!entry.isChunked && entry.sizeBytes <= chunkBytes) return false
  const cells = entry.cells(record.id)
  if (select === undefined && (cells.count ?? 0) > limits.readCells) return true
  let count = 0
  let sizeBytes = 0
  for (const part of select?.map((field) => cellsOfField(cells, field.split('.'))) ?? [cells.all()]) {
    for (const [path, siblings] of part) {
      for (const { value } of siblings) sizeBytes += path.length + value.length
      if (++count > limits.readCells || sizeBytes > limits.readBytes) return true
    }
  }
  return false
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
    .filter(({ definition }) => selectsKey(definition.prefix, prefix))
    .map((candidate) => ({ ...candidate, plan: planIndex(candidate.definition.fields, conditions, orderBy) }))
    .filter(({ plan }) => plan.score > 0)
    .sort((a, b) => b.plan.score - a.plan.score || b.definition.prefix.length - a.definition.prefix.length)
  const [best] = candidates
  const chosen = candidates.find(({ index }) => index.isReadable)
  const building = best !== undefined && best !== chosen && { building: indexName(best.definition) }
  if (chosen !== undefined) {
    const { plan, index, definition } = chosen
    return { ...plan, index, fields: definition.fields, report: { index: indexName(definition), ...building } }
  }
  const isSorted = orderBy?.length === 0
  return {
    index: undefined,
    fields: [],
    head: '',
    ranges: view.keys,
    isSorted,
    isExact: false,
    report: { index: null, ...building },
  }
}

/** The scan of one query over its source. */
class QueryScan {
  readonly source: Source
  readonly filter: RecordFilter
  readonly #view: SortedView
  readonly #missing: MissingFields
  readonly #arrays: ComparedArrays

  constructor(
    view: SortedView,
    source: Source,
    { prefix, where, orderBy = [], select = [] }: NamedFields,
    schemas: RecordSchemas | undefined,
  ) {
    this.source = source
    this.filter = new RecordFilter(where)
    this.#view = view
    this.#arrays = new ComparedArrays(equalitiesOf(where).filter(([field]) => !source.fields.includes(field)))
    const named = [...Object.keys(where), ...orderBy, ...select]
    this.#missing = new MissingFields(
      named.filter((field) => !source.fields.includes(field) && schemas?.lists(prefix, field) !== true),
    )
  }

  /** Visits a superset of the matching records. `part.ranges` must lie within those of the source. */
  async run(
    visit: Visitor,
    part: Partial<Pick<ScanOptions, 'ranges' | 'isReversed' | 'expectedRows'>> = {},
  ): Promise<void> {
    const { index, head } = this.source
    const [missing, arrays] = [this.#missing, this.#arrays]
    const ranges = (part.ranges ?? this.source.ranges).map(({ gte, lt }) => ({ gte: head + gte, lt: head + lt }))
    const mayMatch = (row: Uint8Array): boolean =>
      this.filter.mayMatch(row) || missing.mayBeIn(row) || arrays.mayBeIn(row)
    await this.#view.scan({ ...part, index, ranges, mayMatch }, (key, read) => {
      if (!missing.areAllSeen || !arrays.areAllCleared) {
        const entry = read()
        missing.examine(entry)
        arrays.examine(entry)
      }
      return visit(key, read)
    })
    arrays.check()
  }

  get report(): QueryPlanReport {
    const { scanned } = this.#view
    const missing = scanned > 0 && !this.#missing.areAllSeen && { missingFields: this.#missing.names }
    return { ...this.source.report, scanned, ...missing }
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
  scan: QueryScan,
  { orderBy, after, isReversed, count }: Paging,
): Promise<readonly StoredEntry[]> {
  const { source, filter } = scan
  if (source.isSorted) {
    const matches: StoredEntry[] = []
    const ranges = source.ranges.map((range) => rangeAfter(range, after, isReversed))
    const collect: Visitor = (_, read) => {
      const entry = read()
      if (source.isExact || filter.matches(entry)) matches.push(entry)
      return matches.length < count
    }
    await scan.run(collect, { ranges, isReversed, expectedRows: count })
    return matches
  }
  const paths = pathsOf(orderBy)
  const first = new FirstItems<StoredEntry>(count, isReversed)
  const isWanted = (position: string): boolean =>
    (after === undefined || (isReversed ? position < after : position > after)) && first.wants(position)
  await scan.run((key, read) => {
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
