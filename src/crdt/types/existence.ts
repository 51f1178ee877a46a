/**
 * Existence of an element, encoded in the siblings of one cell; shared by the set and the flag. An add writes `true`. A
 * remove supersedes the live siblings and writes nothing, so a concurrent add survives (add-wins observed-remove;
 * Bieniusa et al., 2012, without tombstones). A remove that must win over concurrent adds instead writes `false`, a
 * *negative*: an ordinary sibling, hashed and replicated like any other.
 *
 * A negative remains until it expires or a writer that has seen it adds the element again.
 */
import type { Path, Sibling, Siblings } from '../merge-cell.ts'
import { holdsOnly, lastsUntil } from '../change.ts'
import type { Cells, Change } from '../type.ts'

const positive = new Uint8Array([0xc3])
const negative = new Uint8Array([0xc2])

export function isNegative(sibling: Sibling): boolean {
  return sibling.value.length === 1 && sibling.value[0] === negative[0]
}

/** Returns the sibling that overrides all others: a negative, if there is one. */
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
  const { expires } = change
  // An expiring add must not shorten the lifetime of a longer-lived one.
  if (expires > 0 && exists(siblings) && siblings.some((sibling) => lastsUntil(expires, sibling))) return
  if (!holdsOnly(siblings, positive, expires)) change.putBytes(path, positive)
}

/** Removes the element (add-wins). Does nothing if no positive is live, so an existing negative stays in effect. */
export function drop(cells: Cells, change: Change, path: Path): void {
  if (cells.get(path).some(isPositive)) change.remove(path)
}

/**
 * Removes the element (remove-wins). Writes a negative even if nothing is live, because the adds that it must override
 * may not have arrived yet.
 */
export function forbid(cells: Cells, change: Change, path: Path): void {
  const siblings = cells.get(path)
  const { expires } = change
  // An expiring negative must not shorten the lifetime of a longer-lived one.
  if (expires > 0 && siblings.some((sibling) => isNegative(sibling) && lastsUntil(expires, sibling))) return
  if (!holdsOnly(siblings, negative, expires)) change.putBytes(path, negative)
}
