/**
 * Decodes what a node itself reads of the records of reconcilers. packages/worker/reconciler/resource-records.ts writes
 * them. Any member of the fleet may write these keys, so the parsers accept any value and drop the invalid parts.
 *
 *   want/<kind>/<id>         the desired fields; { exists: true } if there are none, because an empty record does not exist
 *   .skein/seen/<kind>/<id>  { externalIds, desiredFields: { name: true }, baseline: [fields], drift: [differences],
 *                              observed: [observations by adapter] }
 *   .skein/seen/<kind>       { sweep: [Sweep], detected: [Detected] }
 *
 * Each value in brackets is a single cell, so that concurrent observations by two processes do not interleave.
 */
import { asFields, asList, type Fields } from '../../base/encoding/value.ts'
import { difference, driftClasses, type Difference, type Drift, type DriftClass } from './drift-types.ts'
import { parseLenient, mapOf, number, object, string, boolean, integer } from '../../base/schema.ts'
import type { Schema, ValueOf } from '../../base/schema.ts'

const size: Schema<number> = { ...integer, minimum: 0 }

/** Number of differences by class. */
export type DriftCounts = Readonly<Partial<Record<DriftClass, number>>>
const counts: Schema<DriftCounts> = object(Object.fromEntries(driftClasses.map((kind) => [`${kind}?`, size])))

/** The result of the last sweep over all resources of a kind. `at` is a wall-clock time. */
const sweep = object({
  at: size,
  resourceCount: { ...size, description: 'The number of resources.' },
  failed: mapOf(
    string,
    'The adapters that could not be listed, with the reason. A key such as `telegram/ada` refers to a single resource.',
  ),
  drift: { ...counts, description: 'The number of differences by class, excluding lag.' },
  'oldest?': { ...size, description: 'When the oldest difference was first observed.' },
  'target?': { ...number, description: 'The target fraction of resources in their desired state.' },
  'isSystem?': boolean,
})
export type Sweep = ValueOf<typeof sweep>

/**
 * Returns the fraction of resources that match their desired state. A resource with several differences counts once for
 * each.
 */
export function readyFraction({ resourceCount, drift }: Sweep): number {
  const count = Object.values(drift).reduce((sum, classCount) => sum + classCount, 0)
  return resourceCount === 0 ? 1 : Math.max(0, 1 - count / resourceCount)
}

/** The differences that an observation newly detected. */
const detected = object({
  at: size,
  drift: counts,
  outOfBand: { ...size, description: 'How many of them are due to out-of-band changes.' },
})
export type Detected = ValueOf<typeof detected> & {
  /** The first few differences, for the audit log. */
  readonly differences?: readonly Drift[]
}

export function decodeDesiredState(value: unknown): Fields {
  const { exists: _, ...fields } = asFields(value)
  return fields
}

export function decodeSweep(value: unknown): Sweep | undefined {
  return parseLenient(sweep, cellContent(asFields(value)['sweep']))
}

export function decodeDetected(value: unknown): Detected | undefined {
  const cell = asFields(cellContent(asFields(value)['detected']))
  const differences = asList(cell['differences']).flatMap((item): Drift[] => {
    const [{ id }, difference] = [asFields(item), decodeDifference(item)]
    return typeof id === 'string' && difference !== undefined ? [{ id, ...difference }] : []
  })
  const summary = parseLenient(detected, { outOfBand: 0, ...cell })
  return summary && (differences.length === 0 ? summary : { ...summary, differences })
}

export function decodeDifference(value: unknown): Difference | undefined {
  return parseLenient(difference, value)
}

/** Returns the value in a cell that is written as a list of one. */
export function cellContent(value: unknown): unknown {
  return asList(value)[0]
}
