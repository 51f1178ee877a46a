/** A space over a connection: handles for its entries, transactions, listings and watches. */
import { limits, SkeinError, type Value } from '@skein/core/base'
import { checkOptions, checkSince } from '@skein/core/primitives'
import type {
  PurgeOptions,
  PurgeResult,
  PurgeSelection,
  CountQuery,
  EntriesQuery,
  EntryRead,
  EntryRow,
  HistoryItem,
  IndexDeclaration,
  IndexStatus,
  LiveQueryOptions,
  Query,
  QueryPage,
  SpaceSchemas,
  TaskQueue,
  AgentUndoOptions,
  UndoReport,
  WatchOptions,
} from '@skein/core'
import {
  checkCountQuery,
  checkIndex,
  checkKey,
  checkLimit,
  checkLiveQuery,
  checkName,
  checkQuery,
  checkSettings,
  firstRowQuery,
  Handles,
  invalidOption,
  isLiveQuery,
  partsOf,
  rejectCallback,
  rejectOptions,
  reportedCount,
  updatable,
  type EntryPart,
  TransactionGuard,
  type FirstQuery,
  type KeyUnder,
  type SchemaRestrictions,
  type TypedChange,
  type TypedRow,
} from '@skein/core/handles'
import type { CallOptions, ReadOptions, Remote } from './remote-handles.ts'
import { call } from './typed-requests.ts'
import { ClientText } from './client-text.ts'
import { ClientDoc } from './client-doc.ts'
import { ClientLiveQuery } from './live-query.ts'
import { ClientPresence } from './presence.ts'
import type { ClientReceipt } from './receipt.ts'
import type { Session } from './reconnecting-session.ts'
import { RemoteSpaceAccess, type ClientWriteSettings, type DefinitionState } from './space-access.ts'
import { ClientTasks } from './tasks.ts'
import { transact, type ClientTransaction } from './transaction.ts'
import { ClientWatch } from './watch.ts'

export class ClientSpace<Schemas extends SpaceSchemas = SpaceSchemas> extends Handles<Schemas, Remote> {
  /**
   * Exists only for the compiler, and must be the first member. Its mapped type makes the compiler compare two spaces
   * member by member, so that a space with schemas is assignable to one without.
   */
  declare readonly '~schemas'?: Required<Schemas>
  readonly name: string
  /** @internal For the clients of plugins. */
  declare readonly access: RemoteSpaceAccess

  constructor(
    session: Session,
    name: string,
    settings: ClientWriteSettings,
    schemas: SpaceSchemas | undefined,
    definitionState?: DefinitionState,
  ) {
    super(
      new RemoteSpaceAccess(
        session,
        checkName(name, 'space name', limits.spaceNameBytes),
        settings,
        schemas,
        new TransactionGuard(session, name),
        definitionState,
      ),
    )
    this.name = name
  }

  /** The same space with other settings for writes. The setting `local` also applies to reads of entries. */
  as({ signal, announce, allowRaces, ...settings }: ClientWriteSettings): ClientSpace<Schemas> {
    const { mainSession, settings: before, schemas, definitionState } = this.access
    return new ClientSpace(
      mainSession,
      this.name,
      {
        ...before,
        ...checkSettings(settings),
        ...(signal && { signal }),
        ...(announce && { announce }),
        ...(allowRaces && { allowRaces }),
      },
      schemas,
      definitionState,
    )
  }

  override text(key: string, ...extra: []): ClientText {
    rejectOptions('text(key)', extra)
    return new ClientText(this.access, checkKey(key))
  }

  override doc<T = Value>(key: string, ...extra: []): ClientDoc<T> {
    rejectOptions('doc(key)', extra)
    return new ClientDoc<T>(this.access, checkKey(key))
  }

  /** The task queue of this space, with untyped inputs and results. Use `createWorker` for typed tasks. */
  get tasks(): TaskQueue<ClientTransaction> {
    return new ClientTasks(this.access)
  }

  /**
   * Short-lived values that agents publish about themselves, never stored on disk. This handle publishes for its own
   * agent.
   */
  get presence(): ClientPresence {
    return new ClientPresence(this.access.session, this.name, this.access.settings.agent)
  }

