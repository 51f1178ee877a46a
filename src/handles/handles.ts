/**
 * Handles are the objects through which applications read and write entries, such as `space.counter('visits')`. There
 * is one small class for each CRDT type. A handle is cheap to create, and holds no copy of the entry: every call acts
 * on the current state.
 *
 * The type parameter `Kind` says whether a handle belongs to an embedded node or to a client. Applications see these
 * classes only under aliases with `Kind` filled in, such as `RecordHandle<T>` and `ClientRecord<T>`.
 */
import type { Arguments } from '../crdt/argument-validators.ts'
import { checkOptions } from '../base/check-options.ts'
import type { Value } from '../base/encoding/value.ts'
import { checkSince } from '../base/since.ts'
import type { AuthoredText, NamedVersion } from '../crdt/crdt-type-interface.ts'
import type { BudgetState, BudgetValue } from '../crdt/types/budget/budget.ts'
import type { ClaimState } from '../crdt/types/claim.ts'
import type { TypeName } from '../crdt/types/all-types.ts'
import { hold, type Held, type HoldOptions, type Work } from './with-claim.ts'
import { withRights } from './await-escrow-rights.ts'
import type {
  Access,
  HandleResult,
  HandleResults,
  CellSibling,
  HistoryItem,
  Read,
  TextFormat,
  TextReadOptions,
  TextReplaceOptions,
  TextUndoOptions,
  WatchOptions,
} from './access-interface.ts'
import {
  createRecord,
  setArguments,
  updatable,
  type FieldsToSet,
  type RecordAccess,
  type Updatable,
  type Updater,
} from './record-update.ts'
import {
  checkKey,
  invalidOption,
  rejectCallback,
  rejectOptions,
  rejectTrailingOptions,
  withExpiry,
  type ExpiryOptions,
  type RecordExpiryOptions,
} from './write-settings.ts'
import type { FieldName, FieldPath, SchemasByType, SchemaValue, SpaceSchemas } from './space-schema-types.ts'

const listingAdvice = 'to list the entries of a space, call entries({ prefix }) or query({ prefix })'

abstract class AnyHandle<Kind extends HandleResults, T, Other = unknown, Watched = T> {
  readonly key: string
  protected readonly access: Access<Kind>
  protected abstract readonly type: TypeName

  constructor(access: Access<Kind>, key: string) {
    this.access = access
    this.key = key
  }

  get(...options: Kind['readOptions']): HandleResult<Kind, 'read', Read<T, Other>> {
    return this.access.read(this.key, this.type, ...options) as HandleResult<Kind, 'read', Read<T, Other>>
  }

  /** Returns the raw content of the entry: every live value of every cell, including concurrent values. */
  siblings(...options: Kind['readOptions']): HandleResult<Kind, 'read', CellSibling[]> {
    return this.access.siblings(this.key, this.type, ...options)
  }

  /** All changes of this entry with agent, time and reason, oldest first, as far back as the log of the node goes. */
  history(...options: Kind['historyOptions']): Promise<readonly HistoryItem[]> {
    return this.access.history(this.key, ...options)
  }

  watch(options: WatchOptions = {}, ...extra: []): HandleResult<Kind, 'watch', { readonly value?: Watched }> {
    rejectCallback(options, ...extra)
    return this.access.watchKey(this.key, options) as HandleResult<Kind, 'watch', { readonly value?: Watched }>
  }

  /** Deletes the entry, with the values of all types under its key. */
  delete(...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('delete()', extra)
    return this.access.remove(this.key)
  }

  protected run<Result = undefined>(operation: string, args: Arguments): HandleResult<Kind, 'receipt', Result> {
    return this.access.run(this.key, this.type, operation, args) as HandleResult<Kind, 'receipt', Result>
  }
}

export class AnyRegister<Kind extends HandleResults, T> extends AnyHandle<Kind, T | undefined, T> {
  protected readonly type = 'register'

  set(value: T, ...options: [options?: ExpiryOptions]): HandleResult<Kind, 'receipt'> {
    const args = { value }
    return this.run('set', options.length === 0 ? args : withExpiry('set(value, { ttlMs })', args, options))
  }
}

