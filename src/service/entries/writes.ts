/** Executes client writes, deduplicates their retries, and waits for their write concerns. */
import { versionsOf } from '../../base/based-on-validation.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Receipt } from '../../node/api/receipt.ts'
import { checkKey, checkName, checkSettings, type WriteSettings } from '../../handles/write-settings.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { changeOf, type Transaction } from '../../node/api/transaction.ts'
import type { SkeinNode } from '../../node/node.ts'
import { agentOf, hasPermission, requireWritePermission, redactError, type Caller } from '../auth/authorize.ts'
import type { FleetView } from '../fleet-view.ts'
import { isInterim, type DeferredWrites, type ReplayedResponse, type Sessions } from '../dedup/sessions.ts'
import { decodeBinaryArguments, jsonOf } from '../../base/encoding/json.ts'
import {
  isConditionalOperation,
  rejectUnknownArguments,
  requireType,
  type TypeName,
} from '../../crdt/types/all-types.ts'
import { keepWhole } from '../../crdt/whole-transaction.ts'
import type { Read } from '../../handles/access-interface.ts'
import { checkSize } from '../../node/api/large-entry-pages.ts'
import { runInTransaction, type KeyedOperation } from './client-transaction.ts'
import type { RequestTurn } from './request-turn.ts'
import { versionAfter } from './client-versions-and-etags.ts'
import { problemOf, type ProblemDetails } from '../problem-details.ts'
import { Stopwatch } from '../../node/driver/stopwatch.ts'
import {
  awaitWriteConcern,
  parseWriteConcern,
  resolvesWithin,
  type WriteConcernResult,
  type WriteConcern,
} from './write-concern.ts'
import type { Space } from '../../replica/space.ts'
import { anything, invalid, mapOf, object, boolean, type ValueOf } from '../../base/schema.ts'

/** How long a group may apply writes before it lets other callers run. An ordinary group takes about 3 ms. */
const groupSliceMs = 50

/** The responses that a session retains, by write number. */
export interface SessionResponses {
  readonly deferred: Pick<DeferredWrites, 'add'>
  replay(number: number): ReplayedResponse | undefined
  hasAnswered(number: number): boolean
  retain(number: number, response: Value): void
  reject(number: number, error: unknown): void
}

/** The arguments that all writes have in common. */
export interface WriteRequest extends Omit<
  WriteSettings,
  'basedOn' | 'allowRaces' | 'deadline' | 'retry' | 'skipsTurn' | 'allowReservedAgent'
> {
  readonly idempotencyKey?: string
  readonly deadline?: number
  /**
   * Deduplicates the writes of a stream client, in place of an idempotency key: the client's session, and the number of
   * this write in that session. The client sends only the number, and the server adds the session.
   */
  readonly once?: { readonly session: SessionResponses; readonly number: number; readonly requestId: number }
  readonly wait?: string
  readonly timeoutMs?: number
}

/** `admit` adds the turn for which a conditional request has waited. */
type BasedWriteRequest = WriteRequest & { readonly turn?: RequestTurn } & Pick<WriteSettings, 'basedOn' | 'allowRaces'>

interface PreviewTarget {
  readonly space: string
  readonly key: string
}

export type TypedOperation = Readonly<Record<string, unknown>> & { readonly type: string; readonly op: string }

/** The part of the response that is known as soon as the write has been applied. */
export interface AppliedWrite {
  readonly version: string
  /** False if the write changed nothing. */
  readonly changed: boolean
  readonly result?: unknown
  /** Only for a conditional write: true if it went ahead without its turn. */
  readonly withoutTurn?: boolean
}

export interface TransactResult extends Omit<AppliedWrite, 'result'> {
  readonly results: readonly unknown[]
  readonly entries: readonly { readonly key: string; readonly version: string }[]
}

export type WriteOutcome<Result = AppliedWrite> = Result &
  WriteConcernResult & {
    /** True if this response was replayed from an earlier request. */
    readonly replayed?: boolean
  }

interface KeyedWrite {
  readonly session: SessionResponses
  readonly number: number
}

/** Runs a synchronous commit, or throws if that must not happen. */
export type CommitGuard = <T>(commit: () => T) => T

const alreadyApplied = new Error('an earlier request has applied this write')

export class Writes {
  readonly #node: SkeinNode
  readonly #fleet: FleetView
  readonly #sessions: Sessions
  readonly #separatesWrites: (space: Space) => boolean
  /**
   * Called with the error of each rejected write in a group of writes. The group's request succeeds as a whole, so the
   * error would not be counted or logged otherwise.
   */
  onRejected: (error: unknown) => void = () => undefined

