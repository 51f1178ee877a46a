/** Cell addresses, and the overlap between a record field and the fields nested in it. */
import { record } from '../../crdt/types/record.ts'
import type { BranchPart } from '../record/case.ts'
import { fieldNamesOf } from '../rules/delta-edits.ts'
import { isWithin } from '../rules/field.ts'

export type CellAddress = Pick<BranchPart, 'key' | 'type' | 'path'>

/** Whether two addresses name the same cell, or one names a field inside the other. */
export function overlaps(a: CellAddress, b: CellAddress): boolean {
  return (a.key === b.key && a.type === b.type && a.path === b.path) || encloses(a, b) || encloses(b, a)
}

/** Whether `inner` names a field that lies strictly inside the field `outer` of the same record. */
export function encloses(outer: CellAddress, inner: CellAddress): boolean {
  if (outer.key !== inner.key || outer.type !== record.id || inner.type !== record.id) return false
  return isWithin(fieldNamesOf(outer.path), fieldNamesOf(inner.path))
}

/**
 * Reports whether a value is the encoded empty object. A record stores a nested object as the marker `{}` plus one cell
 * per field, so the marker does not conflict with those fields.
 */
export function isObjectMarker(value: Uint8Array | undefined): boolean {
  return value?.length === 1 && value[0] === 0x80
}

/**
 * A set of cells. Finding the members that overlap a given cell takes time proportional to the nesting depth of that
 * cell, which matters because a record may have thousands of cells.
 */
export class CellSet<Cell extends CellAddress> {
  readonly #byLocation = new Map<string, Cell[]>()
  readonly #byAncestor = new Map<string, Cell[]>()

  constructor(cells: Iterable<Cell>) {
    for (const cell of cells) {
      const [own, ...outer] = locationsOf(cell)
      append(this.#byLocation, own, cell)
      for (const location of outer) append(this.#byAncestor, location, cell)
    }
  }

  overlapping(cell: CellAddress): readonly Cell[] {
    const locations = locationsOf(cell)
    return [
      ...locations.flatMap((location) => this.#byLocation.get(location) ?? []),
      ...(this.#byAncestor.get(locations[0]) ?? []),
    ]
  }

  overlaps(cell: CellAddress): boolean {
    const locations = locationsOf(cell)
    return this.#byAncestor.has(locations[0]) || locations.some((location) => this.#byLocation.has(location))
  }
}

/**
 * Returns the index keys for a cell: first the key of the cell itself, then one for each record field that encloses it.
 */
function locationsOf({ key, type, path }: CellAddress): readonly [string, ...string[]] {
  const names = type === record.id ? fieldNamesOf(path) : []
  if (names.length === 0) return [JSON.stringify([type, key, null, path])]
  const locationAt = (depth: number): string => JSON.stringify([type, key, ...names.slice(0, depth)])
  return [locationAt(names.length), ...names.slice(1).map((_, at) => locationAt(at + 1))]
}

function append<Cell>(map: Map<string, Cell[]>, location: string, cell: Cell): void {
  const cells = map.get(location)
  if (cells === undefined) map.set(location, [cell])
  else cells.push(cell)
}
