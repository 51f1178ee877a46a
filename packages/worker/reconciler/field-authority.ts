/**
 * Determines the correct value of each field of a resource. The sides that can supply a value are the desired-state
 * record and the providers. If one side is configured as the field's authority, its value wins. Otherwise the value of
 * the only side that has changed the field wins. Changes are measured against the baseline, the values that all sides
 * last agreed on.
 */
import type { Fields, Value } from '@skein/core/base'
import { desiredSource, isEqual, type DriftRules, type Observation, type RecordedState } from './resource-types.ts'

/** The value of a field at one provider, or in the desired-state record. */
interface Side {
  readonly adapter: string
  readonly value: Value
}

export interface Reference {
  readonly values: Fields
  /** Fields that several sources changed to different values, and for which no source is declared authoritative. */
  readonly disputes: readonly { readonly field: string; readonly sides: readonly Side[] }[]
  /** Returns the side that supplied a field's value. */
  readonly sourceOf: (field: string) => string
  readonly confidenceOf: (field: string) => number
}

export function referenceOf(
  desired: Fields | undefined,
  observations: Readonly<Record<string, Observation>>,
  { baseline, drift }: Pick<RecordedState, 'baseline' | 'drift'>,
  authority: DriftRules['authority'],
): Reference {
  const values: Record<string, Value> = {}
  const sources = new Map<string, string>()
  const disputes: { field: string; sides: readonly Side[] }[] = []
  for (const [field, sides] of sidesOf(desired, observations)) {
    const fieldAuthority = authority(field)
    const changed = sides.filter((side) => !isEqual(side.value, baseline[field]) && !isFromRepair(side, field, drift))
    const distinct = changed.filter(({ value }, at) => changed.findIndex((other) => isEqual(other.value, value)) === at)
    const merged = distinct.length > 1 ? undefined : (distinct[0] ?? sides[0])
    const winner = fieldAuthority === undefined ? merged : sides.find(({ adapter }) => adapter === fieldAuthority)
    if (winner !== undefined) {
      values[field] = winner.value
      sources.set(field, winner.adapter)
    } else if (fieldAuthority === undefined) disputes.push({ field, sides: distinct })
  }
  return {
    values,
    disputes,
    sourceOf: (field) => sources.get(field) ?? desiredSource,
    confidenceOf: (field) => (authority(field) === undefined ? 0.6 : 1),
  }
}

/**
 * Reports whether a provider has the value that the repair of a wanted change writes or replaces. That is no change by
 * the provider, which would otherwise win against a desired state that has returned to the baseline.
 */
function isFromRepair({ adapter, value }: Side, field: string, drift: RecordedState['drift']): boolean {
  return drift.some(
    ({ adapter: repaired, plannedAction, wanted = [], to = {}, from = {} }) =>
      repaired === adapter &&
      wanted.includes(plannedAction === 'create' ? 'exists' : field) &&
      (isEqual(value, to[field]) || isEqual(value, from[field])),
  )
}

/**
 * Resolves the disputed fields in favour of `side`, which names a provider or the desired-state record. Returns the
 * desired values and the baseline to store, so that the next comparison updates the other sides to match `side`.
 */
export function resolveDisputes(
  desired: Fields | undefined,
  { baseline, drift, observed }: Pick<RecordedState, 'baseline' | 'drift' | 'observed'>,
  side: string,
  authority: DriftRules['authority'],
): { readonly values: Fields; readonly baseline: Fields } {
  const observations = Object.fromEntries(
    Object.entries(observed).map(([name, resources]) => [name, { resources, isComplete: true }]),
  )
  const values: Record<string, Value> = {}
  const nextBaseline: Record<string, Value> = { ...baseline }
  for (const { field, sides } of referenceOf(desired, observations, { baseline, drift }, authority).disputes) {
    const winningValue = side === desiredSource ? desired?.[field] : observations[side]?.resources[0]?.fields[field]
    const others = sides.filter(({ value }) => !isEqual(value, winningValue))
    // Prefer a provider as the losing side, because the desired-state record is about to be overwritten with the
    // winning value anyway.
    const loser = others.find(({ adapter }) => adapter !== desiredSource) ?? others[0]
    if (winningValue === undefined || loser === undefined) continue
    values[field] = winningValue
    // Store the losing value as the baseline. The next comparison then sees the winner as the only side that changed
    // the field, and so adopts the winner's value.
    nextBaseline[field] = loser.value
  }
  return { values, baseline: nextBaseline }
}

function sidesOf(
  desired: Fields | undefined,
  observations: Readonly<Record<string, Observation>>,
): ReadonlyMap<string, readonly Side[]> {
  const sidesByField = new Map<string, Side[]>()
  const sources: [adapter: string, fields: Fields | undefined][] = [[desiredSource, desired]]
  for (const [adapter, { resources }] of Object.entries(observations)) sources.push([adapter, resources[0]?.fields])
  for (const [adapter, fields = {}] of sources) {
    for (const [field, value] of Object.entries(fields)) {
      sidesByField.getOrInsert(field, []).push({ adapter, value })
    }
  }
  return sidesByField
}
