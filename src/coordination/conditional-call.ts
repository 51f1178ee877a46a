/** One call of a conditional write: whether it needs a turn, on which keys, and for how long it waits. */
import { dryRun } from '../base/dry-run.ts'
import { utf8Length } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { isSystemKey } from '../base/reserved-keys.ts'
import { hasVersion } from '../crdt/based-on.ts'
import type { Entry } from '../crdt/change-set.ts'
import type { Held } from '../handles/with-claim.ts'
import { isKey } from '../handles/write-settings.ts'
import { isConditionalOperation, operationNamed } from '../crdt/types/all-types.ts'
import type { Transaction } from '../node/api/transaction.ts'
import type { PlannedWrite, PlannedOperation, RuleKeys } from '../node/hooks.ts'
import type { Space } from '../replica/space.ts'
import { LateWrites } from './late-writes.ts'
import { maxKeyBytes } from './messages.ts'
import type { TicketKeys } from './tickets.ts'
import { maxCallMs, maxCatchUpMs, silenceMs } from './timing.ts'
import type { TurnProtocol } from './turn-protocol.ts'

/** The delay that `catching_up` asks clients to leave between attempts. */
const retryAfterMs = 100

/** The space as the calling agent sees it. */
export interface LocalHandle {
  entry(key: string, nowMs?: number): Entry
  nowMs(): number
  atomically(work: (tx: Transaction) => void): unknown
}

/** Returns the keys that rules add to the write in the present state, if any. */
export type RuleTrial = (handle: LocalHandle) => RuleKeys | undefined

/** The machine must take a step after each call of a method. */
export class ConditionalCall {
  /** Whether the write goes ahead without its turn. Valid once `wait` has returned undefined. */
  withoutTurn = false
  readonly #protocol: TurnProtocol
  readonly #space: Space
  readonly #write: PlannedWrite
  readonly #ruleTrial: RuleTrial | undefined
  /** The keys for which the call has last waited, or has the turn. */
  #keys: TicketKeys | undefined
  #startedMs: number | undefined
  #giveUpAtMs: number | undefined
  /** What a read still waits for after its turn. */
  #lateWrites: LateWrites | undefined

  constructor(protocol: TurnProtocol, space: Space, write: PlannedWrite, ruleTrial?: RuleTrial) {
    this.#protocol = protocol
    this.#space = space
    this.#write = write
    this.#ruleTrial = ruleTrial
  }

