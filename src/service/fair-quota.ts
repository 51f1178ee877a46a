/**
 * Shares a limited resource, such as connections, streams or cached responses, fairly among callers. When the resource
 * runs out, the caller that holds the most loses its oldest item. A heavy user therefore cannot displace the items of a
 * light user.
 */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'

export interface QuotaItem<Item> {
  readonly caller: string
  readonly item: Item
  readonly size: number
}

/**
 * A node in one caller's linked list of items, ordered by age. A `Set` is not used, because finding its oldest item
 * means skipping over all deleted items.
 */
interface Link<Item> extends QuotaItem<Item> {
  older: Link<Item> | undefined
  newer: Link<Item> | undefined
  isHeld: boolean
}

interface Share<Item> {
  size: number
  oldest: Link<Item>
  newest: Link<Item>
}

export class FairQuota<Item> {
  size = 0
  readonly #callers = new Map<string, Share<Item>>()

  hold(caller: string, item: Item, size: number = 1): QuotaItem<Item> {
    const share = this.#callers.get(caller)
    const link: Link<Item> = { caller, item, size, older: share?.newest, newer: undefined, isHeld: true }
    if (share === undefined) this.#callers.set(caller, { size, oldest: link, newest: link })
    else {
      share.newest.newer = link
      share.newest = link
      share.size += size
    }
    this.size += size
    return link
  }

  /** Releasing an item twice has no effect. */
  release(quotaItem: QuotaItem<Item>): void {
    const link = quotaItem as Link<Item>
    const share = this.#callers.get(quotaItem.caller)
    if (share === undefined || !link.isHeld) return
    link.isHeld = false
    const { older, newer } = link
    if (older === undefined && newer === undefined) this.#callers.delete(quotaItem.caller)
    if (older === undefined) share.oldest = newer ?? share.oldest
    else older.newer = newer
    if (newer === undefined) share.newest = older ?? share.newest
    else newer.older = older
    share.size -= quotaItem.size
    this.size -= quotaItem.size
  }

  sizeOf(caller: string): number {
    return this.#callers.get(caller)?.size ?? 0
  }

  oldestOf(caller: string): QuotaItem<Item> | undefined {
    return this.#callers.get(caller)?.oldest
  }

  /** The oldest item of the caller that holds the most. */
  oldestOfLargest(): QuotaItem<Item> | undefined {
    let largest: Share<Item> | undefined
    for (const share of this.#callers.values()) if (share.size > (largest?.size ?? 0)) largest = share
    return largest?.oldest
  }

  /** The size that each caller holds. */
  *sizes(): Generator<readonly [caller: string, size: number], void, void> {
    for (const [caller, { size }] of this.#callers) yield [caller, size]
  }
}

/**
 * A limit on the concurrent use of a resource, such as connections or watches, shared fairly among callers. Each use
 * takes one or more slots out of a fixed number.
 */
export class Slots {
  readonly #resource: string
  readonly #count: number
  readonly #quota = new FairQuota<() => void>()

  constructor(resource: string, count: number) {
    this.#resource = resource
    this.#count = count
  }

  /**
   * Takes slots for a caller, and returns a function that releases them. If too few slots are free, they are reclaimed
   * from the caller that holds the most, whose `evict` callback is then called. Throws instead if this caller would
   * then hold at least as many slots as any other caller.
   */
  take(caller: string, evict: () => void, slots: number = 1): () => void {
    const quota = this.#quota
    while (quota.size + slots > this.#count) {
      const victim = quota.oldestOfLargest()
      if (victim === undefined || quota.sizeOf(victim.caller) <= quota.sizeOf(caller) + slots) {
        const message = `all ${this.#count} ${this.#resource} are in use, ${quota.sizeOf(caller)} of them by this caller`
        throw new SkeinError('rate_limited', message, { retryAfterMs: 1000 })
      }
      quota.release(victim)
      victim.item()
    }
    const item = quota.hold(caller, evict, slots)
    return () => quota.release(item)
  }

  takenBy(caller: string): number {
    return this.#quota.sizeOf(caller)
  }

  /** Returns the number of slots that each caller holds. */
  taken(): Iterable<readonly [caller: string, count: number]> {
    return this.#quota.sizes()
  }
}

/** The limits on concurrent connections and streams that all callers of one server share. */
export class ServerSlots {
  readonly connections: Slots = new Slots('connections', limits.httpConnections)
  /** Server-sent events and WebSockets. */
  readonly streams: Slots = new Slots('streams', limits.httpStreams)
}
