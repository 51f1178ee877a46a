/** Defines the options of a write, and validates them and the keys and names that a write uses. */
import { isSystemKey, reservedKeyError } from '../base/reserved-keys.ts'
import type { Durability } from '../base/row-interfaces.ts'
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { utf8Length } from '../base/encoding/bytes.ts'
import { isFields } from '../base/encoding/value.ts'
import type { Arguments } from '../crdt/argument-validators.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { checkOptions } from '../base/check-options.ts'
import { checkBasedOn, type BasedOn } from '../base/based-on-validation.ts'

export interface WriteSettings {
  /** The name of the writing agent. It is stored with every delta and shown in history and conflicts. */
  readonly agent?: string
  /** The reason for the write, shown in history. */
  readonly reason?: string
  readonly durability?: Durability
  /** Delete the written value after this time, unless it has been overwritten by then. */
  readonly ttlMs?: number
  /**
   * The `version` that a read returned, or such versions by key, which may include entries that the write only read.
   * The write fails with `version_mismatch` if one of them has changed. A change on a node that cannot be reached is
   * only revealed by a later merge, as a conflict. The write may wait for its turn, so it must be awaited.
   */
  readonly basedOn?: BasedOn
  /**
   * Trust the node's local state. A conditional write then asks no other node, so several nodes can win. During the
   * node's first catch-up, an entry that has not arrived yet reads as absent, instead of failing with `catching_up`.
   */
  readonly local?: boolean
  /**
   * Allows writes to Skein's own records, under `.skein/`. It is for Skein's packages that run in a client process, and
   * grants no permission. An application that sets it can corrupt tasks and reconcilers.
   */
  readonly allowReserved?: boolean
  /** @internal The node writes under one of its own names. No caller can set this, because `as` rejects it. */
  readonly allowReservedAgent?: boolean
  /** @internal The time by this node's clock after which the write fails with `deadline_exceeded`. */
  readonly deadline?: number | undefined
  /** @internal See `PlannedWrite.retry`. */
  readonly retry?: TurnKeys | undefined
  /** @internal A conditional write does not wait for its turn, because the caller has done that or cannot. */
  readonly skipsTurn?: boolean
  /**
   * @internal Two winners are harmless. The write takes its turn and checks `basedOn`, but is stored as a plain write,
   * without a win or premises. Only a client's `as` accepts it.
   */
  readonly allowRaces?: boolean | undefined
}

const settingsAdvice = 'Settings of a write, such as basedOn or reason, go to space.as({ … })'

type InternalSetting = 'allowReservedAgent' | 'deadline' | 'retry' | 'skipsTurn' | 'allowRaces'

const settingNames = ['agent', 'reason', 'durability', 'ttlMs', 'basedOn', 'local', 'allowReserved'] as const

/**
 * Validates the settings and returns a copy. Callers must use the copy, because a getter on the original could return a
 * different value after validation.
 */
export function checkSettings(settings: WriteSettings): WriteSettings {
  const { agent, reason, durability, ttlMs, basedOn, local, allowReserved } = checkOptions(
    settings as Omit<WriteSettings, InternalSetting>,
    settingNames,
  )
  if (agent !== undefined) checkName(agent, 'agent name', limits.agentBytes)
  if (reason !== undefined) checkName(reason, 'reason', limits.reasonBytes)
  if (durability !== undefined) checkDurability(durability)
  if (ttlMs !== undefined && !(Number.isSafeInteger(ttlMs) && ttlMs > 0 && ttlMs <= limits.ttlMs)) {
    throw invalidOption(`ttlMs must be an integer from 1 to ${limits.ttlMs}, not ${String(ttlMs)}`)
  }
  if (local !== undefined && typeof local !== 'boolean') throw invalidOption('local must be a boolean')
  if (allowReserved !== undefined && typeof allowReserved !== 'boolean')
    throw invalidOption('allowReserved must be a boolean')
  return {
    ...(agent !== undefined && { agent }),
    ...(reason !== undefined && { reason }),
    ...(durability !== undefined && { durability }),
    ...(ttlMs !== undefined && { ttlMs }),
    ...(basedOn !== undefined && { basedOn: checkBasedOn(basedOn) }),
    ...(local !== undefined && { local }),
    ...(allowReserved !== undefined && { allowReserved }),
  }
}

