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
import { checkLimit, checkWhere, fits } from '../../src/crdt/handles/where.ts'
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

  /** The common memory of the agents in this space. */
  get memory(): ClientMemory {
    return new ClientMemory(this.access)
  }

  /** The operations on tasks, as the node offers them. `openWorld` gives them types. */
  get tasks(): TaskDoor<ClientTransaction> {
    return new ClientTasks(this.access)
  }

  /**
   * Short-lived values that agents show of themselves. They are never stored on disk. This handle can show a value for its own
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
    const whole = access.pending()
    const operations = stageOperations(work, whole)
    if (operations.length === 0) whole.endUnchanged()
    else access.send(whole, { do: 'transact', operations, ...access.versionsOf(operations) })
    return new ClientReceipt(whole, 0, ({ results }) => results ?? [])
  }

  /**
   * @internal Whether all members, absent ones included, have what the node has of this space, and the node has what they wrote before
   * that.
   */
  async barrier(timeoutMs: number): Promise<boolean> {
    return (await this.access.ask('barrier', { timeoutMs }))?.missing.length === 0
  }

  /** Changes of one entry. */
  watchKey(key: string, options: WatchOptions = {}): ClientWatch {
    return this.access.watchKey(checkKey(key), options)
  }

  /** Changes of this space, starting now or after a token. */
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
    const most = checkLimit(limit)
    const fields = Object.entries(checkWhere(where))
    if (fields.some(([field]) => field.includes(':')))
      throw invalidOption('where: a client cannot filter by a field with a colon in its name')
    const texts = fields.map(([field, value]) => `${field}:${value}`)
    const asked = {
      prefix,
      limit: Math.min(most, limits.pageItems),
      ...(texts.length > 0 && { where: texts }),
    }
    let count = 0
    for await (const { entries } of this.access.pages('list', asked, signal)) {
      for (const row of entries) {
        const found = row.isLarge === true ? await this.access.get(row.key, row.type, signal && { signal }) : row
        // The entry was deleted meanwhile.
        if (found === undefined) continue
        const { concurrent = [], ...entry } = found
        // Check again: the node compares text, in which the number 2 and "2" are equal.
        if (!fits(where, entry.type, entry.value)) continue
        yield { ...entry, concurrent } as EntryRead & EntryRow<Schemas>
        if (++count === most) return
      }
    }
  }

  /** Reads an entry as the named type, or else as the live type with the highest number. */
  async read(key: string, type?: string, options?: ReadOptions): Promise<EntryRead | undefined> {
    const answer = await this.access.get(checkKey(key), type, options)
    return answer && { ...answer, concurrent: answer.concurrent ?? [] }
  }

  /** Does the entry exist? */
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
