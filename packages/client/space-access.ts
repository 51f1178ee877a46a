/** The `Access` implementation through which a client's handles read and write a space on its node. */
import type {
  Arguments,
  CallInput,
  CallName,
  EntryResponse,
  PagedCallName,
  ResponseOf,
  TypeName,
} from '@skein/core/plugin'
import { jsonOf, limits, SkeinError } from '@skein/core/base'
import { checkOptions, monotonicClock, versionsOf } from '@skein/core/primitives'
import {
  checkOperation,
  TransactionGuard,
  type Access,
  type RetryScope,
  type TurnKeys,
  type Updated,
} from '@skein/core/handles'
import type {
  AuthoredText,
  CellSibling,
  HistoryItem,
  NamedVersion,
  Read,
  SpaceSchemas,
  TextReadOptions,
  WatchOptions,
  WriteSettings,
} from '@skein/core'
import type { CallOptions, ReadOptions, Remote } from './remote-handles.ts'
import { checkJson, checkSizes } from './check-json.ts'
import { absenceDependentOperations } from './generated-operations.ts'
import { PendingWrite, WriteGroup } from './pending-writes.ts'
import { ClientReceipt } from './receipt.ts'
import { call, pages } from './typed-requests.ts'
import { abortedError, type Session } from './reconnecting-session.ts'
import type { RequestOutcome } from './request-queue.ts'
import { ClientWatch } from './watch.ts'

export interface ClientWriteSettings extends WriteSettings {
  /**
   * Aborts the writes. They fail with `aborted` if they were not sent yet, and with `outcome_unknown` if they may have been
   * applied. A `reserve` always fails with `aborted`, and its amount is refunded.
   */
  readonly signal?: AbortSignal
  /** @internal For transactions only: keys whose later reads with `latest` wait for the write, on any node. */
  readonly announce?: readonly string[]
}

/**
 * The clock with which the holder of a claim measures its lease. Browsers do not report how long the host was
 * suspended, so this clock counts any forward jump of the wall clock as elapsed time. The holder may therefore give up
 * a claim too early, but never too late.
 */
const steadyMs: () => number = monotonicClock(() => Date.now())

/** Maximum length of a write that is batched with other writes. Batching gains nothing for a longer write. */
const maxRowCharacters = 16_384

/** The unpaged operations that accept the argument `local`. */
const readsOfEntries: ReadonlySet<CallName> = new Set(['get', 'hasElement', 'query', 'count'])

const emptyBudget = { granted: 0, spent: 0, held: 0, revoked: 0, available: 0, spendable: 0, stranded: 0, overspent: 0 }

/** For each CRDT type, creates the value that a read returns if the entry does not exist. */
const emptyValue: Readonly<Record<TypeName, () => unknown>> = {
  register: () => undefined,
  record: () => undefined,
  counter: () => 0,
  set: () => [],
  flag: () => false,
  log: () => [],
  list: () => [],
  claim: () => ({ holder: null, fence: 0, until: 0 }),
  budget: () => ({ ...emptyBudget, rights: {}, reservations: {} }),
  text: () => '',
  doc: () => ({}),
}

/** Shared by the handles of a space that were opened with one definition. */
export interface DefinitionState {
  /** Why the node has rejected the definition. The calls of the handles fail with this error. */
  rejection: SkeinError | undefined
  /** The generation of the space in which a node has last confirmed the definition. */
  generation: SpaceGeneration | undefined
}

export interface SpaceGeneration {
  readonly number: number
  isDeleted: boolean
}

export class RemoteSpaceAccess implements Access<Remote> {
  /** The session of the client's main node. */
  readonly mainSession: Session
  readonly space: string
  readonly settings: ClientWriteSettings
  readonly schemas: SpaceSchemas | undefined
  readonly guard: TransactionGuard
  readonly definitionState: DefinitionState | undefined
  /**
   * The request fields that all writes through this object share (the space and the write settings), as JSON text
   * without braces.
   */
  readonly #head: string

