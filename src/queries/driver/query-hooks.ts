/** Attaches queries to a node: the methods of its spaces, the indexes of their definitions, and live queries. */
import { checkLiveQuery, isLiveQuery, type LiveQueryOptions } from '../../handles/live-query.ts'
import {
  checkCountQuery,
  checkIndex,
  checkQuery,
  firstRowQuery,
  reportedCount,
  type CountQuery,
  type FirstQuery,
  type IndexDeclaration,
  type IndexStatus,
  type Query,
  type QueryPage,
  type SchemaRestrictions,
  type TypedRow,
} from '../../handles/query.ts'
import { updatable } from '../../handles/record-update.ts'
import type { SpaceSchemas } from '../../handles/space-schema-types.ts'
import { rejectCallback, rejectOptions } from '../../handles/write-settings.ts'
import { SpaceHandle } from '../../node/api/space-handle.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import { followDeclaredIndexes, type FieldIndex } from '../field-indexes.ts'
import { LiveQueries } from './live-query-manager.ts'
import type { LiveQuery } from './live-query.ts'
import { Queries, readRow } from './queries.ts'
import type { RecordSchemas } from './record-schemas.ts'
import type { Space } from '../../replica/space.ts'

declare module '../../node/node.ts' {
  interface NodeMembers {
    /** @internal */
    readonly queries: Queries
    /** @internal */
    readonly liveQueries: LiveQueries
  }
}

declare module '../../node/api/space-handle.ts' {
  interface SpaceHandle<Schemas extends SpaceSchemas> {
    /**
     * Returns a page of the records that match `where`, in the order of `orderBy`. The result says which index was
     * used. Without one, the node scans the entries under the prefix, and other callers continue meanwhile.
     */
    query<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
      query: Query<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
    ): Promise<QueryPage<TypedRow<Schemas, Prefix, Selected>>>
    /** Returns the first row of a query, or undefined if no record matches. */
    first<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
      query: FirstQuery<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
    ): Promise<TypedRow<Schemas, Prefix, Selected> | undefined>
    /** Counts the records that match `where`. */
    count<Prefix extends string = '', Filtered extends string = never>(
      query?: CountQuery<Prefix, Filtered> & SchemaRestrictions<Schemas, Prefix, Filtered>,
    ): Promise<number>
    /**
     * Starts a live query over the records that match `where`. It delivers the current rows if `initial` is set, then
     * `ready`, and then an `enter`, `update` or `leave` event whenever the result changes.
     */
    watch<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
      options: LiveQueryOptions<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
    ): LiveQuery<TypedRow<Schemas, Prefix, Selected>>
    /**
     * Declares an index, which every node then builds in the background. Resolves when the declaration is stored, with
     * false if the index existed.
     */
    createIndex(index: IndexDeclaration): Promise<boolean>
    /** Removes an index from all nodes. Resolves with false if there was none. */
    dropIndex(index: IndexDeclaration): Promise<boolean>
    /** Lists the declared indexes, with the progress of those that the node is building. */
    indexes(): Promise<readonly IndexStatus[]>
  }
}

export function queryHooks(node: SkeinNode): readonly NodeHooks[] {
  const { core, scans, held } = node
  const schemasOf = (space: Space): RecordSchemas | undefined =>
    node.hooks.find((hooks) => hooks.recordSchemas !== undefined)?.recordSchemas?.(space)
  const queries = new Queries({ ...core, scans, schemasOf })
  const liveQueries = new LiveQueries({ ...core, held, queries, schemasOf })
  const api: NodeHooks = {
    nodeMembers: { queries, liveQueries },
    spaceMembers: spaceMembers(queries, liveQueries, core.whenStored),
    defined(space, { indexes = [] }: { readonly indexes?: readonly FieldIndex[] }) {
      for (const index of indexes) queries.declare(space, 'create', index)
    },
  }
  return [api, followDeclaredIndexes(core.replica, (space) => node.refreshIndexes(space)), liveQueries]
}

function spaceMembers(
  queries: Queries,
  liveQueries: LiveQueries,
  whenStored: (batch: number) => Promise<void>,
): object {
  async function declare({ access }: SpaceHandle, action: 'create' | 'drop', index: FieldIndex): Promise<boolean> {
    access.checkAlive()
    const { changed, batch } = queries.declare(access.space, action, index, access.agent)
    await whenStored(batch)
    return changed
  }
  return {
    async query(query: Query, ...extra: []) {
      rejectOptions('query({ prefix, where, orderBy, limit })', extra)
      const { access } = this
      const checked = checkQuery(query)
      access.checkAlive()
      if (access.isCatchingUp) await access.caughtUp(query.signal)
      const page = await queries.page(access.space, checked, readRow, { signal: query.signal })
      return { ...page, rows: page.rows.map((row) => updatable(access, row, checked.select)) }
    },
    async first(query: Query, ...extra: []) {
      rejectOptions('first({ prefix, where, orderBy })', extra)
      return (await this.query(firstRowQuery(query))).rows[0]
    },
    async count(query?: CountQuery, ...extra: []) {
      rejectOptions('count({ prefix, where })', extra)
      const { access } = this
      const checked = checkCountQuery(query ?? {})
      access.checkAlive()
      if (access.isCatchingUp) await access.caughtUp(query?.signal)
      return reportedCount(await queries.count(access.space, checked, { signal: query?.signal }))
    },
    watch(options: CountQuery = {}, ...extra: []) {
      rejectCallback(options, ...extra)
      // oxlint-disable-next-line typescript/unbound-method -- `Reflect.apply` binds it
      if (!isLiveQuery(options)) return Reflect.apply(SpaceHandle.prototype.watch, this, [options]) as unknown
      const { access } = this
      const request = checkLiveQuery(options)
      access.checkAlive()
      const caughtUp = access.isCatchingUp ? (signal: AbortSignal) => access.caughtUp(signal) : undefined
      return liveQueries.open(access.space, request, { signal: options.signal, access, caughtUp })
    },
    async createIndex(index: IndexDeclaration) {
      return declare(this, 'create', checkIndex(index))
    },
    async dropIndex(index: IndexDeclaration) {
      this.access.checkKnown()
      return declare(this, 'drop', checkIndex(index))
    },
    async indexes() {
      this.access.checkAlive()
      return queries.indexes(this.access.space)
    },
  } satisfies ThisType<SpaceHandle>
}