  /**
   * Runs a transaction, and resolves with what `work` returns. All writes that it makes through `tx` are applied, stored
   * and replicated atomically. If it throws, nothing is written.
   *
   * The transaction is conditional on what it reads through `tx`: if any of that has changed, `work` runs again, even if it
   * threw or wrote nothing. It may be asynchronous, and delays no other caller. One that only writes asks no other node.
   */
  transact<T>(work: (tx: ClientTransaction<Schemas>) => T, settings?: ClientWriteSettings): ClientReceipt<Awaited<T>> {
    if (typeof work !== 'function') throw invalidOption('transact requires a function')
    const { access } = settings === undefined ? this : this.as(settings)
    return transact(access, work) as ClientReceipt<Awaited<T>>
  }

  /**
   * @internal Waits up to `timeoutMs` for this space to be synced in both directions with every member, including
   * members that are currently unreachable. Returns true if that succeeded: every member has all of the connected
   * node's data, and the connected node has every write that the members had made up to that point.
   */
  async barrier(timeoutMs: number): Promise<boolean> {
    return (await this.access.request('barrier', { timeoutMs }))?.missing.length === 0
  }

  /**
   * Deletes the entries with these keys or under these prefixes, and erases their values from the history and the files
   * of every node. It includes entries that are already deleted, requires `admin`, and cannot be undone. Throws
   * `not_found` if nothing matches.
   */
  async purge(selection: PurgeSelection, options: PurgeOptions = {}): Promise<PurgeResult> {
    const { keys = [], prefixes = [] } = checkOptions(selection, ['keys', 'prefixes'])
    const { signal, ...rest } = checkOptions(options, ['dryRun', 'force', 'timeoutMs', 'signal'])
    const { agent, reason } = this.access.settings
    this.access.checkWaiting()
    return call(this.access.session, 'purgeAll', { space: this.name, keys, prefixes, agent, reason, ...rest }, signal)
  }

  /**
   * Reverses what the agents in `by`, which has names or patterns such as `sdr-*`, have written since a time, and keeps
   * the writes of all others. The report lists what a person must check.
   * It requires `admin`, and is safe to interrupt and to repeat. Throws `invalid_operation` if
   * the node's log does not reach back to `since`, or if `until` is missing and the agents have worked again after an undo.
   */
  async undo({ signal, until, ...request }: AgentUndoOptions): Promise<UndoReport> {
    this.access.checkWaiting()
    const period = {
      since: checkSince(request.since),
      ...(until !== undefined && { until: checkSince(until, 'until') }),
    }
    const { agent, reason } = this.access.settings
    return call(this.access.session, 'undo', { ...request, ...period, space: this.name, agent, reason }, signal)
  }

  /** Watches the changes to one entry. */
  watchKey<Key extends string>(
    key: Key,
    options: WatchOptions = {},
    ...extra: []
  ): ClientWatch<TypedChange<Schemas, Key>> {
    rejectCallback(options, ...extra)
    return new ClientWatch(this.access.session, { space: this.name, key: checkKey(key) }, options)
  }

