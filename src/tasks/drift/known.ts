/**
 * Encodes and decodes the desired and recorded state of resources. Any member of the fleet may write these keys, so the
 * parsers accept any value and drop the invalid parts.
 *
 *   want/<kind>/<id>  the desired fields; { exists: true } if there are none, because an empty record does not exist
 *   seen/<kind>/<id>  { links, agreed: [fields], drift: [differences], looks: [observations by system] }
 *   seen/<kind>       { sweep: [Sweep], detected: [Detected] }
 *
 * Each value in brackets is a single cell, so that concurrent observations by two processes do not interleave.
 */
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/msgpack.ts'
import { asFields, asList, type Value, type Fields } from '../../base/value.ts'
import {
  difference,
  driftClasses,
  isEqual,
  type Difference,
  type DriftClass,
  type RecordedState,
} from './difference.ts'
import type { Drift } from './repair.ts'
import { systemTaskPrefix } from '../task.ts'
import { anyFields, parseLenient, mapOf, number, object, string, boolean, integer } from '../../base/schema.ts'
import type { Schema, ValueOf } from '../../base/schema.ts'

export { asFields as fieldsIn }

export const seenPrefix = 'seen/'
export const wantPrefix = 'want/'

const size: Schema<number> = { ...integer, minimum: 0 }
const texts = mapOf(string)
const observedResource = object({
  id: string,
  'of?': string,
  fields: anyFields,
  'link?': { ...string, pattern: '^https?://', examples: ['https://…'] },
})

/** Number of differences by class. */
type DriftCounts = Readonly<Partial<Record<DriftClass, number>>>
const counts: Schema<DriftCounts> = object(Object.fromEntries(driftClasses.map((kind) => [`${kind}?`, size])))

/** The result of the last sweep over all resources of a kind. `at` is a wall-clock time. */
const sweep = object({
  at: size,
  looked: { ...size, description: 'The number of things.' },
  failed: mapOf(
    string,
    'The systems that could not be asked, with the reason. `telegram/ada`: it could not be asked about that thing.',
  ),
  drift: { ...counts, description: 'Differences that are more than lag.' },
  'oldest?': { ...size, description: 'When the oldest of them was first seen.' },
  'target?': { ...number, description: 'The part of the things that should be as wanted, on average.' },
  'isOfSystem?': boolean,
})
export type Sweep = ValueOf<typeof sweep>

/**
 * Returns the fraction of resources that match their desired state. A resource with several differences counts once for
 * each.
 */
export function readyFraction({ looked, drift }: Sweep): number {
  const count = Object.values(drift).reduce((sum, classCount) => sum + classCount, 0)
  return looked === 0 ? 1 : Math.max(0, 1 - count / looked)
}

/** The differences that an observation newly detected. */
const detected = object({
  at: size,
  drift: counts,
  outside: { ...size, description: 'How many of them come from changes that somebody made outside.' },
})
export type Detected = ValueOf<typeof detected> & {
  /** The first few differences, for the audit log. */
  readonly things?: readonly Drift[]
}

/** Returns the fields to store in `want/<kind>/<id>`. */
export function wantFields(fields: Fields): Fields {
  return Object.keys(fields).length === 0 ? { exists: true } : fields
}

export function wantIn(value: unknown): Fields {
  const { exists: _, ...fields } = asFields(value)
  return fields
}

/**
 * Reports whether the desired state has changed since the resource was last observed. Every field seen then is in the
 * baseline or in a difference.
 */
export function hasUnobservedChange(desired: Fields | undefined, { agreed, drift, looks }: RecordedState): boolean {
  if (desired === undefined) return drift.length === 0 && Object.keys(looks).length > 0
  return Object.entries(desired).some(
    ([field, value]) => !isEqual(value, agreed[field]) && !drift.some(({ to = {} }) => Object.hasOwn(to, field)),
  )
}

/** Returns the fields to store in `seen/<kind>/<id>`. */
export function encodeRecordedState({ links, agreed, drift, looks }: RecordedState): Fields {
  return { links, agreed: [agreed], drift: [drift as unknown as Value], looks: [looks as unknown as Value] }
}

export function knownIn(value: unknown): RecordedState {
  const { links, agreed, drift, looks } = asFields(value)
  return {
    links: parseLenient(texts, links) ?? {},
    agreed: asFields(contentOf(agreed)),
    drift: asList(contentOf(drift)).flatMap((item) => parseDifference(item) ?? []),
    looks: Object.fromEntries(
      Object.entries(asFields(contentOf(looks))).map(([system, resources]) => {
        return [
          system,
          asList(resources).flatMap((resource) => parseLenient(observedResource, resource) ?? []),
        ] as const
      }),
    ),
  }
}

/**
 * Returns the prefix of a reconciler's task names, such as `machine` in `machine:look`. A controller's tasks are system
 * tasks.
 */
export function reconcilerTaskPrefix(kind: string, isOfSystem: boolean = false): string {
  return isOfSystem ? systemTaskPrefix + kind : kind
}

export function sweepIn(value: unknown): Sweep | undefined {
  return parseLenient(sweep, contentOf(asFields(value)['sweep']))
}

/** Returns why the system could not be queried about this resource, or undefined if it responded. */
export function observationFailure(failed: Sweep['failed'], system: string, id: string): string | undefined {
  return failed[system] ?? failed[`${system}/${id}`]
}

export function parseDetected(value: unknown): Detected | undefined {
  const cell = contentOf(asFields(value)['detected'])
  const things = asList(asFields(cell)['things']).flatMap((item): Drift[] => {
    const [{ id }, difference] = [asFields(item), parseDifference(item)]
    return typeof id === 'string' && difference !== undefined ? [{ id, ...difference }] : []
  })
  const summary = parseLenient(detected, { outside: 0, ...asFields(cell) })
  return summary && (things.length === 0 ? summary : { ...summary, things })
}

/** Encodes newly detected differences as the cell `detected`. Returns undefined if all of them are lag. */
export function encodeDetected(at: number, differences: readonly Drift[]): Value | undefined {
  const confirmed = differences.filter(({ triage }) => triage !== 'lag')
  if (confirmed.length === 0) return undefined
  let leftBytes = limits.auditDetailBytes / 2
  const things = confirmed.filter((drift) => (leftBytes -= encodeValue(drift as unknown as Value).length) > 0)
  const outside = confirmed.filter(({ isOutside }) => isOutside === true).length
  return [{ at, drift: countDrift(confirmed), outside, things: things as unknown as Value }]
}

/** Counts differences by class, excluding lag. */
function countDrift(differences: Iterable<Difference>): DriftCounts {
  const counts: Partial<Record<DriftClass, number>> = {}
  for (const { class: kind, triage } of differences) if (triage !== 'lag') counts[kind] = (counts[kind] ?? 0) + 1
  return counts
}

export function summarizeDrift(differences: readonly Difference[]): Pick<Sweep, 'drift' | 'oldest'> {
  const since = differences.filter(({ triage }) => triage !== 'lag').map((entry) => entry.since)
  return {
    drift: countDrift(differences),
    ...(since.length > 0 && { oldest: since.reduce((oldest, time) => Math.min(oldest, time)) }),
  }
}

export function parseDifference(value: unknown): Difference | undefined {
  return parseLenient(difference, value)
}

function contentOf(value: unknown): unknown {
  return asList(value)[0]
}