  /**
   * Returns undefined if the write may go on. The caller must then write synchronously, and call `end`. Otherwise it
   * must call `wait` again after `wake`, or after the returned number of milliseconds. `nowMs` is any monotonic time.
   * Throws `catching_up`, and ends the call, if the node is still receiving missed writes at the timeout of the write.
   */
  wait(handle: LocalHandle, nowMs: number, wake: () => void): number | undefined {
    if (this.#lateWrites !== undefined) return this.#lateWrites.wait(this.#space.vector, nowMs)
    const tickets = this.#protocol.ticketsOf(this.#space)
    const { keys, isComplete } = keysOf(handle, this.#write, this.#ruleTrial)
    const earlierKeys = this.#keys
    this.#keys = undefined
    this.withoutTurn = false
    if (keys.written.length + keys.read.length === 0) {
      if (earlierKeys !== undefined) tickets.withdraw(earlierKeys)
      return undefined
    }
    if (!tickets.waitsInLine(keys) && isStale(handle, this.#write)) {
      tickets.rejected(earlierKeys ?? keys)
      return undefined
    }
    // The keys that rules add depend on the state, which may have changed during the wait.
    if (earlierKeys !== undefined && !areSame(earlierKeys, keys)) tickets.withdraw(earlierKeys)
    this.#keys = keys
    const withoutTurn = tickets.enter(keys, wake)
    this.withoutTurn = withoutTurn !== false || !isComplete
    if (withoutTurn === undefined) return this.#pause(keys, nowMs)
    if (!withoutTurn || this.#write.awaited === undefined) return undefined
    // A read can wait longer than a write, because it delays no other call once it has given its turn back.
    this.#lateWrites = new LateWrites(tickets.missingOf(keys), nowMs)
    this.end(false)
    return this.#lateWrites.wait(this.#space.vector, nowMs)
  }

  /** Returns for how long a call without a turn may sleep, or undefined if it goes on. */
  #pause(keys: TicketKeys, nowMs: number): number | undefined {
    const tickets = this.#protocol.ticketsOf(this.#space)
    const isRead = this.#write.awaited !== undefined
    const { timeoutMs = isRead ? maxCatchUpMs : maxCallMs } = this.#write
    const waitedMs = nowMs - (this.#startedMs ??= nowMs)
    if (tickets.isCatchingUp) this.#giveUpAtMs = undefined
    // Before the call's first step, the tickets may not have noticed that the writes have arrived.
    if (tickets.isCatchingUp && waitedMs > 0 && waitedMs >= timeoutMs) {
      tickets.abandon(keys)
      this.end(false)
      if (isRead) return undefined
      const { name: space } = this.#space
      const message = `the conditional write was not applied, because this node is still receiving the writes to space ${space} that it missed; retry, or use another node`
      throw new SkeinError('catching_up', message, { space, retryAfterMs })
    }
    const leftMs = (this.#giveUpAtMs ??= nowMs + maxCallMs) - nowMs
    return leftMs <= 0 ? undefined : Math.min(leftMs, waitedMs < timeoutMs ? timeoutMs - waitedMs : silenceMs)
  }

  /** Whether a call on one of its entries is waiting on this node, or has just been rejected. */
  get isContended(): boolean {
    const { operations, versions = {} } = this.#write
    const hasTicket = (key: string): boolean => this.#protocol.hasTicket(this.#space, key)
    return Object.keys(versions).some(hasTicket) || operations.some(({ key }) => hasTicket(key))
  }

  /** For a call that has written nothing, and has not called `wait`. Returns whether it was based on an old version. */
  noteIfStale(handle: LocalHandle): boolean {
    if (!isStale(handle, this.#write)) return false
    this.#protocol.ticketsOf(this.#space).rejected(keysOf(handle, this.#write, this.#ruleTrial).keys)
    return true
  }

  /** Asks for the turn without waiting for it. */
  prepare(handle: LocalHandle): void {
    const { written = [], read = [], freeing = [] } = this.#ruleTrial?.(handle) ?? {}
    // The writes before this one may change these keys, and an unused turn would then delay it.
    if (written.length + read.length + freeing.length > 0) return
    const { keys } = keysOf(handle, this.#write)
    if (keys.written.length + keys.read.length > 0 && !isStale(handle, this.#write))
      this.#protocol.ticketsOf(this.#space).expect(keys)
  }

  /** Gives the turn back. Returns whether the call needed one. Further calls are ignored. */
  end(hasWritten: boolean): boolean {
    const keys = this.#keys
    this.#keys = undefined
    if (keys === undefined || this.#space.deleted) return false
    const tickets = this.#protocol.ticketsOf(this.#space)
    if (hasWritten || keys.retry !== undefined) tickets.used(keys, hasWritten)
    else tickets.withdraw(keys)
    return true
  }
}

/** Returns the keys on which another node's write could race with this one, as far as they fit into a request. */
function keysOf(
  handle: LocalHandle,
  { operations, versions = {}, announced = [], awaited = [], caller, token, retry }: PlannedWrite,
  ruleTrial?: RuleTrial,
): { readonly keys: TicketKeys; readonly isComplete: boolean } {
  const byKey = Map.groupBy(operations, ({ key }) => key)
  const isFence = ({ type, op }: PlannedOperation): boolean => operationNamed(type, op)?.conditional === 'fence'
  // An operation that follows another on its entry cannot be tried alone.
  const isRacing = (operation: PlannedOperation): boolean =>
    isConditionalOperation(operation.type, operation.op) &&
    (isFence(operation) || byKey.get(operation.key)?.length !== 1 || canRace(handle, operation))
  const isConditional = Object.keys(versions).length > 0 || operations.some(isRacing)
  // An entry that is written without being read needs the turn too, because another transaction may have read it.
  const changed = isConditional ? operations.flatMap((operation) => (isFence(operation) ? [] : operation.key)) : []
  const written = new Set([...changed, ...announced])
  const premises = new Set([...Object.keys(versions), ...operations.filter(isFence).map(({ key }) => key), ...awaited])
  const read = [...premises].filter((key) => !written.has(key))
  let freeBytes = maxKeyBytes
  // A key has a header of up to 3 bytes.
  const fits = (key: string): boolean => (isKey(key) || isRecordKey(key)) && (freeBytes -= 3 + utf8Length(key)) >= 0
  // A fence must not be the key that is left out.
  const keys = { read: read.sort().filter(fits), written: [...written].sort().filter(fits), caller, token }
  const ruled = isConditional ? ruleTrial?.(handle) : undefined
  // The keys of followers come last, because leaving them out does no harm.
  const withRetry = (): TicketKeys =>
    retry === undefined
      ? keys
      : { ...keys, retry: { written: retry.written.filter(fits), read: retry.read.filter(fits) } }
  if (ruled === undefined) return { isComplete: freeBytes >= 0, keys: withRetry() }
  const named = new Set([...written, ...read])
  const isNew = (key: string): boolean => named.size < named.add(key).size
  keys.written.push(...ruled.written.filter(isNew).sort().filter(fits))
  keys.read.push(...ruled.read.filter(isNew).sort().filter(fits))
  const isComplete = freeBytes >= 0 && ruled.isChecked
  keys.read.push(...ruled.freeing.filter(isNew).sort().filter(fits))
  return { isComplete, keys: withRetry() }
}

function areSame(a: TicketKeys, b: TicketKeys): boolean {
  return (['written', 'read'] as const).every(
    (kind) => a[kind].length === b[kind].length && a[kind].every((key, at) => key === b[kind][at]),
  )
}

/** A decision takes its turn on the system entry that records it, and a rule on the key of a term. */
function isRecordKey(key: string): boolean {
  return isSystemKey(key) && utf8Length(key) <= limits.keyBytes && key.isWellFormed()
}

/**
 * Reports whether this node already knows that it must reject the write, which then takes no turn. The write itself reads
 * the clock again, so that is not known of an entry that is about to expire.
 */
function isStale(handle: LocalHandle, { versions = {} }: PlannedWrite): boolean {
  const differs = ([key, version]: [string, string]): boolean => {
    const nowMs = handle.nowMs()
    return [nowMs, nowMs + silenceMs].every((atMs) => !hasVersion(handle.entry(key, atMs), version, atMs))
  }
  try {
    return Object.entries(versions).some(differs)
  } catch (error) {
    if (error instanceof SkeinError) return true
    throw error
  }
}

/** Tries the operation, and writes nothing. One that fails here needs no turn, unless it is about to succeed. */
function canRace(handle: LocalHandle, operation: PlannedOperation): boolean {
  try {
    return dryRun(handle, (tx) => takesSomething(tx, operation, handle.nowMs()))
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    // The write itself reads the clock again, and may find the claim expired.
    return error.code === 'claim_held' && Number(error.details['until']) - handle.nowMs() < silenceMs
  }
}

/** A holder that renews its claim in good time takes nothing, since every other node still rejects an acquisition. */
function takesSomething(tx: Transaction, { key, type = '', op, ...args }: PlannedOperation, nowMs: number): boolean {
  if (type !== 'claim') return tx.run(key, type, op, args).changed
  const before = tx.claim(key).get().value
  const { fence, until } = tx.run(key, type, op, args).result as Held
  return fence !== before.fence || before.until - nowMs < Math.min(silenceMs, (until - nowMs) / 4)
}
