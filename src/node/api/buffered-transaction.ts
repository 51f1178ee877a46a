/** An application's transaction on an embedded node. See `transaction-run.ts`. */
import { SkeinError } from '../../base/errors.ts'
import { AwaitableWrite } from '../../base/async/awaitable-write.ts'
import { versionsOf, type EntryVersions } from '../../base/based-on-validation.ts'
import type { TurnKeys } from '../../base/collections/turn-queue.ts'
import type { TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Read } from '../../handles/access-interface.ts'
import type { Updated } from '../../handles/record-update.ts'
import type { SpaceSchemas } from '../../handles/space-schema-types.ts'
import { rejectListings } from '../../handles/transaction-guard.ts'
import {
  commitWhenCurrent,
  notCommitted,
  operationOf,
  outcomeBeforeCommit,
  TransactionRun,
  type BufferedWrite,
} from '../../handles/transaction-run.ts'
import { invalidOption } from '../../handles/write-settings.ts'
import type { Arguments } from '../../crdt/argument-validators.ts'
import {
  isConditionalOperation,
  operationNamed,
  rejectUnknownArguments,
  typeNamed,
  type TypeName,
} from '../../crdt/types/all-types.ts'
import { keepWhole } from '../../crdt/whole-transaction.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { PlannedWrite, TypeExtension } from '../hooks.ts'
import { applyInTurn, conditionalReceipt, copyArguments, type Applied } from './conditional-receipt.ts'
import { EntryAccess, NodeHandles, rejectReadOptions } from './embedded-handles.ts'
import type { Receipt } from './receipt.ts'
import type { AccessHost, SpaceAccess } from './space-access.ts'
import { changeOf, rejectInTransaction, type Transaction } from './transaction.ts'
import { entryVersion } from './untyped-entry-read.ts'

class BufferedHandles<Schemas extends SpaceSchemas> extends NodeHandles<Schemas> {}
rejectListings(BufferedHandles)

export function transactEmbedded<Schemas extends SpaceSchemas>(
  access: SpaceAccess<AccessHost>,
  work: (tx: Transaction<Schemas>) => unknown,
): Receipt<unknown> {
  access.checkWaiting()
  const { basedOn, local } = access.settings
  let latest: BufferedAccess
  const first = new TransactionRun(
    (run) => access.guard.during(run, () => work(new BufferedHandles((latest = new BufferedAccess(access, run))))),
    basedOn === undefined ? undefined : versionsOf(basedOn, undefined),
  )
  const write = (run: TransactionRun, versions: EntryVersions | undefined): Receipt<unknown> =>
    access.basedOn(versions).atomically((tx) => {
      latest.staged = run.writes.map((each) => stageWrite(tx, each))
      keepWhole(changeOf(tx))
      return run.result instanceof BufferedReceipt ? run.result.result : run.result
    })
  const isConditional = (run: TransactionRun): boolean =>
    access.takesTurns &&
    (run.hasRead || basedOn !== undefined || run.writes.some(({ type, op }) => isConditionalOperation(type, op)))
  const commit = (run: TransactionRun, retry?: TurnKeys): Promise<Applied<unknown>> => {
    const versions = run.versions()
    if (!isConditional(run)) return Promise.resolve({ receipt: write(run, versions), withoutTurn: undefined })
    return applyInTurn(access.basedOn(versions, retry).turnFor(run.writes, undefined), () => write(run, versions))
  }
  const commitFrom = (start: TransactionRun): Promise<Applied<unknown>> =>
    commitWhenCurrent(start, (run, retry) => afterMicrotasks().then(() => commit(run, retry)), access.retryScope)
  // A function that has read an entry which may not have arrived yet runs again after the first catch-up.
  const { isCatchingUp } = access
  const isTooEarly = (error: unknown): boolean =>
    isCatchingUp && error instanceof SkeinError && error.code === 'catching_up'
  const onceCaughtUp = async (error: unknown): Promise<Applied<unknown>> => {
    if (!isTooEarly(error)) throw error
    await access.caughtUp()
    return commitFrom(first.again())
  }
  if (!first.hasEnded || (first.hasRead && local !== true) || isTooEarly(first.failure?.error))
    return conditionalReceipt(commitFrom(first).catch(onceCaughtUp))
  if (first.failure !== undefined) throw first.failure.error
  return isConditional(first) ? conditionalReceipt(commit(first)) : write(first, first.versions())
}

/** The writes of a transaction with their condition, and the function that stages them. */
export interface PreparedWrites extends Omit<PlannedWrite, 'agent'> {
  readonly work: (tx: Transaction) => unknown
}

/** Like `transactEmbedded`, but `commit` applies the writes, as part of one of the node's own transactions. */
export function transactWithin(
  access: SpaceAccess<AccessHost>,
  work: (tx: Transaction) => unknown,
  named: EntryVersions | undefined,
  commit: (writes: PreparedWrites) => Promise<void>,
): Promise<void> {
  access.checkWaiting()
  let latest: BufferedAccess
  const first = new TransactionRun(
    (run) => access.guard.during(run, () => work(new BufferedHandles((latest = new BufferedAccess(access, run))))),
    named,
  )
  return commitWhenCurrent(
    first,
    async (run, retry) => {
      if (run.hasRead) await afterMicrotasks()
      const versions = run.versions()
      const stage = (tx: Transaction): unknown => (latest.staged = run.writes.map((each) => stageWrite(tx, each)))
      if (run.failure === undefined)
        await commit({ operations: run.writes.map(operationOf), versions, retry, work: stage })
      else await transactEmbedded(access.basedOn(versions), () => undefined)
    },
    access.retryScope,
  )
}