export function checkDurability(durability: unknown): Durability {
  if (durability === 'memory' || durability === 'os' || durability === 'disk') return durability
  throw invalidOption(`durability must be memory, os or disk, not ${String(durability)}`)
}

export function checkKey(key: unknown): string {
  const name = checkName(key, 'key', limits.keyBytes)
  if (isSystemKey(name)) throw reservedKeyError(name)
  return name
}

export function isKey(key: unknown): boolean {
  try {
    checkKey(key)
    return true
  } catch {
    return false
  }
}

export function checkName(name: unknown, label: string, limit: number): string {
  if (typeof name !== 'string' || name === '')
    throw new SkeinError('invalid_argument', `the ${label} must be a non-empty string`)
  if (!name.isWellFormed()) throw new SkeinError('invalid_argument', `the ${label} contains a lone surrogate`)
  const sizeBytes = utf8Length(name)
  if (sizeBytes > limit) {
    throw new SkeinError(
      'invalid_argument',
      `the ${label} has ${sizeBytes} bytes, which exceeds the limit of ${limit}`,
      {
        sizeBytes,
        limit,
      },
    )
  }
  return name
}

export function invalidOption(message: string): SkeinError {
  return new SkeinError('invalid_argument', message)
}

/**
 * Throws if a method was passed more arguments than it takes. JavaScript would ignore them, and with them a condition
 * that the caller relies on, as in `set(fields, { basedOn })`.
 */
export function rejectOptions(call: string, extra: readonly unknown[]): void {
  if (extra.length === 0) return
  if (extra.some((argument) => argument !== undefined))
    throw invalidOption(`too many arguments: call ${call}. ${settingsAdvice}`)
}

export type ExpiryOptions = Pick<WriteSettings, 'ttlMs'>

export interface RecordExpiryOptions extends ExpiryOptions {
  /** The written fields never expire, even if all others of the record do. */
  readonly permanent?: boolean
}

/** Returns the arguments of an operation with the lifetime that `options` names. The node checks the values. */
export function withExpiry(
  call: string,
  args: Arguments,
  options: readonly unknown[],
  names: readonly string[] = ['ttlMs'],
): Arguments {
  const [given = {}, ...extra] = options
  rejectOptions(call, extra)
  if (!isFields(given)) throw invalidOption(`options must be an object: call ${call}`)
  const unknown = Object.keys(given).find((name) => !names.includes(name))
  if (unknown !== undefined) throw invalidOption(`${unknown} is not an option: call ${call}. ${settingsAdvice}`)
  return { ...args, ...given }
}

/** Throws if the last of several values is evidently an object of options, which would be stored as one more value. */
export function rejectTrailingOptions(values: readonly unknown[]): void {
  const last = values.at(-1)
  const names = isFields(last) ? Object.keys(last) : []
  if (names.length === 0 || !names.every((name) => ['ttl', 'ttlMs', 'basedOn'].includes(name))) return
  throw invalidOption(
    `every argument is a value, so { ${names.join(', ')} } would be stored: pass settings as in space.as({ ttlMs }).set(key).add(value), or write that object in a call of its own`,
  )
}

/** Throws if the arguments of `watch` include a callback, which would never be called, or anything after the options. */
export function rejectCallback(...args: readonly unknown[]): void {
  if (args.some((argument) => typeof argument === 'function'))
    throw invalidOption('watch takes no callback: iterate over its result with `for await`')
  if (args[1] !== undefined)
    throw invalidOption('watch takes one object of options, as in watch({ prefix, values: true })')
}
