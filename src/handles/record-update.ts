/** `update`: a write to a record that is based on a read of it. An embedded node and a client share it. */
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { asFields, isFields, isObject } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import type { Arguments } from '../crdt/argument-validators.ts'
import type { RetryScope } from './retry-queue.ts'
import type { TransactionGuard } from './transaction-guard.ts'
import { equalValues } from './schema-validation.ts'
import { commitWhenCurrent, TransactionRun } from './transaction-run.ts'
import { invalidOption, rejectOptions } from './write-settings.ts'

/** Fields to set. Nested objects are merged field by field, and a field that is undefined is removed. */
export type FieldsToSet<T> = T extends readonly unknown[] | Uint8Array
  ? T
  : T extends object
    ? { readonly [Name in keyof T]?: FieldsToSet<T[Name]> | undefined }
    : T

/** Fields to update. Each gets exactly its value, so a nested object must be whole. A field that is undefined is removed. */
export type FieldsToUpdate<T> = T extends object ? { readonly [Name in keyof T]?: Whole<T[Name]> | undefined } : T

/** `T`, in which a field that may be absent may also be undefined. */
type Whole<T> = T extends readonly unknown[] | Uint8Array
  ? T
  : T extends object
    ? { readonly [Name in keyof T]: Whole<T[Name]> | (Record<never, never> extends Pick<T, Name> ? undefined : never) }
    : T

/** Receives the record, or undefined if there is none. Returns the fields to set, or undefined to write nothing. */
export type Updater<Record> = {
  // A method, so that the compiler accepts a space with schemas where one without is expected.
  decide(
    value: Record | undefined,
  ): FieldsToUpdate<Record> | undefined | PromiseLike<FieldsToUpdate<Record> | undefined>
}['decide']

/** A read of a record, or of some of its fields. */
export interface Updatable<Record> {
  /**
   * Sets fields on the basis of this read, and resolves when they are durable. Throws `version_mismatch` if the
   * record has changed since. A change on a node that cannot be reached is only revealed by a later merge, as a conflict.
   *
   * A field that is named gets exactly that value, and the others stay. Only what differs from the read is written.
   *
   * A function receives a copy of the whole record, which it may change and return. It is a transaction on the record:
   * it runs again if that has changed. It must not use the space itself.
   *
   * The read follows its own updates: `value` and `version` advance, so it can be updated again.
   */
  update(fields: FieldsToUpdate<Record> | Updater<Record>): Promise<this>
  /** After `update`: true if it went ahead without its turn. False does not rule out a second winner. */
  readonly withoutTurn: boolean | undefined
}

interface RecordState {
  readonly key: string
  readonly value: unknown
  readonly version: string
}

export interface Updated {
  /** The record's version after the write. */
  readonly version: string
  readonly withoutTurn: boolean | undefined
}

export interface RecordAccess {
  /** Set inside a transaction, where `update` only buffers its write. */
  readonly transaction?: TransactionRun
  read(key: string, type: 'record'): Omit<RecordState, 'key'> | PromiseLike<Omit<RecordState, 'key'>>
  /** Runs `set` on a record that has this version. Resolves when the write is durable. Without `args`, it only checks. */
  update(key: string, args: Arguments | undefined, version: string, retry?: TurnKeys): Promise<Updated>
  checkWaiting(call: string): void
  /** These two are absent inside a transaction, which is guarded and runs again as a whole. */
  readonly retryScope?: RetryScope
  readonly guard?: TransactionGuard
}

/** Returns a copy of a read, a query row or a live event, with the method `update`. */
export function updatable<State extends RecordState>(
  access: RecordAccess,
  state: State,
  select?: readonly string[],
): State & Updatable<unknown> {
  return Object.assign(new UpdatableRead(access, undefined, select), state)
}