  constructor(
    session: Session,
    space: string,
    settings: ClientWriteSettings,
    schemas: SpaceSchemas | undefined,
    guard: TransactionGuard = new TransactionGuard(),
    definitionState?: DefinitionState,
  ) {
    this.definitionState = definitionState
    this.guard = guard
    this.mainSession = session
    this.space = space
    this.settings = settings
    this.schemas = schemas
    const { signal: _signal, basedOn: _basedOn, ...rest } = settings
    this.#head = JSON.stringify({ space, ...rest }).slice(1, -1)
  }

  /** The session for the next request: that of a holder, if the main node does not hold the space. */
  get session(): Session {
    const { space, definitionState: definition } = this
    if (definition?.rejection !== undefined) throw definition.rejection
    if (definition?.generation?.isDeleted === true)
      throw new SkeinError('space_deleted', `space ${space} was deleted: open it again with its definition`, { space })
    return this.mainSession.router?.sessionFor(this.space) ?? this.mainSession
  }

  /** The argument that asks for the local state. */
  get #local(): { readonly local?: true } {
    return this.settings.local === true ? { local: true } : {}
  }

  async read(key: string, type: TypeName, options?: ReadOptions): Promise<Read<unknown>> {
    const response = await this.get(key, type, options)
    if (response === undefined) {
      return { value: emptyValue[type](), exists: false, concurrent: [], by: undefined, version: '' }
    }
    const { value, concurrent = [], conflicts, by, version } = response
    return { value, exists: true, concurrent, ...(conflicts && { conflicts }), by, version }
  }

  async newest(key: string, count: number, options: ReadOptions = {}): Promise<readonly unknown[]> {
    // The node checks the range, but would answer a request without a count with the whole log.
    if (typeof count !== 'number')
      throw new SkeinError('invalid_argument', 'newest must be a positive integer', { argument: 'newest' })
    return (await this.read(key, 'log', { ...options, newest: count })).value as readonly unknown[]
  }

  async hasElement(key: string, value: unknown, options?: ReadOptions): Promise<boolean> {
    return (await this.findElement({ key, value }, options)).has
  }

  async findElement(
    query: ArgumentsWithoutSpace<'hasElement'>,
    options: Omit<ReadOptions, 'newest' | 'latest'> = {},
  ): Promise<ResponseOf<'hasElement'>> {
    const { signal, after, timeoutMs } = checkOptions(options, ['signal', 'after', 'timeoutMs'])
    checkJson({ value: query.value })
    return (await this.request('hasElement', { ...query, after, timeoutMs }, signal)) ?? { has: false, version: '' }
  }

  async siblings(key: string, type: string, options?: ReadOptions): Promise<CellSibling[]> {
    return (await this.get(key, type, options, { siblings: true }))?.siblings ?? []
  }

  /** Reads an entry. Returns undefined if it has no value of that type. */
  async get(
    key: string,
    type: string | undefined,
    options: ReadOptions = {},
    extra: { readonly siblings?: true } = {},
  ): Promise<EntryResponse | undefined> {
    const { signal, ...rest } = checkOptions(options, ['signal', 'after', 'timeoutMs', 'newest', 'latest'])
    const query = { key, type, ...extra, ...rest }
    try {
      return await this.request('get', query, signal)
    } catch (error) {
      const needsPaging =
        error instanceof SkeinError && error.code === 'response_too_large' && rest.newest === undefined
      if (!needsPaging) throw error
      return this.#getInPages(query, signal, error)
    }
  }

  /**
   * Reads an entry that is too large for one response, page by page. This works for the items of a log or a set, and
   * for the siblings of any entry. Each page is consistent by itself, but the entry may change between pages.
   * The result has the version of the first page, so that a write based on such a torn read is rejected.
   */
  async #getInPages(
    query: ArgumentsWithoutSpace<'get'>,
    signal: AbortSignal | undefined,
    tooLarge: SkeinError,
  ): Promise<EntryResponse | undefined> {
    const value: unknown[] = []
    const siblings: CellSibling[] = []
    let first: EntryResponse | undefined
    let last: EntryResponse | undefined
    try {
      const args = { ...query, ...this.#local, space: this.space, limit: limits.pageItems }
      for await (const page of pages(this.session, 'get', args, signal)) {
        if (Array.isArray(page.value)) value.push(...(page.value as readonly unknown[]))
        siblings.push(...(page.siblings ?? []))
        first ??= page
        last = page
      }
    } catch (error) {
      if (isMissing(error)) return undefined
      // `invalid_argument` means that this type of entry cannot be read in pages, so report the original size error.
      throw error instanceof SkeinError && error.code === 'invalid_argument' ? tooLarge : error
    }
    return first && last && { ...last, version: first.version, value, ...(last.siblings && { siblings }) }
  }

  async authors(key: string, options: CallOptions = {}): Promise<readonly AuthoredText[]> {
    const { signal } = checkOptions(options, ['signal'])
    return (await this.request('authors', { key, ...this.#local }, signal))?.runs ?? []
  }

  async readText(key: string, query: TextReadOptions, options: CallOptions = {}): Promise<string | Uint8Array> {
    this.checkWaiting()
    const { signal } = checkOptions(options, ['signal'])
    const { content } = await call(
      this.session,
      'readText',
      { space: this.space, key, ...query, ...this.#local },
      signal,
    )
    return query.format === 'yjs' ? Uint8Array.fromBase64(content) : content
  }

  async versions(key: string, options: CallOptions = {}): Promise<readonly NamedVersion[]> {
    const { signal } = checkOptions(options, ['signal'])
    return (await this.request('versions', { key, ...this.#local }, signal))?.versions ?? []
  }

  async history(key: string, options: CallOptions = {}): Promise<readonly HistoryItem[]> {
    const { signal } = checkOptions(options, ['signal'])
    const all: HistoryItem[] = []
    for await (const { items } of this.pages('history', { key, limit: limits.pageItems }, signal)) all.push(...items)
    return all
  }

  watchKey(key: string, options: WatchOptions): ClientWatch {
    return new ClientWatch(this.session, { space: this.space, key }, options)
  }

  run(key: string, type: string, op: string, args: Arguments): ClientReceipt<unknown> {
    this.checkWaiting()
    checkJson(args)
    if (this.schemas !== undefined) checkOperation(this.schemas, key, type, op, args)
    // A write cannot join a group if it has a signal or `basedOn`, because all writes of a group share the same
    // settings. Nor can one that depends on the absence of its entry, which is retried on its own after `catching_up`.
    const dependsOnAbsence = absenceDependentOperations.get(type)?.includes(op) === true
    if (!dependsOnAbsence && this.settings.signal === undefined && this.settings.basedOn === undefined) {
      const row = `[${JSON.stringify(key)},"${type}","${op}",${JSON.stringify(jsonOf(args))}]`
      const { session } = this
      if (row.length <= maxRowCharacters)
        return session.batch(this.#head, row, (id, write) => new WriteGroup(session, this.space, this.#head, id, write))
    }
    checkSizes(key, type, op, args)
    if (op === 'reserve' && this.settings.signal?.aborted === false)
      return this.#reserve(key, args, this.settings.signal)
    return this.#write({ do: 'op', operation: { ...args, type, op } }, key)
  }

  /** The request outlives an aborted call, because only its response has the id with which to refund the amount. */
  #reserve(key: string, args: Arguments, signal: AbortSignal): ClientReceipt<unknown> {
    const { signal: _signal, basedOn, ...settings } = this.settings
    const detached = new RemoteSpaceAccess(this.mainSession, this.space, settings, undefined)
    const request = detached.pending()
    detached.send(request, { do: 'op', key, basedOn, operation: { ...args, type: 'budget', op: 'reserve' } })
    const response = request.responseTo(0)
    const write = this.pending()
    const abort = (): void => {
      write.settle({ kind: 'failed', error: abortedError(signal) })
      const refund = response.then(({ result }) =>
        detached.run(key, 'budget', 'refund', { id: (result as { readonly id: string }).id }),
      )
      this.mainSession.unawaited.track(refund.catch(() => undefined))
    }
    const settle = (outcome: RequestOutcome): void => {
      signal.removeEventListener('abort', abort)
      if (!signal.aborted) write.settle(outcome)
    }
    signal.addEventListener('abort', abort)
    response.then(
      (ok) => settle({ kind: 'ok', ok }),
      (error: SkeinError) => settle({ kind: 'failed', error }),
    )
    return new ClientReceipt(write)
  }

  async update(key: string, args: Arguments | undefined, version: string, retry?: TurnKeys): Promise<Updated> {
    const { mainSession, space, settings, schemas } = this
    const basedOn = settings.basedOn === undefined ? version : { ...versionsOf(settings.basedOn, key), [key]: version }
    const based = new RemoteSpaceAccess(mainSession, space, { ...settings, basedOn, ...(retry && { retry }) }, schemas)
    if (args === undefined) {
      const check = based.pending()
      based.send(check, { do: 'transact', operations: [], basedOn: versionsOf(basedOn, key) })
      return { version, withoutTurn: (await check.responseTo(0)).withoutTurn }
    }
    const receipt = based.run(key, 'record', 'set', args)
    return { version: await receipt.version, withoutTurn: await receipt.withoutTurn }
  }

  remove(key: string): ClientReceipt {
    return this.#write({ do: 'delete' }, key)
  }

  #write<Result>(message: Arguments, key: string): ClientReceipt<Result> {
    const write = this.pending()
    this.send(write, { ...message, key })
    return new ClientReceipt<Result>(write)
  }

  /** Creates a write that has not been sent yet. */
  pending(): PendingWrite {
    this.checkWaiting()
    return new PendingWrite(this.session, this.space)
  }

  /** Sends a write with this object's settings. Fields of `message` take precedence. */
  send(write: PendingWrite, message: Arguments): void {
    const { signal, ...rest } = this.settings
    write.send({ space: this.space, ...rest, ...message }, signal)
  }

  until(signal: AbortSignal): RemoteSpaceAccess {
    const { mainSession, space, settings, schemas, definitionState } = this
    return new RemoteSpaceAccess(mainSession, space, { ...settings, signal }, schemas, undefined, definitionState)
  }

  /** A local transaction must not wait behind one that waits for other nodes. */
  get retryScope(): RetryScope {
    return { owner: this.mainSession, name: `${this.settings.local === true ? 'local' : 'fleet'}/${this.space}` }
  }

  readonly monotonicMs: typeof steadyMs = steadyMs

  checkWaiting(): void {
    this.guard.check(this.settings)
  }

  bytes(bytes: Uint8Array): string {
    return bytes.toBase64()
  }

  /** Runs an operation in this space. Returns undefined if the space or the entry does not exist. */
  async request<Name extends CallName>(
    name: Name,
    args: ArgumentsWithoutSpace<Name>,
    signal?: AbortSignal,
  ): Promise<ResponseOf<Name> | undefined> {
    this.checkWaiting()
    try {
      return await call(
        this.session,
        name,
        { space: this.space, ...args, ...(readsOfEntries.has(name) && this.#local) } as never,
        signal,
      )
    } catch (error) {
      if (isMissing(error)) return undefined
      throw error
    }
  }

  /** Yields the pages of a listing, or none if the space or the entry does not exist. */
  async *pages<Name extends PagedCallName>(
    name: Name,
    args: ArgumentsWithoutSpace<Name>,
    signal?: AbortSignal,
  ): AsyncGenerator<ResponseOf<Name>, void, void> {
    this.checkWaiting()
    try {
      yield* pages(this.session, name, { space: this.space, ...args, ...this.#local } as never, signal)
    } catch (error) {
      if (!isMissing(error)) throw error
    }
  }
}

/** The arguments of an operation, without the `space` argument. */
type ArgumentsWithoutSpace<Name extends CallName> = Omit<CallInput<Name>, 'space'>

function isMissing(error: unknown): boolean {
  return error instanceof SkeinError && error.code === 'not_found'
}
