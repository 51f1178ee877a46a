/** The settings of a write, and checks of the names in it. */
import type { Durability } from '../../base/row-interfaces.ts'
import { utf8Length } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { checkOptions } from '../../base/check-options.ts'
import { checkBasedOn, type BasedOn } from '../../base/based-on-validation.ts'

export interface WriteSettings {
  /** The name of the writing agent. It is stored with every delta and shown in history and conflicts. */
  readonly agent?: string
  /** The reason for the write, shown in history. */
  readonly reason?: string
  readonly durability?: Durability
  /** Delete the written value after this time, unless it has been overwritten by then. */
  readonly ttlMs?: number
  /**
   * The `version` of the read on which the write is based; for a transaction over several entries, the versions by key.
   * What other agents changed after that read counts as concurrent: it is not overwritten, and conflict rules apply.
   */
  readonly basedOn?: BasedOn
}

const settingNames = ['agent', 'reason', 'durability', 'ttlMs', 'basedOn'] as const

/**
 * Validates the settings and returns a copy of the values that were checked, because a getter could return something
 * else when read again.
 */
export function checkSettings(settings: WriteSettings): WriteSettings {
  const { agent, reason, durability, ttlMs, basedOn } = checkOptions(settings, settingNames)
  if (agent !== undefined) checkName(agent, 'agent name', limits.agentBytes)
  if (reason !== undefined) checkName(reason, 'reason', limits.reasonBytes)
  if (durability !== undefined) checkDurability(durability)
  if (ttlMs !== undefined && !(Number.isSafeInteger(ttlMs) && ttlMs > 0 && ttlMs <= limits.ttlMs)) {
    throw invalidOption(`ttlMs must be an integer from 1 to ${limits.ttlMs}, not ${String(ttlMs)}`)
  }
  return {
    ...(agent !== undefined && { agent }),
    ...(reason !== undefined && { reason }),
    ...(durability !== undefined && { durability }),
    ...(ttlMs !== undefined && { ttlMs }),
    ...(basedOn !== undefined && { basedOn: checkBasedOn(basedOn) }),
  }
}

export function checkDurability(durability: unknown): Durability {
  if (durability === 'memory' || durability === 'os' || durability === 'disk') return durability
  throw invalidOption(`durability must be memory, os or disk, not ${String(durability)}`)
}

export function checkKey(key: unknown): string {
  const name = checkName(key, 'key', limits.keyBytes)
  if (name.startsWith('\0')) throw new SkeinError('invalid_key', 'keys that begin with U+0000 are reserved')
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
    throw new SkeinError('invalid_key', `the ${label} must be a non-empty string`)
  if (!name.isWellFormed()) throw new SkeinError('invalid_key', `the ${label} contains a lone surrogate`)
  const sizeBytes = utf8Length(name)
  if (sizeBytes > limit) {
    throw new SkeinError('invalid_key', `the ${label} has ${sizeBytes} bytes, which exceeds the limit of ${limit}`, {
      sizeBytes,
      limit,
    })
  }
  return name
}

export function invalidOption(message: string): SkeinError {
  return new SkeinError('invalid_argument', message)
}