/** Runs `set` on a record that must not exist. Resolves with a read of the new record. */
export function createRecord(access: RecordAccess, key: string, args: Arguments): Promise<Updatable<unknown>> {
  const { fields } = setArguments(args['fields'])
  const value = withFields(undefined, fields)
  // A record without fields does not exist, so every caller would succeed.
  if (!isFields(fields) || Object.keys(value as object).length === 0)
    throw invalidOption("create needs at least one field, as in create({ status: 'new' })")
  const write = async (): Promise<Updatable<unknown>> => {
    const { version, withoutTurn } = await access.update(key, args, '')
    return Object.assign(new UpdatableRead(access, withoutTurn), { key, value, version, exists: true, concurrent: [] })
  }
  const { transaction } = access
  if (transaction === undefined) return write()
  const writeIfAbsent = async (): Promise<Updatable<unknown>> => {
    const writesBefore = transaction.writesTo(key).length
    const read = await access.read(key, 'record')
    if (read.value === undefined && transaction.writesTo(key).length === writesBefore) return write()
    throw new SkeinError('version_mismatch', `${key} already exists`, { key, exists: true })
  }
  return transaction.awaitRead(writeIfAbsent())
}

class UpdatableRead implements Updatable<unknown> {
  declare key: string
  declare value: unknown
  declare version: string
  /** Only the result of `get` has it. */
  declare exists?: boolean
  /** Only a live event has it. */
  declare isLarge?: true
  readonly #access: RecordAccess
  #withoutTurn: boolean | undefined
  /** The fields that a row was restricted to, until the whole record is read. */
  #select: readonly string[] | undefined

  constructor(access: RecordAccess, withoutTurn?: boolean, select?: readonly string[]) {
    this.#select = select
    this.#withoutTurn = withoutTurn
    this.#access = access
  }

  get withoutTurn(): boolean | undefined {
    return this.#withoutTurn
  }

  /** A getter, so that the method can be destructured together with `value`. */
  get update(): (fields: unknown, ...extra: []) => Promise<this> {
    return (fields, ...extra) => {
      rejectOptions('update(fields)', extra)
      this.#access.checkWaiting('update')
      const { transaction } = this.#access
      if (this.#select !== undefined && isFields(fields)) rejectPartlySelected(fields, this.#select)
      if (typeof fields !== 'function') return transaction ? this.#buffer(fields) : this.#write(fields)
      const decide = fields as Updater<unknown>
      return transaction ? transaction.awaitRead(this.#decideIn(transaction, decide)) : this.#decide(decide)
    }
  }

  /** Throws at once, or a transaction that does not await this write would be committed without it. */
  #buffer(fields: unknown): Promise<this> {
    void this.#access.update(this.key, updateArguments(fields), this.version)
    return Promise.resolve(this.#advance(withFields(this.value, fields) as object))
  }

  /** No version protects a read from the writes of its own transaction. */
  async #decideIn(run: TransactionRun, decide: Updater<unknown>): Promise<this> {
    const writesBefore = run.writesTo(this.key).length
    if (writesBefore > 0) await this.#readAgain()
    const fields = await decideOnCopy(decide, this.value)
    if (run.writesTo(this.key).length > writesBefore)
      throw invalidOption(`the transaction wrote ${this.key} during an update of it: await one update before the next`)
    return fields === undefined ? this : this.#buffer(fields)
  }

  async #write(fields: unknown, { key, value, version }: RecordState = this, retry?: TurnKeys): Promise<this> {
    const written = this.#access.update(key, updateArguments(fields), version, retry)
    const next = withFields(value, fields) as object
    ;({ version: this.version, withoutTurn: this.#withoutTurn } = await written)
    return this.#advance(next)
  }

  #advance(next: object): this {
    this.value = Object.keys(next).length === 0 ? undefined : next
    if ('exists' in this) this.exists = this.value !== undefined
    return this
  }

  #decide(decide: Updater<unknown>): Promise<this> {
    const { guard, retryScope } = this.#access as Required<RecordAccess>
    let basis: RecordState | undefined
    const work = async (run: TransactionRun): Promise<unknown> => {
      // A row may lack fields that were not selected, or its whole value. The function must not take them for absent.
      if (basis !== undefined || !('exists' in this)) await run.awaitNode(this.#readAgain())
      // Another update may advance this read while the function runs.
      const { key, value, version } = this
      basis = { key, value, version }
      run.noteRead(key, version)
      const fields = await guard.during(run, () => decideOnCopy(decide, value), 'update')
      if (fields !== undefined) run.add({ key, type: 'record', op: 'set', args: { fields } })
      return fields
    }
    return commitWhenCurrent(
      new TransactionRun(work),
      ({ result }, retry) => (result === undefined ? this.#decline(basis, retry) : this.#write(result, basis, retry)),
      retryScope,
    )
  }

  async #decline({ key, version }: RecordState = this, retry?: TurnKeys): Promise<this> {
    this.#withoutTurn = (await this.#access.update(key, undefined, version, retry)).withoutTurn
    return this
  }

  async #readAgain(): Promise<void> {
    const read = await this.#access.read(this.key, 'record')
    Object.assign(this, 'exists' in this ? read : { value: read.value, version: read.version })
    delete this.isLarge
    this.#select = undefined
  }
}

