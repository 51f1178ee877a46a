/** Client transactions: operations are staged here and executed atomically by the node. */
import type { Arguments, KeyedOperation } from '@skein/core/plugin'
import { base64Of, fromJson, jsonOf } from '@skein/core/base'
import { checkOperation, Handles, invalidOption, type Access } from '@skein/core/handles'
import type { SpaceSchemas } from '@skein/core'
import type { Remote } from './remote-handles.ts'
import { checkJson, checkSizes } from './check-json.ts'
import type { PendingWrite } from './pending-writes.ts'
import { ClientReceipt } from './receipt.ts'
import type { RemoteSpaceAccess } from './space-access.ts'

/** The `tx` argument that `transact` passes to its function. Its handles can write but cannot read. */
export class ClientTransaction<Schemas extends SpaceSchemas = SpaceSchemas> extends Handles<Schemas, Remote> {
  /** @internal */
  constructor(access: StagedAccess) {
    super(access)
  }
}

/** Runs a transaction's function and returns the operations that it staged. */
export function stageOperations<Schemas extends SpaceSchemas>(
  work: (tx: ClientTransaction<Schemas>) => unknown,
  write: PendingWrite,
  { mainSession, schemas }: RemoteSpaceAccess,
): readonly KeyedOperation[] {
  const access = new StagedAccess(write, schemas)
  let result: unknown
  mainSession.isStaging = true
  try {
    result = work(new ClientTransaction<Schemas>(access))
  } finally {
    access.hasEnded = true
    mainSession.isStaging = false
  }
  if (result instanceof Promise) {
    result.catch(() => undefined)
    throw invalidOption('the function passed to transact must be synchronous, but it returned a promise')
  }
  return access.operations
}

function unsupported(feature: string): never {
  throw invalidOption(`${feature} is not supported in a client transaction, because the node executes it later`)
}

class StagedAccess implements Access<Remote> {
  readonly operations: KeyedOperation[] = []
  hasEnded = false
  readonly #write: PendingWrite
  readonly #schemas: SpaceSchemas | undefined

  constructor(write: PendingWrite, schemas: SpaceSchemas | undefined) {
    this.#write = write
    this.#schemas = schemas
  }

  run(key: string, type: string, op: string, args: Arguments): ClientReceipt<unknown> {
    checkJson(args)
    checkSizes(key, type, op, args)
    if (this.#schemas !== undefined) checkOperation(this.#schemas, key, type, op, args)
    // The request is encoded only after the function has returned, which may change its arguments before then.
    return this.#add({ ...fromJson(JSON.parse(JSON.stringify(jsonOf(args))) as Arguments), key, type, op })
  }

  remove(key: string): ClientReceipt {
    return this.#add({ key, op: 'delete' })
  }

  #add<Result>(operation: KeyedOperation): ClientReceipt<Result> {
    if (this.hasEnded) throw invalidOption('the transaction has ended, and its handles can no longer be used')
    const index = this.operations.push(operation) - 1
    return new ClientReceipt(this.#write, 0, ({ results }) => results?.[index] ?? undefined, true)
  }

  readonly bytes: typeof base64Of = base64Of
  readonly read = (): never => unsupported('reading')
  readonly update = (): never => unsupported('update')
  readonly newest = (): never => unsupported('reading')
  readonly siblings = (): never => unsupported('reading')
  readonly readText = (): never => unsupported('read')
  readonly versions = (): never => unsupported('versions')
  readonly authors = (): never => unsupported('authors')
  readonly history = (): never => unsupported('history')
  readonly watchKey = (): never => unsupported('watch')
  readonly until = (): never => unsupported('hold')
  readonly writer = (): never => unsupported('hold')
  readonly monotonicMs = (): never => unsupported('hold')
  readonly checkWaiting: typeof unsupported = unsupported
}