/** The result of reading a record. */
export interface RecordRead<T> extends Read<T | undefined>, Updatable<T> {
  readonly key: string
}

/** The handle of a record. A record that has no fields does not exist, and reads as undefined. */
export class AnyRecord<Kind extends HandleResults, T> extends AnyHandle<Kind, T | undefined> {
  protected readonly type = 'record'

  override get(...options: Kind['readOptions']): HandleResult<Kind, 'read', RecordRead<T>> {
    const { access, key } = this
    const read: unknown = super.get(...options)
    const withUpdate = (result: unknown): unknown =>
      updatable(access as unknown as RecordAccess, { key, ...(result as Read<T>) })
    return read instanceof Promise ? read.then(withUpdate) : withUpdate(read)
  }

  /**
   * Reads the record, and sets the fields that `decide` returns for it. If the record changes in between, it does both
   * again. Resolves with the record as it then is.
   */
  update(decide: Updater<T>, ...extra: []): Promise<RecordRead<T>> {
    rejectOptions('update(decide)', extra)
    this.access.checkWaiting('update')
    if (typeof decide !== 'function')
      throw invalidOption(
        'update needs a read: call update((old) => fields) or (await record.get()).update(fields), or set(fields) to write without a condition',
      )
    const get = (): RecordRead<T> => (this as AnyRecord<HandleResults, T>).get() as RecordRead<T>
    const read = this.access.whenKnown?.(this.key)?.then(get) ?? Promise.resolve(get())
    const updated = read.then((record) => record.update(decide))
    return (this.access as unknown as RecordAccess).transaction?.awaitRead(updated) ?? updated
  }

  /**
   * Creates the record, and resolves with it. Throws `version_mismatch` if it exists. It is a conditional write, so of
   * several callers whose nodes can reach each other, exactly one succeeds.
   */
  create(fields: T, ...options: [options?: ExpiryOptions]): Promise<RecordRead<T>> {
    const args = withExpiry('create(fields, { ttlMs })', { fields }, options)
    this.access.checkWaiting('update')
    return createRecord(this.access as unknown as RecordAccess, this.key, args) as Promise<RecordRead<T>>
  }

  /**
   * Writes the given fields, whatever they hold now, and leaves the others unchanged. Undefined removes a field. If the
   * whole record expires, so do these fields.
   */
  set(fields: FieldsToSet<T>, ...options: [options?: RecordExpiryOptions]): HandleResult<Kind, 'receipt'> {
    const args = setArguments(fields)
    if (options.length === 0) return this.run('set', args)
    return this.run('set', withExpiry('set(fields, { ttlMs })', args, options, ['ttlMs', 'permanent']))
  }

  /** Writes the given fields and removes all others. Concurrent writes to other fields are kept. */
  replace(fields: T, ...options: [options?: ExpiryOptions]): HandleResult<Kind, 'receipt'> {
    const args = { fields }
    return this.run('replace', options.length === 0 ? args : withExpiry('replace(fields, { ttlMs })', args, options))
  }

  /** Removes fields. Each is given by its name, or by the path of names to a nested field. */
  unset(...paths: readonly (FieldName<T> | FieldPath<T>)[]): HandleResult<Kind, 'receipt'> {
    return this.run('unset', { paths })
  }
}

export class AnyCounter<Kind extends HandleResults> extends AnyHandle<Kind, number> {
  protected readonly type = 'counter'

  /** Adds to the counter. The result is the new total on this node, which a caller on another node may get too. */
  incr(by: number = 1, ...extra: []): HandleResult<Kind, 'receipt', number> {
    rejectOptions('incr(by)', extra)
    return this.run('incr', { by })
  }
}

export class AnySet<Kind extends HandleResults, T> extends AnyHandle<Kind, readonly T[]> {
  protected readonly type = 'set'

  /** Reports whether the value is an element, without reading the others. */
  has(value: T, ...options: Kind['readOptions']): HandleResult<Kind, 'read', boolean> {
    if (value === undefined) throw invalidOption('has takes the element to look for: call has(value)')
    return this.access.hasElement(this.key, value, ...options)
  }