  /**
   * Starts a live query over the records that match `where`. It delivers the current rows if `initial` is set, then
   * `ready`, and then an `enter`, `update` or `leave` event whenever the result changes.
   */
  watch<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
    options: LiveQueryOptions<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
  ): ClientLiveQuery<TypedRow<Schemas, Prefix, Selected>>
  /** Watches the changes to this space, starting now or after a token. */
  watch<Prefix extends string = ''>(
    options?: WatchOptions & { readonly prefix?: Prefix },
  ): ClientWatch<TypedChange<Schemas, KeyUnder<Prefix>>>
  watch(options: WatchOptions & { readonly prefix?: string } = {}, ...extra: []): unknown {
    rejectCallback(options, ...extra)
    const { session } = this.access
    if (isLiveQuery(options)) return new ClientLiveQuery(this.access, checkLiveQuery(options), options.signal)
    const { prefix = '', ...rest } = checkOptions(options, ['prefix', 'since', 'signal', 'values', 'remote'])
    return new ClientWatch(session, { space: this.name, prefix }, rest)
  }

  /**
   * Yields the entries under a prefix in key order, fetching them page by page. An entry that exists throughout the
   * listing appears exactly once. To select records by their fields, use `query`.
   */
  async *entries<Prefix extends string = ''>(
    options: Prefix | EntriesQuery<Prefix> = {},
    ...extra: []
  ): AsyncGenerator<EntryRead & EntryRow<Schemas, KeyUnder<Prefix>>, void, void> {
    rejectOptions('entries({ prefix, limit })', extra)
    const query: EntriesQuery = typeof options === 'string' ? { prefix: options } : options
    const { prefix = '', limit, signal } = checkOptions(query, ['prefix', 'limit', 'signal'])
    const maxEntries = checkLimit(limit)
    const listArgs = { prefix, limit: Math.min(maxEntries, limits.pageItems) }
    let count = 0
    for await (const { entries } of this.access.pages('list', listArgs, signal)) {
      for (const row of entries) {
        const fetched = row.isLarge === true ? await this.access.get(row.key, row.type, signal && { signal }) : row
        // Skip a large entry that was deleted after the page was read, but before its value could be fetched.
        if (fetched === undefined) continue
        const { concurrent = [], ...entry } = fetched
        yield { ...entry, concurrent } as EntryRead & EntryRow<Schemas, KeyUnder<Prefix>>
        if (++count === maxEntries) return
      }
    }
  }

  /** Like `entries`, with a large entry in several parts. Use `exportLines` instead. */
  async *entryParts(prefix: string, limit: number = limits.pageItems): AsyncGenerator<EntryPart, void, void> {
    for await (const { entries } of this.access.pages('list', { prefix, limit })) {
      for (const entry of entries) {
        const { key, type, isLarge } = entry
        if (isLarge === true) yield* partsOf(entry, this.access.pages('get', { key, type, limit }))
        else yield entry
      }
    }
  }

  /**
   * Returns a page of the records that match `where`, in the order of `orderBy`. The result says which index was used.
   * Without one, the node scans the entries under the prefix, and other callers continue meanwhile.
   */
  async query<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
    query: Query<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
    ...extra: []
  ): Promise<QueryPage<TypedRow<Schemas, Prefix, Selected>>> {
    rejectOptions('query({ prefix, where, orderBy, limit })', extra)
    const page = await this.access.request('query', checkQuery(query), query.signal)
    const large = page?.rows.find(({ isLarge }) => isLarge === true)
    if (large !== undefined) {
      const message = `the row of ${large.key} exceeds the limit of ${limits.readCells} fields or ${limits.readBytes} bytes in a response: select less`
      throw new SkeinError('response_too_large', message, { key: large.key })
    }
    const rows = page?.rows.map((row) => updatable(this.access, row, query.select)) ?? []
    return { index: null, scanned: 0, ...page, rows } as never
  }

  /** Returns the first row of a query, or undefined if no record matches. */
  async first<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
    query: FirstQuery<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
    ...extra: []
  ): Promise<TypedRow<Schemas, Prefix, Selected> | undefined> {
    rejectOptions('first({ prefix, where, orderBy })', extra)
    return (await this.query(firstRowQuery(query) as never)).rows[0] as never
  }

  /** Counts the records that match `where`. */
  async count<Prefix extends string = '', Filtered extends string = never>(
    query?: CountQuery<Prefix, Filtered> & SchemaRestrictions<Schemas, Prefix, Filtered>,
    ...extra: []
  ): Promise<number> {
    rejectOptions('count({ prefix, where })', extra)
    const result = await this.access.request('count', checkCountQuery(query ?? {}), query?.signal)
    return result === undefined ? 0 : reportedCount(result)
  }

  /**
   * Declares an index, which every node then builds in the background. Resolves when the declaration is stored, with
   * false if the index existed.
   */
  async createIndex(index: IndexDeclaration): Promise<boolean> {
    const { settings } = this.access
    const response = await this.access.request('createIndex', { ...checkIndex(index), agent: settings.agent })
    return response?.created === true
  }

  /** Removes an index from all nodes. Resolves with false if there was none. */
  async dropIndex(index: IndexDeclaration): Promise<boolean> {
    const response = await this.access.request('dropIndex', { ...checkIndex(index), agent: this.access.settings.agent })
    return response?.dropped === true
  }

  /** Lists the declared indexes, with the progress of those that the node is building. */
  async indexes(): Promise<readonly IndexStatus[]> {
    return (await this.access.request('indexes', {}))?.indexes ?? []
  }

  /**
   * Reads an entry as the named type, and throws `type_mismatch` if it has another. Without a type, reads it as the
   * live type with the highest type id.
   */
  async read(key: string, type?: string, options?: ReadOptions): Promise<EntryRead | undefined> {
    const response = await this.access.get(checkKey(key), type, options)
    return response && { ...response, concurrent: response.concurrent ?? [] }
  }

  /** Reports whether the entry exists. */
  async has(key: string, options: CallOptions = {}): Promise<boolean> {
    const { signal } = checkOptions(options, ['signal'])
    try {
      return (await this.access.request('get', { key: checkKey(key) }, signal)) !== undefined
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'response_too_large') return true
      throw error
    }
  }

  history(key: string, options?: CallOptions): Promise<readonly HistoryItem[]> {
    return this.access.history(checkKey(key), options)
  }
}