/** A caller that handed such an object back would remove the rest of it unknowingly. */
function rejectPartlySelected(fields: Arguments, select: readonly string[]): void {
  for (const [name = ''] of select.map((path) => path.split('.')))
    if (isFields(fields[name]) && !select.includes(name))
      throw invalidOption(
        `update would replace ${name}, of which this row has only a part: select all of it, or pass a function`,
      )
}

/** Returns the arguments of the operation `set`, which lists the fields to remove separately. */
export function setArguments(fields: unknown): Arguments {
  const unset = isFields(fields) ? undefinedPaths(fields, [], []) : []
  return unset.length === 0 ? { fields } : { fields, unset }
}

/** `exact` makes a difference only to nested objects. */
function updateArguments(fields: unknown): Arguments {
  const args = setArguments(fields)
  return isFields(fields) && Object.values(fields).some(isFields) ? { ...args, exact: true } : args
}

function undefinedPaths(fields: Arguments, path: readonly string[], found: string[][]): string[][] {
  const limit = limits.valueDepth
  if (path.length > limit)
    throw new SkeinError('too_large', `fields must be nested at most ${limit} levels deep`, { limit })
  for (const name of Object.keys(fields)) {
    const field = fields[name]
    if (field === undefined) found.push([...path, name])
    else if (isFields(field)) undefinedPaths(field, [...path, name], found)
  }
  return found
}

/** Returns what `update(fields)` makes of a value. It shares nothing with `fields`, which the caller may change later. */
function withFields(value: unknown, fields: unknown): unknown {
  if (!isFields(fields)) return typeof fields === 'object' ? structuredClone(fields) : fields
  const merged: Record<string, unknown> = {}
  if (isObject(value)) for (const name of Object.keys(value)) merged[name] = value[name]
  for (const name of Object.keys(fields)) {
    if (fields[name] === undefined) Reflect.deleteProperty(merged, name)
    else merged[name] = withFields(undefined, fields[name])
  }
  return merged
}

/**
 * Returns the fields that `decide` returns for a copy of the value. Throws if it has changed a field of the copy that it
 * does not return. Freezing the copy would not do, because outside strict mode an assignment then has no effect.
 */
function decideOnCopy(decide: Updater<unknown>, value: unknown): unknown {
  const copy = deepCopy(value)
  const checked = (fields: unknown): unknown => {
    const [before, after] = [asFields(value), asFields(copy)]
    for (const name of Object.keys({ ...before, ...after })) {
      if ((isObject(fields) && Object.hasOwn(fields, name)) || equalValues(before[name], after[name])) continue
      throw invalidOption(
        `the function of update changed ${name} in its argument, which writes nothing: return that field, with undefined as its value to remove it`,
      )
    }
    return fields
  }
  const fields: unknown = decide(copy)
  return isObject(fields) && typeof fields['then'] === 'function'
    ? Promise.resolve(fields).then(checked)
    : checked(fields)
}

function deepCopy(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(deepCopy)
  if (value instanceof Uint8Array) return Uint8Array.from(value)
  if (!isObject(value)) return value
  const copy: Record<string, unknown> = {}
  for (const name of Object.keys(value)) copy[name] = deepCopy(value[name])
  return copy
}