/** Lets a helper that the function has not awaited reach its next write, which then fails the transaction. */
function afterMicrotasks(): Promise<void> {
  return new Promise((resolve) => queueMicrotask(() => process.nextTick(resolve)))
}

function stageWrite(tx: Transaction, { key, type, op, args }: BufferedWrite): Receipt<unknown> {
  return type === undefined ? tx.delete(key) : tx.run(key, type, op, args)
}

class BufferedAccess extends EntryAccess {
  readonly space: Space
  /** The receipts of the writes, once the commit has staged them. */
  staged: readonly Receipt<unknown>[] | undefined
  readonly #access: SpaceAccess<AccessHost>
  readonly #run: TransactionRun
  #unguarded: SpaceAccess<AccessHost> | undefined

  constructor(access: SpaceAccess<AccessHost>, run: TransactionRun) {
    super()
    this.space = access.space
    this.#access = access
    this.#run = run
  }

  get transaction(): TransactionRun {
    return this.#run
  }

  get #reader(): SpaceAccess<AccessHost> {
    return (this.#unguarded ??= this.#access.forTrials())
  }

  entry(key: string): Entry {
    this.#run.checkOpen()
    this.#run.checkUnwritten(key)
    if (isSystemKey(key)) throw invalidOption('the authors and versions of a text cannot be read in a transaction')
    return this.#noteRead(key)
  }

  override read(key: string, type: TypeName, ...options: readonly unknown[]): Read<unknown> {
    rejectReadOptions('get', options)
    this.#run.checkReadable(type)
    const writes = this.#run.writesTo(key)
    if (writes.length === 0) return super.read(key, type)
    this.#noteRead(key)
    return this.#reader.preview(key, type, (tx) => writes.forEach((write) => void stageWrite(tx, write)))
  }

  override hasElement(key: string, value: unknown, ...options: readonly unknown[]): boolean {
    rejectReadOptions('has', options)
    this.#run.checkOpen()
    const writes = this.#run.writesTo(key)
    if (writes.length === 0) return super.hasElement(key, value)
    this.#noteRead(key)
    return this.#reader.previewElement(key, value, (tx) => writes.forEach((write) => void stageWrite(tx, write)))
  }

  #noteRead(key: string): Entry {
    const entry = this.#reader.entry(key)
    this.#run.noteRead(key, entryVersion(entry))
    return entry
  }

  checkKnown(key: string): void {
    this.#access.checkKnown(key)
  }

  override conflicts(key: string): Pick<Read<unknown>, 'conflicts'> {
    return this.#access.conflicts(key)
  }

  run(key: string, type: string, op: string, args: Arguments): Receipt<unknown> {
    // A plugin checks the arguments of its own types.
    if (typeNamed(type) !== undefined) rejectUnknownArguments(type, op, args)
    // It would run only at the commit, and read the document unchecked.
    if (type === 'doc' && typeof args['change'] === 'function')
      throw invalidOption('a change function cannot be used in a transaction: read with get(), and edit by path')
    return this.#add({ key, type, op, args: copyArguments(args) })
  }

  remove(key: string): Receipt {
    return this.#add({ key, type: undefined, op: 'delete', args: {} }) as Receipt
  }

  #add(write: BufferedWrite): Receipt<unknown> {
    return new BufferedReceipt(this, write, this.#run.add(write)) as unknown as Receipt<unknown>
  }

  override update(key: string, args: Arguments | undefined, version: string): Promise<Updated> {
    if (args !== undefined) this.run(key, 'record', 'set', args)
    return Promise.resolve({ version, withoutTurn: undefined })
  }

  override checkWaiting(call: string): void {
    if (call !== 'update') super.checkWaiting(call)
  }

  nowMs(): number {
    return this.#access.nowMs()
  }

  extensionOf(type: TypeId): TypeExtension | undefined {
    return this.#access.extensionOf(type)
  }
}

/** The receipt of one write in a transaction. */
class BufferedReceipt extends AwaitableWrite<unknown> {
  readonly version = ''
  readonly #access: BufferedAccess
  readonly #write: BufferedWrite
  readonly #index: number

  constructor(access: BufferedAccess, write: BufferedWrite, index: number) {
    super()
    this.#access = access
    this.#write = write
    this.#index = index
  }

  get result(): unknown {
    return this.#staged().result
  }

  get changed(): boolean {
    return this.#staged().changed
  }

  get durable(): Promise<never> {
    return rejectInTransaction()
  }

  reached(): Promise<never> {
    return rejectInTransaction()
  }

  protected outcome(): Promise<unknown> {
    if (this.#access.staged !== undefined) return Promise.resolve(this.result)
    const { type, op } = this.#write
    return outcomeBeforeCommit(op, operationNamed(type, op)?.result, this)
  }

  #staged(): Receipt<unknown> {
    const receipt = this.#access.staged?.[this.#index]
    if (receipt === undefined) throw notCommitted(`the outcome of ${this.#write.op}`)
    return receipt
  }
}
