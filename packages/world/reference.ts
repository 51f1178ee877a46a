/**
 * Determines the authoritative value of each field: that of its authority, or else that of the only side that has
 * changed it since the baseline.
 */
import type { Value, Fields } from '../../src/base/value.ts'
import {
  isEqual,
  desiredSource,
  type RecordedState,
  type Observation,
  type DriftRules,
} from '../../src/tasks/drift/difference.ts'

/** The value of a field on one side. */
interface Side {
  readonly system: string
  readonly value: Value
}

export interface Reference {
  readonly values: Fields
  /** Fields without an authority that several sides have changed to different values. */
  readonly disputes: readonly { readonly field: string; readonly sides: readonly Side[] }[]
  /** Returns the side that supplied a field's value. */
  readonly sourceOf: (field: string) => string
  readonly confidenceOf: (field: string) => number
}

export function referenceOf(
  desired: Fields | undefined,
  observations: Readonly<Record<string, Observation>>,
  baseline: Fields,
  authority: DriftRules['authority'],
): Reference {
  const values: Record<string, Value> = {}
  const sources = new Map<string, string>()
  const disputes: { field: string; sides: readonly Side[] }[] = []
  for (const [field, sides] of sidesOf(desired, observations)) {
    const fieldAuthority = authority(field)
    const changed = sides.filter(({ value }) => !isEqual(value, baseline[field]))
    const distinct = changed.filter(({ value }, at) => changed.findIndex((other) => isEqual(other.value, value)) === at)
    const merged = distinct.length > 1 ? undefined : (distinct[0] ?? sides[0])
    const winner = fieldAuthority === undefined ? merged : sides.find(({ system }) => system === fieldAuthority)
    if (winner !== undefined) {
      values[field] = winner.value
      sources.set(field, winner.system)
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
 * Resolves disputes in favour of `side`. Returns the desired values and the baseline that make the other sides follow
 * it.
 */
export function resolveDisputes(
  desired: Fields | undefined,
  { agreed, looks: recorded }: Pick<RecordedState, 'agreed' | 'looks'>,
  side: string,
  authority: DriftRules['authority'],
): { readonly values: Fields; readonly agreed: Fields } {
  const observations = Object.fromEntries(
    Object.entries(recorded).map(([name, found]) => [name, { found, isComplete: true }]),
  )
  const values: Record<string, Value> = {}
  const baseline: Record<string, Value> = { ...agreed }
  for (const { field, sides } of referenceOf(desired, observations, agreed, authority).disputes) {
    const winningValue = side === desiredSource ? desired?.[field] : observations[side]?.found[0]?.fields[field]
    const others = sides.filter(({ value }) => !isEqual(value, winningValue))
    // Prefer a provider, because the desired-state record is overwritten now.
    const loser = others.find(({ system }) => system !== desiredSource) ?? others[0]
    if (winningValue === undefined || loser === undefined) continue
    values[field] = winningValue
    // This makes the losing side count as unchanged.
    baseline[field] = loser.value
  }
  return { values, agreed: baseline }
}

function sidesOf(
  desired: Fields | undefined,
  observations: Readonly<Record<string, Observation>>,
): ReadonlyMap<string, readonly Side[]> {
  const sidesByField = new Map<string, Side[]>()
  const sources: [system: string, fields: Fields | undefined][] = [[desiredSource, desired]]
  for (const [system, { found }] of Object.entries(observations)) sources.push([system, found[0]?.fields])
  for (const [system, fields = {}] of sources) {
    for (const [field, value] of Object.entries(fields)) {
      const sides = sidesByField.get(field)
      if (sides === undefined) sidesByField.set(field, [{ system, value }])
      else sides.push({ system, value })
    }
  }
  return sidesByField
}
