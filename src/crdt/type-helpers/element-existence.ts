/**
 * Decides whether an element is present, from the siblings of its cell. The set has one such cell per element, and the
 * flag has a single one.
 *
 * - An add writes `true`.
 * - An ordinary remove supersedes the live siblings and writes nothing, so a concurrent add survives (add-wins
 *   observed-remove; Bieniusa et al., 2012, without tombstones).
 * - A remove that must win over concurrent adds writes `false`, called a *negative*. The element is absent while its
 *   cell has a negative. A negative is an ordinary sibling, hashed and replicated like any other. It remains until it
 *   expires, or until a writer that has seen it adds the element again.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import type { Path, Sibling, Siblings } from '../cell-model-and-merge.ts'
import { holdsOnly, lastsUntil } from '../change-set.ts'
import type { Cells, Change } from '../crdt-type-interface.ts'

const positive = new Uint8Array([0xc3])
const negative = new Uint8Array([0xc2])

export function isNegative(sibling: Sibling): boolean {
  return sibling.value.length === 1 && sibling.value[0] === negative[0]
}

/**
 * Returns a remove-wins marker (a sibling with the value `false`), if the cell has one. It overrides all other
 * siblings.
 */
export function findNegative(siblings: Siblings): Sibling | undefined {
  return siblings.find(isNegative)
}

function isPositive(sibling: Sibling): boolean {
  return sibling.value.length === 1 && sibling.value[0] === positive[0]
}

export function exists(siblings: Siblings): boolean {
  return siblings.some(isPositive) && !siblings.some(isNegative)
}

export function add(cells: Cells, change: Change, path: Path): void {
  const siblings = cells.get(path)
  const present = exists(siblings) ? findSufficient(siblings, positive, change) : undefined
  if (present === undefined) change.putBytes(path, positive)
  else change.repeat(path, present)
}

/**
 * Removes the element, such that a concurrent add wins. Does nothing if the cell has no live add, so an existing
 * remove-wins marker (`false`) stays in effect.
 */
export function drop(cells: Cells, change: Change, path: Path): void {
  if (cells.get(path).some(isPositive)) change.remove(path)
}

/**
 * Removes the element, such that the removal wins over concurrent adds. Writes the remove-wins marker (`false`) even if
 * the cell is empty, because the adds that it must override may not have arrived yet.
 */
export function forbid(cells: Cells, change: Change, path: Path): void {
  const present = findSufficient(cells.get(path), negative, change)
  if (present === undefined) change.putBytes(path, negative)
  else change.repeat(path, present)
}

/** Returns a sibling that makes the write of a value needless. A write that expires must not shorten a lifetime. */
function findSufficient(siblings: Siblings, value: Uint8Array, { expires, hasRead }: Change): Sibling | undefined {
  if (expires === 0 && !hasRead) return holdsOnly(siblings, value) ? siblings[0] : undefined
  return siblings.find((sibling) => equalBytes(sibling.value, value) && lastsUntil(expires, sibling))
}
