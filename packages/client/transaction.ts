/** A client's transaction. Its reads go to the node at once, and its writes are sent together. See `transaction-run.ts`. */
import type { Arguments, KeyedOperation, TypeName } from '@skein/core/plugin'
import { fromJson, jsonOf, type SkeinError } from '@skein/core/base'
import {
  checkOperation,
  commitWhenCurrent,
  Handles,
  invalidOption,
  operationOf,
  rejectListings,
  TransactionRun,
  type Access,
  type BufferedWrite,
  type TurnKeys,
  type Updated,
} from '@skein/core/handles'
import { versionsOf, type EntryVersions } from '@skein/core/primitives'
import type { CellSibling, Read, SpaceSchemas, TextReadOptions } from '@skein/core'
import type { CallOptions, ReadOptions, Remote } from './remote-handles.ts'
import { checkJson, checkSizes } from './check-json.ts'
import type { PendingWrite } from './pending-writes.ts'
import { ClientReceipt, type WriteResponse } from './receipt.ts'
import { RemoteSpaceAccess } from './space-access.ts'
import { call } from './typed-requests.ts'

/** The `tx` argument that `transact` passes to its function. */
export class ClientTransaction<Schemas extends SpaceSchemas = SpaceSchemas> extends Handles<Schemas, Remote> {
  /** @internal */
  constructor(access: BufferedAccess) {
    super(access)
  }
}
rejectListings(ClientTransaction)

type Work<Schemas extends SpaceSchemas> = (tx: ClientTransaction<Schemas>) => unknown

export function transact<Schemas extends SpaceSchemas>(
  access: RemoteSpaceAccess,
  work: Work<Schemas>,
): ClientReceipt<unknown> {
  const outcome = access.pending()
  let latest = startRun(access, work, outcome, access.settings.basedOn)
  const receipt = new ClientReceipt(outcome, 0, () =>
    latest.result instanceof ClientReceipt ? latest.result.result : latest.result,
  )
  if (latest.hasEnded) {
    // It is sent at once, and so keeps its order among the client's writes.
    if (latest.failure !== undefined) throw latest.failure.error
    send(access, latest, outcome)
    return receipt
  }
  const commit = (run: TransactionRun, retry: TurnKeys | undefined): Promise<WriteResponse> => {
    const write = access.pending()
    send(access, (latest = run), write, retry)
    return write.responseTo(0)
  }
  commitWhenCurrent(latest, commit, access.retryScope).then(
    (ok) => outcome.settle({ kind: 'ok', ok }),
    (error: SkeinError | undefined) =>
      outcome.settle({ kind: 'failed', error: error ?? invalidOption('the function of the transaction failed') }),
  )
  return receipt
}

/** Like `transact`, but `commit` sends the writes, as part of another request. */
export function transactThrough(
  access: RemoteSpaceAccess,
  work: Work<SpaceSchemas>,
  basedOn: EntryVersions | undefined,
  commit: (operations: readonly KeyedOperation[], basedOn: EntryVersions | undefined) => Promise<void>,
): Promise<void> {
  const outcome = access.pending()
  outcome.settle({ kind: 'failed', error: invalidOption('the writes of a task have no results: use transact') })
  return commitWhenCurrent(
    startRun(access, work, outcome, basedOn),
    async (run) => {
      if (run.failure === undefined) return commit(run.writes.map(operationOf), run.versions())
      const check = access.pending()
      send(access, run, check)
      await check.responseTo(0)
    },
    access.retryScope,
  )
}

function startRun<Schemas extends SpaceSchemas>(
  access: RemoteSpaceAccess,
  work: Work<Schemas>,
  outcome: PendingWrite,
  basedOn: string | EntryVersions | undefined,
): TransactionRun {
  return new TransactionRun(
    (run) => access.guard.during(run, () => work(new ClientTransaction(new BufferedAccess(access, run, outcome)))),
    basedOn === undefined ? undefined : versionsOf(basedOn, undefined),
  )
}

function send(access: RemoteSpaceAccess, run: TransactionRun, write: PendingWrite, retry?: TurnKeys): void {
  const basedOn = run.versions()
  if (run.writes.length === 0 && basedOn === undefined) write.endUnchanged()
  else
    access.send(write, {
      do: 'transact',
      operations: run.writes.map(operationOf),
      ...(basedOn && { basedOn }),
      ...(retry && { retry }),
    })
}

function unsupported(feature: string): never {
  throw invalidOption(`${feature} cannot be used in a transaction`)
}

class BufferedAccess implements Access<Remote> {
  readonly #access: RemoteSpaceAccess
  readonly #run: TransactionRun
  readonly #outcome: PendingWrite
  #unguarded: RemoteSpaceAccess | undefined

