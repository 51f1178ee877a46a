/** A space over a connection: handles for its entries, transactions, listings and watches. */
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { checkOptions } from '../../src/base/options.ts'
import type { HistoryItem, WatchOptions } from '../../src/crdt/handles/access.ts'
import { Handles } from '../../src/crdt/handles/handles.ts'
import type { SpaceSchemas } from '../../src/crdt/handles/schemas.ts'
import { checkKey, checkName, checkSettings, invalidOption } from '../../src/crdt/handles/settings.ts'
import type { EntryRead } from '../../src/node/api/entry-read.ts'
import type { EntriesQuery, EntryRow } from '../../src/node/api/space-handle.ts'
import { checkLimit, checkWhere, matchesWhere } from '../../src/crdt/handles/where.ts'
import type { AskOptions, ReadOptions, Remote } from './remote-handles.ts'
import { ClientMemory } from './memory.ts'
import { ClientPresence } from './presence.ts'
import { ClientReceipt } from './receipt.ts'
import type { Session } from './reconnecting-session.ts'
import { RemoteSpaceAccess, type ClientWriteSettings } from './space-access.ts'
import type { TaskDoor } from '../../src/tasks/task-operations.ts'
import { ClientTasks } from './tasks.ts'
import { stageOperations, type ClientTransaction } from './transaction.ts'
import { ClientWatch } from './watch.ts'

export class ClientSpace<Schemas extends SpaceSchemas = SpaceSchemas> extends Handles<Schemas, Remote> {
  readonly name: string
  declare protected readonly access: RemoteSpaceAccess

  constructor(session: Session, name: string, settings: ClientWriteSettings) {
    super(new RemoteSpaceAccess(session, checkName(name, 'space name', limits.spaceNameBytes), settings))
    this.name = name
  }

  /** The same space with other settings for writes. */
  as({ signal, ...settings }: ClientWriteSettings): ClientSpace<Schemas> {
    const { session, settings: before } = this.access
    return new ClientSpace(session, this.name, { ...before, ...checkSettings(settings), ...(signal && { signal }) })
  }

  /** The memory shared by the agents in this space. */
  get memory(): ClientMemory {
    return new ClientMemory(this.access)
  }

  /** The node's untyped task operations. `openWorld` adds types to them. */
  get tasks(): TaskDoor<ClientTransaction> {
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
   * Everything that `work` writes through its argument becomes one delta, which is applied, stored and replicated as a whole.
   * `work` must be synchronous and cannot read. If it throws, nothing is sent. The receipt's `result` holds the result of each
   * operation.
   */
  transact(
    work: (tx: ClientTransaction<Schemas>) => unknown,
    settings?: ClientWriteSettings,
  ): ClientReceipt<readonly unknown[]> {
    if (typeof work !== 'function') throw invalidOption('transact takes a function')
    const { access } = settings === undefined ? this : this.as(settings)
    const write = access.pending()
    const operations = stageOperations(work, write)
    if (operations.length === 0) write.endUnchanged()
    else access.send(write, { do: 'transact', operations, ...access.versionsOf(operations) })
    return new ClientReceipt(write, 0, ({ results }) => results ?? [])
  }

  /**
   * @internal Reports whether all members, including unreachable ones, have everything that the node has of this space,
   * and the node has everything that they wrote before that.
   */
  async barrier(timeoutMs: number): Promise<boolean> {
    return (await this.access.ask('barrier', { timeoutMs }))?.missing.length === 0
  }

  /** Watches the changes to one entry. */
  watchKey(key: string, options: WatchOptions = {}): ClientWatch {
    return this.access.watchKey(checkKey(key), options)
  }

  /** Watches the changes to this space, starting now or after a token. */
  watch(options: WatchOptions & { readonly prefix?: string } = {}): ClientWatch {
    const { prefix = '', ...rest } = checkOptions(options, ['prefix', 'since', 'signal', 'values', 'remote'])
    return new ClientWatch(this.access.session, { space: this.name, prefix }, rest)
  }

  /**
   * The entries under a prefix in key order, fetched page by page. `where` selects records by their fields. An entry that
   * exists throughout the listing appears exactly once.
   */
  async *entries(options: string | EntriesQuery = {}): AsyncGenerator<EntryRead & EntryRow<Schemas>, void, void> {
    const query = typeof options === 'string' ? { prefix: options } : options
    const { prefix = '', where = {}, limit, signal } = checkOptions(query, ['prefix', 'where', 'limit', 'signal'])
    const maxEntries = checkLimit(limit)
    const fields = Object.entries(checkWhere(where))
    if (fields.some(([field]) => field.includes(':')))
      throw invalidOption('where: a client cannot filter by a field with a colon in its name')
    const texts = fields.map(([field, value]) => `${field}:${value}`)
    const listArgs = {
      prefix,
      limit: Math.min(maxEntries, limits.pageItems),
      ...(texts.length > 0 && { where: texts }),
    }
    let count = 0
    for await (const { entries } of this.access.pages('list', listArgs, signal)) {
      for (const row of entries) {
        const fetched = row.isLarge === true ? await this.access.get(row.key, row.type, signal && { signal }) : row
        // The entry was deleted meanwhile.
        if (fetched === undefined) continue
        const { concurrent = [], ...entry } = fetched
        // Check again: the node compares text, in which the number 2 and "2" are equal.
        if (!matchesWhere(where, entry.type, entry.value)) continue
        yield { ...entry, concurrent } as EntryRead & EntryRow<Schemas>
        if (++count === maxEntries) return
      }
    }
  }

  /** Reads an entry as the named type, or else as the live type with the highest number. */
  async read(key: string, type?: string, options?: ReadOptions): Promise<EntryRead | undefined> {
    const answer = await this.access.get(checkKey(key), type, options)
    return answer && { ...answer, concurrent: answer.concurrent ?? [] }
  }

  /** Reports whether the entry exists. */
  async has(key: string): Promise<boolean> {
    try {
      return (await this.access.ask('get', { key: checkKey(key) })) !== undefined
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'answer_too_large') return true
      throw error
    }
  }

  history(key: string, options?: AskOptions): Promise<readonly HistoryItem[]> {
    return this.access.history(checkKey(key), options)
  }
}
