/** Helpers for lists that usually have no item or one. */

/** A shared empty list. It is safe to pass to `appended`, which never modifies an empty list. */
export const none: never[] = []

/**
 * Appends an item and returns the resulting list. If the list is empty, returns a new one-item array instead, because
 * `push` would allocate capacity for seventeen items.
 */
export function appended<Item>(list: Item[], item: Item): Item[] {
  if (list.length === 0) return [item]
  list.push(item)
  return list
}

/**
 * Sorts a list in place, with a fast path for two items. `Array.prototype.sort` makes a temporary copy, which dominates
 * the cost for such a short list.
 */
export function sortShortList<Item>(list: Item[], compare: (a: Item, b: Item) => number): Item[] {
  if (list.length > 2) return list.sort(compare)
  const [first, second] = list
  if (first !== undefined && second !== undefined && compare(first, second) > 0) {
    list[0] = second
    list[1] = first
  }
  return list
}

/** Returns the first `count` items, without visiting the others. */
export function firstItems<Item>(items: Iterable<Item>, count: number): Item[] {
  const first: Item[] = []
  for (const item of items) if (first.push(item) >= count) break
  return first
}
