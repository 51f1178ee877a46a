/** The API that the space of an embedded node and the space of a client have in common. */
import type * as shared from '../handles/handles.ts'
import type { HistoryItem, WatchOptions } from '../handles/access-interface.ts'
import type {
  CountQuery,
  FirstQuery,
  Query,
  QueryPage,
  QueryRow,
  SchemaRestrictions,
  TypedRow,
} from '../handles/query.ts'
import type { KeyUnder, SpaceSchemas, TypedChange } from '../handles/space-schema-types.ts'
import type { LiveEvent, LiveQueryOptions } from '../handles/live-query.ts'
import type { WriteSettings } from '../handles/write-settings.ts'
import type { ReachOptions } from '../node/fleet/replication/replication-progress.ts'
import type { WatchEvent } from '../node/watch/watch.ts'
import type { EntriesQuery, EntryRow } from '../node/api/space-handle.ts'
import type { AgentUndoOptions } from '../undo/driver/undo-hooks.ts'
import type { UndoReport } from '../undo/report.ts'

/**
 * A space of either an embedded node or a client. Await every read and every write.
 *
 *     async function visit(space: AnySpace): Promise<number> {
 *       await space.counter('visits').incr()
 *       return (await space.counter('visits').get()).value
 *     }
 */
export interface AnySpace<Schemas extends SpaceSchemas = SpaceSchemas> extends Public<shared.Handles<Schemas, Either>> {
  readonly name: string
  /** Returns a handle on the same space that applies these settings to all its writes. */
  as(settings: WriteSettings): AnySpace<Schemas>
  /** Applies the writes of `work` atomically, and runs it again if an entry that it has read has changed. */
  transact<T>(
    work: (tx: Public<shared.Handles<Schemas, Either>>) => T,
    settings?: WriteSettings,
  ): AnyReceipt<Awaited<T>>
  entries<Prefix extends string = ''>(prefix?: Prefix): AsyncGenerator<EntryRow<Schemas, KeyUnder<Prefix>>, void, void>
  entries<Prefix extends string = ''>(
    query: EntriesQuery<Prefix>,
  ): AsyncGenerator<EntryRow<Schemas, KeyUnder<Prefix>>, void, void>
  query<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
    query: Query<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
  ): Promise<QueryPage<TypedRow<Schemas, Prefix, Selected>>>
  first<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
    query: FirstQuery<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
  ): Promise<TypedRow<Schemas, Prefix, Selected> | undefined>
  count<Prefix extends string = '', Filtered extends string = never>(
    query?: CountQuery<Prefix, Filtered> & SchemaRestrictions<Schemas, Prefix, Filtered>,
  ): Promise<number>
  watch<Prefix extends string = '', Filtered extends string = never, Selected extends string = never>(
    options: LiveQueryOptions<Prefix, Filtered, Selected> & SchemaRestrictions<Schemas, Prefix, Filtered, Selected>,
  ): AnyLiveQuery<TypedRow<Schemas, Prefix, Selected>>
  watch<Prefix extends string = ''>(
    options?: WatchOptions & { readonly prefix?: Prefix },
  ): AnyWatch<TypedChange<Schemas, KeyUnder<Prefix>>>
  watchKey<Key extends string>(key: Key, options?: WatchOptions): AnyWatch<TypedChange<Schemas, Key>>
  has(key: string): Awaitable<boolean>
  history(key: string): Promise<readonly HistoryItem[]>
  undo(options: AgentUndoOptions): Promise<UndoReport>
}

type Awaitable<T> = T | Promise<T>

/** Drops the protected members of a class, so that any object with the same public members matches. */
type Public<Class> = { [Name in keyof Class]: Class[Name] }

/** Awaiting it waits until the write is durable, and gives its result. */
interface AnyReceipt<Result> extends Pick<Promise<Result>, 'then' | 'catch' | 'finally' | typeof Symbol.toStringTag> {
  readonly result: Awaitable<Result>
  /** False if the write was a no-op. */
  readonly changed: Awaitable<boolean>
  /** Resolves once the write has reached its requested durability. */
  readonly durable: Promise<void>
  /** Resolves with the names of the members that have stored the write, once there are enough. */
  reached(options?: ReachOptions): Promise<readonly string[]>
}

interface AnyWatch<Change> extends AsyncIterableIterator<WatchEvent<Change>, void, void>, AsyncDisposable {
  /** Resolves once the watch has started. Every later change is reported. */
  readonly ready: Promise<void>
}

interface AnyLiveQuery<Row extends QueryRow>
  extends AsyncIterableIterator<LiveEvent<Row>, void, void>, AsyncDisposable {
  /** Resolves once the query has started. Every later change is reported. */
  readonly ready: Promise<void>
}

/** The result types of handles that may belong to a node or to a client. */
interface Either {
  readonly of: unknown
  readonly read: Awaitable<this['of']>
  readonly receipt: AnyReceipt<this['of']>
  readonly watch: AnyWatch<this['of']>
  readonly readOptions: []
  readonly historyOptions: []
  readonly register: Public<shared.AnyRegister<Either, this['of']>>
  readonly record: Public<shared.AnyRecord<Either, this['of']>>
  readonly counter: Public<shared.AnyCounter<Either>>
  readonly set: Public<shared.AnySet<Either, this['of']>>
  readonly flag: Public<shared.AnyFlag<Either>>
  readonly log: Public<shared.AnyLog<Either, this['of']>>
  readonly list: Public<shared.AnyList<Either, this['of']>>
  readonly claim: Public<shared.AnyClaim<Either>>
  readonly budget: Public<shared.AnyBudget<Either>>
  readonly text: Public<shared.AnyText<Either>>
  readonly doc: Public<shared.AnyDoc<Either, this['of']>>
}
