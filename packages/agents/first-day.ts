/**
 * The observe-only period, during which controllers make no repairs. The setting of the first controller in the space
 * applies, unless an operator overrides it.
 *
 *   hold/repairs  { until, begun: { <host>: { at, repair } } }
 *
 * A node that has just joined the fleet does not have the entry yet. Each host therefore writes its own field, so that
 * a new host cannot suspend the repairs of the others.
 */
import { mapOf, parseLenient, object, string, integer, type ValueOf } from '../../src/base/schema.ts'
import { spanMs } from './agent.ts'

export const repairsKey = 'hold/repairs'
export const defaultRepairSetting = 'after 1d'

/**
 * `begun` is keyed by host, and its `repair` is `now`, `never`, or a delay such as `after 1d`. `until` is set by an
 * operator and overrides the settings. Both times are wall-clock times.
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

/**
 * Returns the fields to set when a controller starts, or undefined if they are already recorded or another controller
 * came first.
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
