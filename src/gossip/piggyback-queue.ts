/**
 * SWIM's piggyback buffer: membership updates that are still being disseminated. Each is sent at most 4 * ceil(log10(N
 * + 1)) times, which reaches all members with high probability. The least-sent updates go first.
 *
 * There is one update per member, except that suspicions from different reporters are all retained, because Lifeguard
 * counts them as confirmations.
 */
import type { MemberUpdate, NodeId } from '../wire/frame-types.ts'

/** Membership updates piggybacked on one ping or ack: about 2 KB. */
export const maxMemberUpdates = 24

/** An update is sent at most this many times the logarithm of the fleet size. memberlist's LAN default. */
const retransmitFactor = 4
/** Maximum independent suspicions of one member that are disseminated. From Lifeguard. */
const maxSuspicionsPerMember = 4

interface Item {
  readonly update: MemberUpdate
  sentCount: number
}

export class PiggybackQueue {
  readonly #items = new Map<NodeId, Item[]>()
  /**
   * The items of `#items`, indexed by `sentCount`. The index avoids scanning all items for every frame, which would be
   * slow while a large fleet forms.
   */
  readonly #bySentCount: Set<Item>[] = []

  get empty(): boolean {
    return this.#items.size === 0
  }

  add(update: MemberUpdate): void {
    const { node, state, incarnation } = update
    const items = this.#items.get(node) ?? []
    const otherSuspicions =
      state === 'suspect'
        ? items.filter(
            (item) =>
              item.update.state === 'suspect' &&
              item.update.incarnation === incarnation &&
              item.update.by !== update.by,
          )
        : []
    if (otherSuspicions.length >= maxSuspicionsPerMember) return
    for (const item of items) if (!otherSuspicions.includes(item)) this.#bySentCount[item.sentCount]?.delete(item)
    const item = { update, sentCount: 0 }
    this.#items.set(node, [...otherSuspicions, item])
    this.#level(0).add(item)
  }

  forget(node: NodeId): void {
    for (const item of this.#items.get(node) ?? []) this.#bySentCount[item.sentCount]?.delete(item)
    this.#items.delete(node)
  }

  /** Returns updates for one frame to `to`, and counts them as sent. An update is not sent back to its reporter. */
  take(fleetSize: number, to: NodeId, maxCount: number = maxMemberUpdates): MemberUpdate[] {
    if (this.#items.size === 0) return []
    const selected = this.#leastSent(to, maxCount)
    const bound = retransmitFactor * Math.ceil(Math.log10(fleetSize + 1))
    for (const item of selected) {
      this.#bySentCount[item.sentCount]?.delete(item)
      if (++item.sentCount < bound) {
        this.#level(item.sentCount).add(item)
        continue
      }
      const { node } = item.update
      const remaining = (this.#items.get(node) ?? []).filter((other) => other !== item)
      if (remaining.length === 0) this.#items.delete(node)
      else this.#items.set(node, remaining)
    }
    return selected.map(({ update }) => update)
  }

  #leastSent(to: NodeId, maxCount: number): Item[] {
    const selected: Item[] = []
    for (const items of this.#bySentCount) {
      for (const item of items) {
        if (selected.length === maxCount) return selected
        if (item.update.by !== to) selected.push(item)
      }
    }
    return selected
  }

  #level(sentCount: number): Set<Item> {
    while (this.#bySentCount.length <= sentCount) this.#bySentCount.push(new Set())
    return this.#bySentCount[sentCount] as Set<Item>
  }
}