  constructor(node: SkeinNode, fleet: FleetView, sessions: Sessions, separatesWrites: (space: Space) => boolean) {
    this.#node = node
    this.#fleet = fleet
    this.#sessions = sessions
    this.#separatesWrites = separatesWrites
  }

  operate(
    caller: Caller,
    space: string,
    key: string,
    operation: TypedOperation,
    request: BasedWriteRequest,
  ): Promise<WriteOutcome> {
    return this.write(caller, space, [key], ['op', operation], request, (handle) => {
      const { type, op, ...args } = operation
      rejectUnknownArguments(type, op, args)
      return appliedTo(caller, handle, key, handle.access.run(key, type, op, decodeBinaryArguments(type, op, args)))
    })
  }

  /**
   * Applies a group of writes to individual entries. A rejected write does not stop later ones. In the client's
   * session, the writes are numbered consecutively from `once.number`, and the response to each write is
   * retained separately for retries. A slow group calls `pause` between two writes.
   */
  async operateAll(
    caller: Caller,
    space: string,
    rows: readonly GroupRow[],
    request: WriteRequest,
    pause: () => Promise<void>,
  ): Promise<GroupResponse> {
    const { once, reason, durability, ttlMs, local, allowReserved, deadline } = request
    const { timeoutMs } = parseWriteConcern(undefined, request.timeoutMs)
    checkName(space, 'space name', limits.spaceNameBytes)
    const settings = {
      agent: agentOf(caller, request.agent),
      reason,
      durability,
      ttlMs,
      local,
      allowReserved,
    } as WriteSettings
    const others: Record<string, GroupWriteResult> = {}
    /**
     * The durability promises of the writes. There is nearly always just one, because a group that does not pause
     * belongs to one commit batch.
     */
    const stored = new Set<Promise<void>>()
    const existed = this.#node.replica.find(space) !== undefined
    let isNeeded = existed
    // Fail the whole request, which the client resends. It would report the failure of a single write as final.
    if (once?.session.hasAnswered(once.number) !== true && local !== true)
      this.#inSpace(space, once, () => this.#node.firstCatchUp.checkWritable(space))
    const handle = this.#node.servedSpace(space).withOnly({ ...checkSettings(settings), deadline, skipsTurn: true })
    const run = (on: SpaceHandle | Transaction, [key, type, op, args]: GroupRow): Receipt<unknown> => {
      requireWritePermission(caller, 'write', space, { key, ...(type === 'budget' && { type, op, id: args['id'] }) })
      rejectUnknownArguments(type, op, args)
      if (local !== true && isConditionalOperation(type, op))
        throw invalid('rows', `must not contain ${op} of a ${type}, which needs a turn: send it with op or transact`)
      const decoded = decodeBinaryArguments(type, op, args)
      // The handle would check the arguments again.
      return on === handle ? handle.access.run(checkKey(key), type, op, decoded) : on.run(key, type, op, decoded)
    }
    const areNew = rows.every((_, at) => once?.session.hasAnswered(once.number + at) !== true)
    const held = this.#node.replica.find(space)
    const mayCombine = areNew && (held === undefined || !this.#separatesWrites(held))
    let slice = new Stopwatch()
    const combined = mayCombine ? applyAsOneDelta(handle, rows, run, slice) : undefined
    for (const [at, row] of rows.entries()) {
      // A space that was created only for this group must be removed in the same step.
      if (combined === undefined && isNeeded && slice.exceeds(groupSliceMs)) {
        // A commit may fail during the pause. The response reports that, so it is not an unhandled rejection.
        void Promise.allSettled(stored)
        await pause()
        slice = new Stopwatch()
      }
      try {
        const replay = once?.session.replay(once.number + at)
        if (replay !== undefined) {
          others[at] = replay.response as unknown as AppliedWrite
          stored.add(replay.durable())
          continue
        }
        const [receipt, applied] = appliedTo(caller, handle, row[0], combined?.[at] ?? run(handle, row))
        once?.session.retain(once.number + at, applied as unknown as Value)
        stored.add(receipt.durable)
        others[at] = applied
        isNeeded = true
      } catch (error) {
        // If the node is closing or the group is late, fail the whole request. The client resends the group, and gets
        // the retained responses for the writes that were already applied.
        const code = error instanceof SkeinError ? error.code : undefined
        if (code === 'closed') throw error
        if (code === 'deadline_exceeded' && once !== undefined) {
          void Promise.allSettled(stored)
          once.session.deferred.add(space, once.requestId, once.number, code)
          if (!isNeeded) this.#removeSpace(space)
          throw error
        }
        isNeeded ||= needsSpace(error)
        this.onRejected(error)
        const rejection = redactError(caller, error)
        once?.session.reject(once.number + at, rejection)
        others[at] = { problem: problemOf(rejection) }
      }
    }
    if (!isNeeded) this.#removeSpace(space)
    const [only = Promise.resolve()] = stored
    const whenStored = stored.size < 2 ? only : Promise.all(stored).then(() => undefined)
    return { others, durable: await resolvesWithin(whenStored, timeoutMs) }
  }

  remove(caller: Caller, space: string, key: string, request: BasedWriteRequest): Promise<WriteOutcome> {
    return this.write(caller, space, [key], ['delete'], request, (handle) => {
      if (handle.has(key)) return appliedTo(caller, handle, key, handle.delete(key))
      // A failed precondition takes precedence, so check it with an empty transaction.
      if (request.basedOn !== undefined)
        handle.atomically(() => undefined, { basedOn: versionsOf(request.basedOn, key) })
      throw new SkeinError('not_found', `space ${space} has no entry ${key}`, { key })
    })
  }

  /** `hasRead`: the node has derived the operations from the entries, so they mean only what they change. */
  transact(
    caller: Caller,
    space: string,
    operations: readonly KeyedOperation[],
    request: BasedWriteRequest,
    { hasRead = false }: { readonly hasRead?: boolean } = {},
  ): Promise<WriteOutcome<TransactResult>> {
    const keys = [...new Set(operations.map(({ key }) => key))]
    return this.write(caller, space, keys, ['transact', operations], request, (handle) => {
      const receipt = handle.atomically((tx) => {
        const results = runInTransaction(tx, operations)
        if (!hasRead) keepWhole(changeOf(tx))
        return results
      })
      const applied = {
        version: receipt.version,
        changed: receipt.changed,
        results: operations.map(({ key }, at) => visibleResult(caller, space, key, receipt.result[at]) ?? null),
        entries: keys.map((key) => ({ key, version: handle.version(key) })),
      }
      return [receipt, applied]
    })
  }

  /** Reports whether a set would have an element after the operations. Nothing is applied. */
  previewElement(
    caller: Caller,
    target: PreviewTarget,
    value: unknown,
    operations: readonly KeyedOperation[],
    request: WriteRequest,
  ): boolean {
    return this.#trial(caller, target, operations, request, ({ access }) =>
      access.previewElement(target.key, value, (tx) => runInTransaction(tx, operations)),
    )
  }