  add(...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('add', { values })
  }

  /** Removes elements. A concurrent add of the same element wins over the removal. */
  remove(...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('remove', { values })
  }

  /** Removes elements. The removal wins over concurrent adds. */
  removePermanently(...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('remove', { values, wins: 'remove' })
  }

  /** Deletes the whole entry. To remove an element, use `remove`. */
  override delete(...extra: []): HandleResult<Kind, 'receipt'> {
    if (extra.length > 0)
      throw invalidOption('delete takes no arguments and deletes the whole set: use remove(value) for an element')
    return super.delete()
  }
}

export class AnyFlag<Kind extends HandleResults> extends AnyHandle<Kind, boolean> {
  protected readonly type = 'flag'

  enable(...options: [options?: ExpiryOptions]): HandleResult<Kind, 'receipt'> {
    return this.run('enable', withExpiry('enable({ ttlMs })', {}, options))
  }

  /** Disables the flag. A concurrent enable wins, unless `wins` is `'disable'`. */
  disable(options: { readonly wins?: 'disable' } = {}): HandleResult<Kind, 'receipt'> {
    return this.run('disable', { ...checkOptions(options, ['wins']) })
  }
}

export class AnyLog<Kind extends HandleResults, T> extends AnyHandle<Kind, readonly T[]> {
  protected readonly type = 'log'

  append(...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('append', { values })
  }

  /** Appends and keeps only the newest `keep` items. */
  appendKeeping(keep: number, ...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('append', { values, keep })
  }

  /** Reads the last `count` items, oldest first, without reading the rest of the log. */
  newest(count: number, ...options: Kind['readOptions']): HandleResult<Kind, 'read', readonly T[]> {
    return this.access.newest(this.key, count, ...options) as HandleResult<Kind, 'read', readonly T[]>
  }
}

export class AnyList<Kind extends HandleResults, T> extends AnyHandle<Kind, readonly T[]> {
  protected readonly type = 'list'

  append(...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('append', { values })
  }

  insert(at: number, ...values: readonly T[]): HandleResult<Kind, 'receipt'> {
    if (values.length > 1) rejectTrailingOptions(values)
    return this.run('insert', { at, values })
  }

  /** Removes `count` items from the index `at` on. */
  remove(at: number, count: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('remove(at, count)', extra)
    if (count === undefined) throw invalidOption('a list removes by position, not by value: call remove(at, count)')
    return this.run('remove', { at, count })
  }

  /** `to` is the index of the item after the move. */
  move(from: number, to: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('move(from, to)', extra)
    return this.run('move', { from, to })
  }
}

export class AnyClaim<Kind extends HandleResults> extends AnyHandle<Kind, ClaimState> {
  protected readonly type = 'claim'

  /** Fails with `claim_held` while the claim is held, even under this agent's name. It must be awaited. */
  acquire(ttlMs: number, ...extra: []): HandleResult<Kind, 'receipt', Held> {
    rejectOptions('acquire(ttlMs)', extra)
    if (typeof ttlMs !== 'number') throw invalidOption('acquire takes milliseconds, as in acquire(30_000)')
    return this.run('acquire', { ttlMs })
  }

  /** Extends the claim. Fails with `stale_fence` if it was lost. */
  renew(fence: number, ttlMs: number, ...extra: []): HandleResult<Kind, 'receipt', Held> {
    rejectOptions('renew(fence, ttlMs)', extra)
    if (typeof ttlMs !== 'number')
      throw invalidOption('renew takes the fence and milliseconds, as in renew(fence, 30_000)')
    return this.run('renew', { fence, ttlMs })
  }

  release(fence: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('release(fence)', extra)
    if (typeof fence !== 'number')
      throw invalidOption('release takes the fence that acquire has returned, as in release(held.fence)')
    return this.run('release', { fence })
  }

  /**
   * Guards a transaction. Unless this agent holds the claim with the fencing token `fence`, the transaction fails with
   * `stale_fence` and writes nothing.
   */
  check(fence: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('check(fence)', extra)
    return this.run('check', { fence })
  }

