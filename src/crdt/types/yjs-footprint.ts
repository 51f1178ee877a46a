/**
 * The footprint of a Yjs edit: where it inserted, and what it deleted. Characters in a Yjs text have permanent ids, so
 * two footprints show whether their edits changed the same passage, without the text itself.
 */
import { structKind, type Struct, type UnitId } from './yjs-check.ts'
import { UnitRanges, unitName, type UnitRange } from './yjs-id-ranges.ts'

/** A place at which an edit inserted. Yjs names the parent only if the insertion has no neighbours. */
export interface InsertionPoint {
  readonly left: UnitId | undefined
  readonly right: UnitId | undefined
  readonly parent: string | undefined
}

export interface Footprint {
  readonly points: readonly InsertionPoint[]
  readonly deleted: readonly UnitRange[]
}

/** The two characters between which something was inserted. */
export type InsertionGap = readonly [left: UnitId, right: UnitId]

/**
 * Returns the footprint of an edit that inserted `structs` and deleted `removed`. Writes to the keys of maps are left
 * out, and so are insertions that directly follow the edit's own characters.
 */
export function footprintOf(structs: readonly Struct[], removed: readonly UnitRange[], maxPoints: number): Footprint {
  const own = new UnitRanges(structs.map(({ client, clock, length }): UnitRange => [client, clock, clock + length]))
  // In Yjs, a write to a map key deletes the key's previous value.
  const replaced = new UnitRanges(
    structs.flatMap(({ keyed, left }): UnitRange[] =>
      keyed && left ? [[left.client, left.clock, left.clock + 1]] : [],
    ),
  )
  const isInsertion = ({ kind, keyed, left }: Struct): boolean =>
    !keyed && kind !== structKind.gc && kind !== structKind.skip && (left === undefined || !own.has(left))
  const deleted = removed.flatMap((range) => replaced.without(range))
  const points = structs
    .filter(isInsertion)
    .slice(0, maxPoints)
    // Appending to the end of a text changes no passage, unless the edit also deleted characters.
    .filter(({ left, right }) => right !== undefined || left === undefined || deleted.length > 0)
    .map(({ left, right, parent }) => ({
      left,
      right: right !== undefined && own.has(right) ? undefined : right,
      parent: typeof parent === 'object' ? unitName(parent) : parent,
    }))
  return { points, deleted }
}

/** Names the positions at which an edit inserted. Two concurrent edits that share a position always overlap. */
export function insertionPositions({ points }: Footprint): ReadonlySet<string> {
  const positions = new Set<string>()
  for (const { left, right, parent } of points) {
    if (left !== undefined) positions.add(`behind ${unitName(left)}`)
    else if (parent !== undefined) positions.add(`in ${parent}`)
    if (right !== undefined) positions.add(`before ${unitName(right)}`)
  }
  return positions
}

export function gapsOf({ points }: Footprint): readonly InsertionGap[] {
  return points.flatMap(({ left, right }): InsertionGap[] =>
    left === undefined || right === undefined ? [] : [[left, right]],
  )
}

/**
 * Reports whether one of the gaps lies inside a deleted range. A person deletes a range one character at a time, in
 * separate edits. If the deletion was typed (`isTyped`), the character before the gap is therefore enough.
 */
export function isInsideOf(gaps: readonly InsertionGap[], deleted: UnitRanges, isTyped: boolean = false): boolean {
  return gaps.some(([left, right]) => deleted.has(left) && (isTyped || deleted.has(right)))
}
