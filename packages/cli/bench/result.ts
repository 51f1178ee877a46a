/** The settings, progress and result of a benchmark, as they appear in the HTTP API and in `skein bench --json`. */
import { limits } from '@skein/core/base'
import { boolean, integer, listOf, number, object, string, type ValueOf } from '@skein/core/schema'

/** A run stays within both limits, which bound the memory of the probe and the growth of every node's log. */
export const maxWrites = 1_000_000
export const maxWrittenBytes = 1_000_000_000

export const settingRanges = {
  rate: { minimum: 1, maximum: 100_000 },
  // A value is random, and must be long enough to differ from the previous value of its key.
  valueBytes: { minimum: 8, maximum: limits.valueBytes / 2 },
  durationMs: { minimum: 100, maximum: 3_600_000 },
  timeoutMs: { minimum: 100, maximum: 600_000 },
}

export const settingsSchema = object({
  'rate?': {
    ...integer,
    ...settingRanges.rate,
    description: 'Writes per second. Without it, the node writes as fast as the fleet converges.',
  },
  valueBytes: { ...integer, ...settingRanges.valueBytes },
  durationMs: { ...integer, ...settingRanges.durationMs },
  timeoutMs: {
    ...integer,
    ...settingRanges.timeoutMs,
    description: 'How long to wait for a peer to respond, before the first write and after the last.',
  },
  'peers?': { ...listOf(string), description: 'The names or ids of the peers to measure. By default, all.' },
})
export type BenchSettings = ValueOf<typeof settingsSchema>

const lagSchema = object(
  { count: integer, p50: number, p90: number, p99: number, p999: number, max: number },
  'The number of samples, and percentiles in milliseconds.',
)
export type Lag = ValueOf<typeof lagSchema>

const unconfirmed = {
  ...integer,
  description: 'Writes that were not acknowledged in time. Each counts as a sample, with the time that it was awaited.',
}

export const resultSchema = object({
  node: string,
  name: string,
  settings: settingsSchema,
  interrupted: boolean,
  writes: integer,
  unconfirmed,
  convergedPerSecond: number,
  lag: { ...lagSchema, description: 'The lag until all measured peers have stored a write.' },
  histogram: listOf(object({ value: number, count: integer }, 'A bucket of `lag`, in milliseconds.')),
  timeline: listOf(
    object({ second: number, p50: number, p99: number }, '`lag` of the writes that were due in one interval.'),
  ),
  peers: listOf(
    object({ node: string, name: string, version: string, roundTripMs: number, unconfirmed, lag: lagSchema }),
  ),
  unreachable: listOf(object({ node: string, name: string, reason: string }, 'A member that was not measured.')),
})
export type BenchResult = ValueOf<typeof resultSchema>

export const progressSchema = object({
  elapsedMs: number,
  writes: integer,
  converged: integer,
  'lag?': lagSchema,
})
export type BenchProgress = ValueOf<typeof progressSchema>
