/**
 * The observe-only period, during which controllers report drift but make no repairs. Its length is the `repair`
 * setting of the first controller that started in the space, unless an operator overrides it.
 *
 *     hold/repairs  { until, begun: { <host>: { at, repair } } }
 *
 * Each host writes its setting to its own field of `begun`, and the earliest wins. With a single shared field, a new
 * host that had not received the entry yet would overwrite it, and suspend the repairs of the whole fleet.
 */
import { asFields } from '@skein/core/base'
import { integer, mapOf, object, parseLenient, string, type ValueOf } from '@skein/core/schema'
import { spanMs } from './manifest.ts'

export const repairsKey = 'hold/repairs'
export const defaultRepairSetting = 'after 1d'

/**
 * The record of the observe-only period. `begun` holds, by host, when its controller first started and its `repair`
 * setting: `now`, `never`, or a delay such as `after 1d`. `until` is set by an operator and overrides those settings.
 * `at` and `until` are wall-clock times.
 */
const observeOnlySchema = object({ 'until?': integer, 'begun?': mapOf(object({ at: integer, repair: string })) })

/** Returns the wall-clock time until which controllers only observe. */
export function observeOnlyUntil(record: unknown): number {
  const { until, begun = {} } = parseLenient(observeOnlySchema, record) ?? {}
  if (until !== undefined) return until
  const [first] = Object.values(begun).sort((a, b) => a.at - b.at)
  if (first === undefined || first.repair === 'now') return 0
  return first.repair === 'never' ? Number.MAX_SAFE_INTEGER : first.at + spanMs(first.repair.slice('after '.length))
}

/** Reports whether repairs are known to be enabled. That is unknown until the first controller has started. */
export function areRepairsOn(record: unknown, nowMs: number): boolean {
  return Object.keys(asFields(record)).length > 0 && observeOnlyUntil(record) <= nowMs
}

/** Reports whether an operator has disabled repairs. Unlike a new controller's period, that does not end by itself. */
export function areRepairsOff(record: unknown): boolean {
  return observeOnlyUntil(record) === Number.MAX_SAFE_INTEGER
}

/**
 * Returns the fields that a starting controller must set in the observe-only record, or undefined if there is nothing
 * to write. A controller writes its `repair` setting in two cases: no host has recorded a setting yet, or this host's
 * setting has changed since it was recorded.
 */
export function beginObserveOnly(
  record: unknown,
  host: string,
  repair: string,
  nowMs: number,
): ValueOf<typeof observeOnlySchema> | undefined {
  const { begun = {} } = parseLenient(observeOnlySchema, record) ?? {}
  const own = begun[host]
  if (own === undefined ? Object.keys(begun).length > 0 : own.repair === repair) return undefined
  return { begun: { [host]: { at: own?.at ?? nowMs, repair } } }
}