  /**
   * Removes the entry, including its fencing token, which `delete` would keep. Fails with `claim_held` while the claim
   * is held.
   */
  forget(...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('forget()', extra)
    return this.run('forget', {})
  }

  /**
   * Acquires the claim, runs `work` while renewing the claim, and then releases the claim. If the claim is lost
   * meanwhile, the signal passed to `work` aborts, and this call fails with `stale_fence` regardless of the work's
   * result. A client also loses the claim if its node is unreachable for longer than `ttlMs`.
   */
  hold<T>(work: Work<T>, options: HoldOptions = {}): Promise<T> {
    const { access, key } = this
    access.checkWaiting('hold')
    if (typeof work !== 'function') throw invalidOption('hold takes a function, as in hold(work, { ttlMs })')
    const granted = async (write: unknown) => {
      const receipt = write as PromiseLike<Held> & { readonly withoutTurn?: boolean | Promise<boolean> }
      return { ...(await receipt), withoutTurn: (await receipt.withoutTurn) === true }
    }
    const claim = {
      key,
      nowMs: () => access.monotonicMs(),
      acquire: async (ttlMs: number) => granted(this.acquire(ttlMs)),
      renew: async (fence: number, ttlMs: number, signal?: AbortSignal) =>
        granted(new AnyClaim(signal === undefined ? access : access.until(signal), key).renew(fence, ttlMs)),
      release: async (fence: number) => {
        await this.release(fence)
      },
      check: async (fence: number) => {
        await this.check(fence)
      },
      read: async () => this.get() as Promise<Read<ClaimState>> | Read<ClaimState>,
      changes: (signal: AbortSignal) => this.watch({ signal }) as AsyncIterable<unknown>,
    }
    return hold(claim, work, options)
  }
}

interface Reservation {
  readonly id: string
}

interface WaitForRights {
  /** How long to wait for escrow rights from other nodes, provided that the fleet as a whole has enough. */
  readonly waitMs: number
}

interface ReserveOptions {
  /**
   * The node refunds the reservation after this time, unless it has been settled or refunded. By default it never
   * expires.
   */
  readonly ttlMs?: number
}

export class AnyBudget<Kind extends HandleResults> extends AnyHandle<Kind, BudgetValue, unknown, BudgetState> {
  protected readonly type = 'budget'

  /** Adds to the budget, on every call. */
  grant(amount: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('grant(amount)', extra)
    return this.run('grant', { amount })
  }

  /**
   * Creates the budget with this amount, and does nothing if it exists, so every node may call it at every start. It is a
   * conditional write, so it must be awaited. If nodes that cannot reach each other create the budget, the amount counts
   * once, but each can spend all of it. Any excess is reported as `overspent`.
   */
  grantOnce(amount: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('grantOnce(amount)', extra)
    return this.run('grantOnce', { amount })
  }

  /**
   * Spends from the budget, or fails with `budget_exceeded`. A client waits a few seconds for escrow rights from other
   * nodes. An embedded node spends synchronously, and so waits for them only with `waitMs`.
   */
  spend(amount: number, options: WaitForRights): Promise<undefined>
  spend(amount: number): HandleResult<Kind, 'receipt'>
  spend(amount: number, options: Partial<WaitForRights> = {}): unknown {
    const { waitMs } = checkOptions(options, ['waitMs'])
    return waitMs === undefined ? this.run('spend', { amount }) : this.#runWithRights('spend', { amount }, waitMs)
  }

  /**
   * Reserves escrow rights for a cost that is not known yet. It waits for rights as `spend` does.
   */
  reserve(amount: number, options: ReserveOptions & WaitForRights): Promise<Reservation>
  reserve(amount: number, options?: ReserveOptions): HandleResult<Kind, 'receipt', Reservation>
  reserve(amount: number, options: ReserveOptions & Partial<WaitForRights> = {}): unknown {
    const { waitMs, ttlMs } = checkOptions(options, ['waitMs', 'ttlMs'])
    const args = { amount, ...(ttlMs !== undefined && { ttlMs }) }
    return waitMs === undefined ? this.run('reserve', args) : this.#runWithRights('reserve', args, waitMs)
  }

