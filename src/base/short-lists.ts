/** Helpers for lists that usually have no item or one. */

/** A shared empty list. `appended` never changes it. */
export const none: never[] = []

/**
 * Appends an item and returns the list. An empty list is replaced by a literal, because `push` would allocate capacity
 * for seventeen items.
 */
export function appended<Item>(list: Item[], item: Item): Item[] {
  if (list.length === 0) return [item]
  list.push(item)
  return list
}

/** Sorts in place. For two items, `sort` would copy the list and take longer than everything else done with them. */
export function sortShortList<Item>(list: Item[], compare: (a: Item, b: Item) => number): Item[] {
  if (list.length > 2) return list.sort(compare)
  const [first, second] = list
  if (first !== undefined && second !== undefined && compare(first, second) > 0) {
    list[0] = second
    list[1] = first
  }
  return list
}