  constructor(access: RemoteSpaceAccess, run: TransactionRun, outcome: PendingWrite) {
    this.#access = access
    this.#run = run
    this.#outcome = outcome
  }

  get transaction(): TransactionRun {
    return this.#run
  }

  get #reader(): RemoteSpaceAccess {
    const { mainSession, space, settings, schemas } = this.#access
    return (this.#unguarded ??= new RemoteSpaceAccess(mainSession, space, settings, schemas))
  }

  read(key: string, type: TypeName, options?: ReadOptions): Promise<Read<unknown>> {
    const writes = this.#run.writesTo(key)
    if (options?.newest !== undefined) this.#run.checkUnwritten(key)
    return this.#tracked(key, type, options, (read) => (writes.length === 0 ? read : this.#preview(key, type, writes)))
  }

  newest(key: string, count: number, options?: ReadOptions): Promise<readonly unknown[]> {
    this.#run.checkUnwritten(key)
    // The node would answer a request without a count with the whole log.
    return this.#tracked(key, 'log', { ...options, newest: count ?? 0 }, ({ value }) => value as readonly unknown[])
  }

  hasElement(key: string, value: unknown, options?: ReadOptions): Promise<boolean> {
    this.#run.checkOpen()
    const { agent, allowReserved, signal } = this.#access.settings
    const operations = this.#run.writesTo(key).map(operationOf)
    const query = { key, value, ...(operations.length > 0 && { operations, agent, allowReserved }) }
    const found = this.#reader
      .findElement(query, { ...(signal && { signal }), ...options })
      .then(({ has, version }) => {
        this.#run.noteRead(key, version)
        return has
      })
    return this.#run.awaitRead(this.#run.awaitNode(found))
  }

  siblings(key: string, type: TypeName, options?: ReadOptions): Promise<CellSibling[]> {
    this.#run.checkUnwritten(key)
    return this.#tracked(key, type, options, () => this.#reader.siblings(key, type, options))
  }

  readText(key: string, query: TextReadOptions, options?: CallOptions): Promise<string | Uint8Array> {
    if (query.versionName !== undefined) unsupported('versionName')
    this.#run.checkUnwritten(key)
    return this.#tracked(key, 'text', options, () => this.#reader.readText(key, query, options))
  }

  /** Reads the entry and notes its version, which also covers whatever `then` reads of it. */
  #tracked<T>(
    key: string,
    type: TypeName,
    options: ReadOptions | undefined,
    then: (read: Read<unknown>) => T | Promise<T>,
  ): Promise<T> {
    this.#run.checkReadable(type)
    const { signal } = this.#access.settings
    const result = this.#reader.read(key, type, { ...(signal && { signal }), ...options }).then((read) => {
      this.#run.noteRead(key, read.version)
      return then(read)
    })
    return this.#run.awaitRead(this.#run.awaitNode(result))
  }

  async #preview(key: string, type: TypeName, writes: readonly BufferedWrite[]): Promise<Read<unknown>> {
    const { session, space, settings } = this.#access
    const { agent, local, allowReserved, signal } = settings
    const args = { space, type, key, operations: writes.map(operationOf), agent, local, allowReserved }
    const { value, exists, concurrent, by, version } = await call(session, 'preview', args, signal)
    return { value, exists, concurrent, by, version }
  }

  run(key: string, type: string, op: string, args: Arguments): ClientReceipt<unknown> {
    const { schemas } = this.#access
    checkJson(args)
    checkSizes(key, type, op, args)
    if (schemas !== undefined) checkOperation(schemas, key, type, op, args)
    // The request is encoded only after the function has returned, which may change its arguments before then.
    return this.#add({ key, type, op, args: fromJson(JSON.parse(JSON.stringify(jsonOf(args))) as Arguments) })
  }

  remove(key: string): ClientReceipt {
    return this.#add({ key, type: undefined, op: 'delete', args: {} })
  }

  #add<Result>(write: BufferedWrite): ClientReceipt<Result> {
    const run = this.#run
    const index = run.add(write)
    return new ClientReceipt(this.#outcome, 0, ({ results }) => results?.[index] ?? undefined, { run, write })
  }

  update(key: string, args: Arguments | undefined, version: string): Promise<Updated> {
    if (args !== undefined) this.run(key, 'record', 'set', args)
    return Promise.resolve({ version, withoutTurn: undefined })
  }

  checkWaiting(method: string): void {
    if (method !== 'update') unsupported(method)
  }

  readonly bytes = (bytes: Uint8Array): string => bytes.toBase64()
  readonly versions = (): never => unsupported('versions')
  readonly authors = (): never => unsupported('authors')
  readonly history = (): never => unsupported('history')
  readonly watchKey = (): never => unsupported('watch')
  readonly until = (): never => unsupported('hold')
  readonly monotonicMs = (): never => unsupported('hold')
}