  #runWithRights<Result>(operation: string, args: Arguments, waitMs: number): Promise<Result> {
    this.access.checkWaiting(`${operation} with waitMs`)
    return withRights(async () => (await this.run(operation, args)) as Result, waitMs)
  }

  /**
   * Spends `amount` from a reservation and releases the remainder. If `amount` exceeds the reservation, the excess is
   * taken from the node's unreserved escrow rights.
   */
  settle(id: string, amount: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('settle(id, amount)', extra)
    return this.run('settle', { id, amount })
  }

  /** Cancels a reservation without spending. */
  refund(id: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('refund(id)', extra)
    return this.run('refund', { id })
  }

  /**
   * Refills the budget with this amount at each time matching a cron expression. Whatever remains of the previous
   * period expires. The node that receives this call makes the grants, one period ahead. A changed amount also applies
   * to the current period, and an amount of 0 stops the refills. If `every` or `timeZone` is omitted, it stays as it is.
   * The first call needs `every`, and its time zone is UTC by default.
   */
  refill(options: {
    readonly amount: number
    readonly every?: string
    readonly timeZone?: string
  }): HandleResult<Kind, 'receipt'> {
    const { amount, every, timeZone } = checkOptions(options, ['amount', 'every', 'timeZone'])
    return this.run('refill', {
      amount,
      ...(every !== undefined && { every }),
      ...(timeZone !== undefined && { timeZone }),
    })
  }

  /**
   * Returns a spent amount to the budget, for example after a purchase was undone. The local node can spend the amount
   * again.
   */
  reimburse(amount: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('reimburse(amount)', extra)
    return this.run('reimburse', { amount })
  }

  /** Reduces the budget by `amount`, which is taken from the local node's escrow rights. */
  revoke(amount: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('revoke(amount)', extra)
    return this.run('revoke', { amount })
  }

  /** Gives escrow rights to another node. `to` is the `origin` field of that node's status. */
  transfer(to: string, amount: number, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('transfer(to, amount)', extra)
    return this.run('transfer', { to, amount })
  }
}

export class AnyText<Kind extends HandleResults> extends AnyHandle<Kind, string> {
  protected readonly type = 'text'

  /** Adds to the end of the text, whichever editor wrote it. */
  append(text: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('append(text)', extra)
    return this.run('replace', { find: '', text })
  }

  insert(at: number, text: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('insert(at, text)', extra)
    return this.run('insert', { at, text })
  }

  override delete(): HandleResult<Kind, 'receipt'>
  override delete(at: number, count: number): HandleResult<Kind, 'receipt'>
  override delete(...range: readonly [at?: number, count?: number]): HandleResult<Kind, 'receipt'> {
    rejectOptions('delete(at, count)', range.slice(2))
    // Check the argument count rather than the values, so that an accidentally undefined index does not delete the
    // whole document.
    return range.length === 0 ? super.delete() : this.run('delete', { at: range[0], count: range[1] })
  }

  /**
   * Replaces the passage `find`, which must occur exactly once, with `text`. All texts in the Yjs document are
   * searched, including those that an editor stores under its own root name. An empty `find` matches the end of the
   * text. Formatting is kept, and in rich text a newline separates paragraphs.
   *
   * With the format `markdown`, `find` quotes what `read` returns in that format. A string in place of the options is
   * the `fragment`.
   */
  replace(
    find: string,
    text: string,
    options: string | TextReplaceOptions = {},
    ...extra: []
  ): HandleResult<Kind, 'receipt'> {
    rejectOptions('replace(find, text, options)', extra)
    const given =
      typeof options === 'string' ? { fragment: options } : checkOptions(options, ['format', 'fragment', 'schema'])
    const defined = Object.entries(given).filter(([, value]) => value !== undefined)
    return this.run('replace', { find, text, ...Object.fromEntries(defined) })
  }

