/** Cells of entries, and the relation between a field of a record and the fields inside it. */
import { record } from '../../crdt/types/record.ts'
import type { BranchPart } from '../record/case.ts'
import { namesIn } from '../rules/edits.ts'
import { isWithin } from '../rules/field.ts'

export type CellAddress = Pick<BranchPart, 'key' | 'type' | 'path'>

/** Whether two addresses name the same cell, or one names a field inside the other. */
export function overlaps(a: CellAddress, b: CellAddress): boolean {
  if (a.key !== b.key || a.type !== b.type) return false
  if (a.path === b.path) return true
  if (a.type !== record.id) return false
  return isWithin(namesIn(a.path), namesIn(b.path)) || isWithin(namesIn(b.path), namesIn(a.path))
}

/** An object is written as `{}` and its fields, so `{}` contradicts none of the fields inside it. */
export function isObjectMarker(value: Uint8Array | undefined): boolean {
  return value?.length === 1 && value[0] === 0x80
}

/** Finds the cells that overlap a given one in time proportional to its depth. A record may have thousands of cells. */
export class CellSet<Cell extends CellAddress> {
  readonly #at = new Map<string, Cell[]>()
  readonly #inside = new Map<string, Cell[]>()

  constructor(cells: Iterable<Cell>) {
    for (const cell of cells) {
      const [own, ...outer] = locationsOf(cell)
      append(this.#at, own, cell)
      for (const location of outer) append(this.#inside, location, cell)
    }
  }

  overlapping(cell: CellAddress): readonly Cell[] {
    const locations = locationsOf(cell)
    return [...locations.flatMap((location) => this.#at.get(location) ?? []), ...(this.#inside.get(locations[0]) ?? [])]
  }

  overlaps(cell: CellAddress): boolean {
    const locations = locationsOf(cell)
    return this.#inside.has(locations[0]) || locations.some((location) => this.#at.has(location))
  }
}

/** Names the cell, and then each field that contains it. */
function locationsOf({ key, type, path }: CellAddress): readonly [string, ...string[]] {
  const names = type === record.id ? namesIn(path) : []
  if (names.length === 0) return [JSON.stringify([type, key, null, path])]
  const locationAt = (depth: number): string => JSON.stringify([type, key, ...names.slice(0, depth)])
  return [locationAt(names.length), ...names.slice(1).map((_, at) => locationAt(at + 1))]
}

function append<Cell>(map: Map<string, Cell[]>, location: string, cell: Cell): void {
  const cells = map.get(location)
  if (cells === undefined) map.set(location, [cell])
  else cells.push(cell)
}
