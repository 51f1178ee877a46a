/** Collects the items of one page of a listing, up to the page limits. */
import { limits } from './limits.ts'
import { roughSize } from './encoding/value.ts'

export class PageItems<Item> {
  readonly items: Item[] = []
  readonly #limit: number
  #scanned = 0
  #sizeBytes = 0

  constructor(limit: number) {
    this.#limit = limit
  }

  /** Whether the page is full, or enough entries have been scanned for one request. */
  get isFull(): boolean {
    return (
      this.items.length >= this.#limit || this.#scanned >= limits.pageScanned || this.#sizeBytes >= limits.pageBytes
    )
  }

  /** Counts one scanned entry, whether or not it becomes an item, and returns the total so far. */
  scan(): number {
    return ++this.#scanned
  }

  /** Adds an item. `value` is the variable-size part of it, which counts against the byte limit. */
  add(item: Item, value: unknown = item): void {
    this.#sizeBytes += roughSize(value)
    this.items.push(item)
  }
}
