/** Binary search in sorted lists. */

/**
 * Returns the index of the first item for which `isReached` is true, or `count` if there is none. The predicate must be
 * monotonic. The result is also the insertion point for a new item.
 */
export function firstIndex(count: number, isReached: (at: number) => boolean, from: number = 0): number {
  let low = from
  for (let high = count; low < high;) {
    const middle = (low + high) >>> 1
    if (isReached(middle)) high = middle
    else low = middle + 1
  }
  return low
}

/** Inserts an item into a list sorted by ascending rank, before any items of equal rank. */
export function insertSorted<Item>(items: Item[], item: Item, rankOf: (item: Item) => number): void {
  const rank = rankOf(item)
  const isAfter = (at: number): boolean => rankOf(items[at] as Item) >= rank
  items.splice(firstIndex(items.length, isAfter), 0, item)
}