  /** Reads an entry as the operations would leave it. Nothing is applied, and no space is left behind. */
  preview(
    caller: Caller,
    target: PreviewTarget & { readonly type: string },
    operations: readonly KeyedOperation[],
    request: WriteRequest,
  ): Omit<Read<unknown>, 'conflicts'> {
    const type = requireType(target.type).name as TypeName
    return this.#trial(caller, target, operations, request, ({ access }) => {
      checkSize(access.entry(checkKey(target.key)), {})
      return access.preview(target.key, type, (tx) => runInTransaction(tx, operations))
    })
  }

  #trial<T>(
    caller: Caller,
    { space, key }: PreviewTarget,
    operations: readonly KeyedOperation[],
    { agent, local, allowReserved }: WriteRequest,
    run: (handle: SpaceHandle) => T,
  ): T {
    if (operations.some((operation) => operation.key !== key))
      throw invalid('operations', `must all have the key ${key}`)
    const settings = checkSettings({ agent: agentOf(caller, agent), local, allowReserved } as WriteSettings)
    const existed = this.#node.replica.find(space) !== undefined
    const read = this.#inSpace(space, undefined, (handle) => run(handle.withOnly(settings)))
    if (!existed) this.#removeSpace(space)
    return read
  }

  /**
   * Performs a write and waits for its write concern. The checks, the write and the recording of its response happen
   * synchronously, so no other request can intervene.
   */
  async write<Result extends AppliedWrite>(
    caller: Caller,
    space: string,
    keys: readonly string[],
    content: readonly unknown[],
    request: BasedWriteRequest,
    write: (handle: SpaceHandle) => readonly [Receipt<unknown>, Result],
  ): Promise<WriteOutcome<Result>> {
    const { idempotencyKey, reason, durability, ttlMs, basedOn, local, allowReserved, allowRaces, deadline } = request
    const wait = parseWriteConcern(request.wait, request.timeoutMs)
    checkName(space, 'space name', limits.spaceNameBytes)
    for (const key of keys) checkKey(key)
    const agent = agentOf(caller, request.agent)
    const once =
      idempotencyKey === undefined
        ? request.once
        : this.#onceByKey(caller, agent, idempotencyKey, [space, keys, jsonOf(content), reason, ttlMs, basedOn])
    const replay = once?.session.replay(once.number)
    if (replay !== undefined) return this.#replayResponse(space, replay, wait)
    const settings = { agent, reason, durability, ttlMs, basedOn, local, allowReserved } as WriteSettings
    const existed = this.#node.replica.find(space) !== undefined
    let written: readonly [Receipt<unknown>, Result]
    try {
      written = this.#inSpace(space, request.once, (handle) => {
        if (request.turn?.failure !== undefined) throw request.turn.failure
        return write(handle.withOnly({ ...checkSettings(settings), allowRaces, deadline, skipsTurn: true }))
      })
    } catch (error) {
      // A stream retains its own rejections.
      if (idempotencyKey !== undefined && usesUpKey(error, deadline)) once?.session.reject(once.number, error)
      throw error
    }
    const [receipt, result] = written
    request.turn?.end(receipt.dot !== undefined)
    const applied = request.turn === undefined ? result : { ...result, withoutTurn: request.turn.withoutTurn }
    once?.session.retain(once.number, applied as unknown as Value)
    // Wait for the write concern on the resulting version, not only on this write's own delta. A write that changed
    // nothing has no delta, but it still waits until the state that it saw is durable.
    const concern = awaitWriteConcern(this.#fleet, space, applied.version, () => receipt.durable, wait)
    // An empty write, such as a transaction that only checks its reads, needs no space.
    if (!existed && keys.length === 0) this.#removeSpace(space)
    return { ...applied, ...(await concern) }
  }

  /**
   * Applies a write that has no result at most once for an idempotency key. `write` may wait, and must pass its commit
   * through `guard`. Once any call with the key has committed, the others succeed too, whatever else stands in their way.
   */
  async once(
    caller: Caller,
    agent: string | undefined,
    key: string,
    write: (guard: CommitGuard) => Promise<void>,
  ): Promise<void> {
    const lookUp = (): KeyedWrite => this.#onceByKey(caller, agentOf(caller, agent), key, [])
    try {
      await write((commit) => {
        const { session, number } = lookUp()
        if (session.replay(number) !== undefined) throw alreadyApplied
        const receipt = commit()
        session.retain(number, null)
        return receipt
      })
    } catch (error) {
      const { session, number } = lookUp()
      const replay = session.replay(number)
      if (replay === undefined) throw error
      await replay.durable()
    }
  }

  /** Identifies a write by its Idempotency-Key, as the only write of that key's session. */
  #onceByKey(caller: Caller, agent: string | undefined, key: string, request: readonly unknown[]): KeyedWrite {
    // Without tokens, all requests have the same caller id, so append the agent's name to give each agent its own quota.
    const holder = caller.agent === undefined && agent !== undefined ? `${caller.id} ${agent}` : caller.id
    return { session: this.#sessions.forKey(caller.id, key, [agent, request], holder), number: 1 }
  }

  /**
   * Runs a write, creating its space if necessary. If the write fails, a newly created space is removed again, unless
   * a retry needs it.
   */
  #inSpace<T>(name: string, once: WriteRequest['once'], write: (handle: SpaceHandle) => T): T {
    const existed = this.#node.replica.find(name) !== undefined
    const handle = this.#node.servedSpace(name)
    try {
      return write(handle)
    } catch (error) {
      if (!existed && !needsSpace(error)) this.#removeSpace(name)
      if (error instanceof SkeinError && (error.code === 'catching_up' || error.code === 'deadline_exceeded'))
        once?.session.deferred.add(name, once.requestId, once.number, error.code)
      throw error
    }
  }

  #removeSpace(name: string): void {
    const { replica } = this.#node
    const space = replica.find(name)
    if (space !== undefined) replica.discardSpace(space)
  }

  async #replayResponse<Result extends AppliedWrite>(
    space: string,
    { response, durable }: ReplayedResponse,
    wait: WriteConcern,
  ): Promise<WriteOutcome<Result>> {
    const applied = response as unknown as Result
    return {
      ...applied,
      ...(await awaitWriteConcern(this.#fleet, space, applied.version, durable, wait)),
      replayed: true,
    }
  }
}

/**
 * Whether a rejection is the answer to every later request with its key. A caller may repeat a request under its key
 * after a failure of the server, or a rejection such as `claim_held`. A caller that sets a deadline expects delayed
 * copies of its request, which must not succeed after it has seen such a rejection.
 */
function usesUpKey(error: unknown, deadline: number | undefined): boolean {
  const { status, retryable } = problemOf(error)
  return status < 500 && !isInterim(error) && (!retryable || deadline !== undefined)
}

/** Whether the node needs the space of a rejected write, to ask its peers for what a retry lacks. */
function needsSpace(error: unknown): boolean {
  return error instanceof SkeinError && error.retryable && error.code !== 'deadline_exceeded'
}

type Written = Pick<Receipt<unknown>, 'result' | 'changed' | 'version' | 'durable'>

/**
 * Applies all rows as one delta, which takes a fifth less time than one delta per row. Returns undefined if a row is
 * rejected, two rows write to the same entry, or they take too long; the caller then applies each row separately.
 */
function applyAsOneDelta(
  handle: SpaceHandle,
  rows: readonly GroupRow[],
  run: (tx: Transaction, row: GroupRow) => Receipt<unknown>,
  slice: Stopwatch,
): readonly Written[] | undefined {
  if (rows.length < 2) return undefined
  // A transaction would not see the keys that editors have just typed; see `NodeHooks.beforeTextOperation`.
  if (rows.some(([, type]) => type === 'text')) return undefined
  if (new Set(rows.map(([key]) => key)).size < rows.length) return undefined
  const runInTime = (tx: Transaction, row: GroupRow): Receipt<unknown> => {
    if (slice.exceeds(groupSliceMs)) throw new Error('the group is too slow for one step')
    return run(tx, row)
  }
  try {
    const { result: receipts, version, durable } = handle.atomically((tx) => rows.map((row) => runInTime(tx, row)))
    return receipts.map(({ result, changed }) => ({
      result,
      changed,
      durable,
      version: changed ? version : '',
    }))
  } catch {
    return undefined
  }
}

function appliedTo<R extends Written>(
  caller: Caller,
  handle: SpaceHandle,
  key: string,
  receipt: R,
): readonly [R, AppliedWrite] {
  const result = receipt.result === undefined ? undefined : visibleResult(caller, handle.name, key, receipt.result)
  const version = versionAfter(handle.version(key), receipt.version)
  return [receipt, { version, changed: receipt.changed, ...(result !== undefined && { result }) }]
}

/** The only result that is a number is the total of a counter, which is for a caller that may read it. */
function visibleResult(caller: Caller, space: string, key: string, result: unknown): unknown {
  return typeof result === 'number' && !hasPermission(caller, 'read', space, key) ? undefined : result
}

// Write groups: several independent single-entry writes that a client sends as one request, and that get one response.
// Grouping saves overhead, because applications write in bursts, and their writes mostly differ only in key and value.

export type GroupRow = readonly [key: string, type: string, op: string, args: Readonly<Record<string, unknown>>]

type GroupWriteResult = AppliedWrite | { readonly problem: ProblemDetails }

export const groupResponse = object({
  others: mapOf(anything, 'By row index: the response to each write, or the problem if it was rejected.'),
  durable: { ...boolean, description: 'All writes are as durable as requested.' },
})
export interface GroupResponse extends ValueOf<typeof groupResponse> {
  readonly others: Readonly<Record<string, GroupWriteResult>>
}

export function checkRows(rows: readonly unknown[]): asserts rows is readonly GroupRow[] {
  if (rows.length > limits.streamRows) throw invalid('rows', `must have at most ${limits.streamRows} rows`)
  if (!rows.every(isRow)) throw invalid('rows', 'must each be [key, type, operation, arguments]')
}

export function isRow(row: unknown): row is GroupRow {
  if (!Array.isArray(row) || row.length !== 4) return false
  const [key, type, op, args] = row as readonly unknown[]
  const areNames = typeof key === 'string' && typeof type === 'string' && typeof op === 'string'
  return areNames && typeof args === 'object' && args !== null && !Array.isArray(args)
}