  /** Returns the content, whichever editor wrote it. Throws `not_found` if the text or the version does not exist. */
  read<Format extends TextFormat = 'text'>(
    query: TextReadOptions<Format> = {},
    ...options: Kind['historyOptions']
  ): HandleResult<Kind, 'read', Format extends 'yjs' ? Uint8Array : string> {
    return this.access.readText(
      this.key,
      checkOptions(query, ['format', 'fragment', 'versionName']),
      ...options,
    ) as never
  }

  /** Lists the named versions, oldest first. */
  versions(...options: Kind['historyOptions']): HandleResult<Kind, 'read', readonly NamedVersion[]> {
    return this.access.versions(this.key, ...options)
  }

  /** Saves the whole document under a name. Throws `invalid_operation` if another state has that name. */
  saveVersion(name: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('saveVersion(name)', extra)
    return this.run('saveVersion', { name })
  }

  /** Gives the document the content of a version, by an ordinary edit of only what differs. */
  restoreVersion(name: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('restoreVersion(name)', extra)
    return this.run('restoreVersion', { name })
  }

  deleteVersion(name: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('deleteVersion(name)', extra)
    return this.run('deleteVersion', { name })
  }

  /**
   * Applies an update from a Yjs client, in format V1. If the client was offline, pass the state vector that it had
   * before it received anything new. The update is then checked for conflicts with the edits that the client missed.
   */
  update(update: Uint8Array, stateVector?: Uint8Array, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('update(update, stateVector)', extra)
    const known = stateVector && { stateVector: this.access.bytes(stateVector) }
    return this.run('update', { update: this.access.bytes(update), ...known })
  }

  /** Returns who wrote which part of the document, in document order. */
  authors(...options: Kind['historyOptions']): HandleResult<Kind, 'read', readonly AuthoredText[]> {
    return this.access.authors(this.key, ...options)
  }

  /**
   * Undoes one agent's edits and keeps everyone else's: deletes what the agent inserted, and restores what it deleted.
   * The result counts the undone edits. Throws `invalid_operation`, and changes nothing, if any of them is not recorded.
   */
  undo(options: TextUndoOptions): HandleResult<Kind, 'receipt', { readonly edits: number }> {
    const { agent, since, until } = checkOptions(options, ['agent', 'since', 'until'])
    return this.run('undo', {
      agent,
      ...(since !== undefined && { since: checkSince(since) }),
      ...(until !== undefined && { until: checkSince(until, 'until') }),
    })
  }
}

export class AnyDoc<Kind extends HandleResults, T> extends AnyHandle<Kind, T> {
  protected readonly type = 'doc'

  set(path: readonly (string | number)[], value: Value, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('set(path, value)', extra)
    return this.run('set', { path, value })
  }

  unset(path: readonly (string | number)[], ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('unset(path)', extra)
    return this.run('unset', { path })
  }

  /** Applies a change from an Automerge client. */
  change(change: Uint8Array, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('change(change)', extra)
    if (typeof change === 'function') throw invalidOption('a change function cannot be used in a client transaction')
    return this.run('change', { change: this.access.bytes(change) })
  }
}

/** Makes members throw that a caller may expect of a handle, and that JavaScript would read as undefined. */
function rejectMembers(
  { prototype }: { readonly prototype: object },
  names: readonly PropertyKey[],
  advice: string,
): void {
  const get = (): never => {
    throw invalidOption(`a handle holds no data: ${advice}`)
  }
  for (const name of names) Object.defineProperty(prototype, name, { get })
}
rejectMembers(
  AnyHandle,
  ['value', 'exists', 'size', 'length'],
  'read the entry with const { value, exists } = await handle.get()',
)
rejectMembers(AnyList, [Symbol.iterator, Symbol.asyncIterator], `read a list with get(); ${listingAdvice}`)

/** Any string. `Key` is inferred as its literal type, unless the caller passes a type argument. */
type KeyArgument<Key extends string> = Key | (string & {})

/**
 * A handle whose value type comes from the schema of `Key`, or from an explicit type argument, as in
 * `record<Task>(key)`. One of `Key` and `T` always has its default, `never`, and adds nothing to the union.
 */
type TypedHandle<
  Kind extends HandleResults,
  Schemas,
  Type extends keyof SchemasByType,
  Key extends string,
  T,
> = HandleResult<Kind, Type, T | SchemaValue<Schemas, Key, Type>>

/** `Handles` implements this type, so that a CRDT type without a handle method is a compile error. */
type Methods = Readonly<Record<TypeName, (key: string) => unknown>>

/**
 * The base class of spaces and transactions, both embedded and in clients. It has one method per CRDT type, which
 * returns a handle.
 */
export class Handles<Schemas extends SpaceSchemas, Kind extends HandleResults> implements Methods {
  protected readonly access: Access<Kind>

  constructor(access: Access<Kind>) {
    this.access = access
  }

  register<T = never, Key extends string = never>(
    key: KeyArgument<Key>,
    ...extra: []
  ): TypedHandle<Kind, Schemas, 'register', Key, T> {
    rejectOptions('register(key)', extra)
    return new AnyRegister(this.access, checkKey(key))
  }

  record<T = never, Key extends string = never>(
    key: KeyArgument<Key>,
    ...extra: []
  ): TypedHandle<Kind, Schemas, 'record', Key, T> {
    rejectOptions('record(key)', extra)
    return new AnyRecord(this.access, checkKey(key))
  }

  counter(key: string, ...extra: []): HandleResult<Kind, 'counter'> {
    rejectOptions('counter(key)', extra)
    return new AnyCounter(this.access, checkKey(key))
  }

  set<T = never, Key extends string = never>(
    key: KeyArgument<Key>,
    ...extra: []
  ): TypedHandle<Kind, Schemas, 'set', Key, T> {
    if (extra.length > 0)
      throw invalidOption(
        'set(key) returns the handle of a set: to write, call record(key).set(fields), register(key).set(value) or set(key).add(value)',
      )
    return new AnySet(this.access, checkKey(key))
  }

  flag(key: string, ...extra: []): HandleResult<Kind, 'flag'> {
    rejectOptions('flag(key)', extra)
    return new AnyFlag(this.access, checkKey(key))
  }

  log<T = never, Key extends string = never>(
    key: KeyArgument<Key>,
    ...extra: []
  ): TypedHandle<Kind, Schemas, 'log', Key, T> {
    rejectOptions('log(key)', extra)
    return new AnyLog(this.access, checkKey(key))
  }

  list<T = never, Key extends string = never>(
    key: KeyArgument<Key>,
    ...extra: []
  ): TypedHandle<Kind, Schemas, 'list', Key, T> {
    rejectOptions('list(key)', extra)
    if (typeof key !== 'string') throw invalidOption(`list(key) returns the handle of a list: ${listingAdvice}`)
    return new AnyList(this.access, checkKey(key))
  }

  claim(key: string, ...extra: []): HandleResult<Kind, 'claim'> {
    rejectOptions('claim(key)', extra)
    return new AnyClaim(this.access, checkKey(key))
  }

  budget(key: string, ...extra: []): HandleResult<Kind, 'budget'> {
    rejectOptions('budget(key)', extra)
    return new AnyBudget(this.access, checkKey(key))
  }

  text(key: string, ...extra: []): HandleResult<Kind, 'text'> {
    rejectOptions('text(key)', extra)
    return new AnyText(this.access, checkKey(key))
  }

  doc<T = Value>(key: string, ...extra: []): HandleResult<Kind, 'doc', T> {
    rejectOptions('doc(key)', extra)
    return new AnyDoc<Kind, T>(this.access, checkKey(key))
  }

  /** Deletes an entry, with the values of all types under its key. */
  delete(key: string, ...extra: []): HandleResult<Kind, 'receipt'> {
    rejectOptions('delete(key)', extra)
    return this.access.remove(checkKey(key))
  }

  /** Runs an operation given by name, with named arguments. HTTP and the command line write this way. */
  run(
    key: string,
    type: string,
    operation: string,
    args: Arguments,
    ...extra: []
  ): HandleResult<Kind, 'receipt', unknown> {
    if (extra.length > 0) rejectOptions('run(key, type, operation, args)', extra)
    return this.access.run(checkKey(key), type, operation, args)
  }
}
