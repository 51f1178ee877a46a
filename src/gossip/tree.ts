/**
 * One node's view of one writer's broadcast tree in one space: the peer that delivers the writer's deltas (the source),
 * and the peers to push them to.
 *
 * Plumtree keeps the link that delivered first and prunes the later ones. With random jitter, a different link is first
 * each time. Links are then pruned at random, paths grow long, and two nodes may choose each other as source, which
 * disconnects both. Here, a node therefore keeps its source, and switches only to a peer that delivers at about the
 * same time over fewer hops, or much earlier. A source that fails to push deltas that others delivered is replaced.
 *
 * broadcast.ts chooses the neighbours and repairs gaps.
 */

/** Maximum neighbours in one space: 31 in a mesh of 32, or 10 from the rings plus others that chose this node. */
export const slots = 32
/** Hop counts are capped at this value, because a frame has five bits for them. */
export const maxHops = 31
/** A slot's byte holds its duplicate count in the low bits, then the `pruned` bit. */
export const maxDuplicates = 3
const pruned = 4
/**
 * Deltas that arrive within this window count as simultaneous, and the lower hop count wins. Untuned: above the jitter
 * of a few LAN hops.
 */
const simultaneousMs = 5
/** One catch-up may be due to a partition. This many in a row mean that the node is disconnected from the tree. */
const maxConsecutiveMisses = 2
const none = -1

export class BroadcastTree {
  readonly #slots = new Uint8Array(slots)
  readonly #kind: 'own' | 'other' | 'shared'
  /** One bit for each neighbour that asked for pushes. The number of the bit is the neighbour's slot. */
  grafts = 0
  /** The number of hops that the last new delta took. */
  hops = 0
  /** The slot of the neighbour that pushed the last new delta. */
  last: number = none
  #lastMs = 0
  #source = none
  #sourceHops = 0
  /** The slot of a neighbour that pushed a delta before the source did, and so may replace it. */
  #candidate = none
  #candidateHops = 0
  #candidateMs = 0
  /** Deltas in a row that were announced by neighbours, but pushed by none. */
  #missed = 0

  constructor(kind: 'own' | 'other' | 'shared') {
    this.#kind = kind
  }

  /** Whether the writer's deltas are pushed to the neighbour in this slot. */
  pushes(slot: number, byDefault: boolean): boolean {
    return (this.grafts & (1 << slot)) !== 0 || ((this.#byte(slot) & pruned) === 0 && byDefault)
  }

  /** The node in the slot asked for pushes. */
  graft(slot: number): void {
    this.#slots[slot] = 0
    this.grafts |= 1 << slot
  }

  prune(slot: number): void {
    this.#slots[slot] = pruned
    this.grafts &= ~(1 << slot)
  }

  /** The neighbour in this slot pushed a new delta. */
  arrived(slot: number, hops: number, nowMs: number): void {
    const isSourceLate = this.#candidate !== none && nowMs - this.#candidateMs > simultaneousMs
    this.resetMissed()
    this.last = slot
    this.#lastMs = nowMs
    this.hops = Math.min(hops, maxHops)
    if (this.#kind === 'shared') {
      // Writers that share a tree reach this node over different links, so every link that delivers new deltas is
      // needed.
      this.hops = 0
      this.resetDuplicates(slot)
    } else if (slot === this.#source || this.#source === none || isSourceLate) this.#follow(slot, this.hops)
    else if (this.#candidate === none) {
      this.#candidate = slot
      this.#candidateHops = this.hops
      this.#candidateMs = nowMs
    }
  }

  resetMissed(): void {
    this.#missed = 0
  }

  /**
   * Records a delta that neighbours announced but that arrived by catch-up. Returns true if this has happened too
   * often.
   */
  missed(): boolean {
    if (++this.#missed < maxConsecutiveMisses) return false
    this.#missed = 0
    return true
  }

  /**
   * Records a duplicate push from this slot. Returns the slot whose pushes are redundant, which may be a different one.
   */
  duplicate(slot: number, hops: number, nowMs: number): number | undefined {
    if (this.#kind === 'own' || this.#kind === 'shared') return slot
    const isLate = nowMs - this.#lastMs > simultaneousMs
    if (slot === this.#source) {
      const candidate = this.#candidate
      this.#candidate = none
      this.#sourceHops = hops
      if (candidate === none) return undefined
      if (!isLate && this.#candidateHops >= hops) return candidate
      this.#follow(candidate, this.#candidateHops)
      return slot
    }
    if (this.#source !== none && (isLate || hops >= this.#sourceHops)) return slot
    const before = this.#source
    this.#follow(slot, hops)
    return before === none ? undefined : before
  }

  /** Counts a duplicate from the slot. On reaching `limit`, returns true and resets the count. */
  countDuplicate(slot: number, limit: number): boolean {
    const duplicates = (this.#byte(slot) & maxDuplicates) + 1
    this.resetDuplicates(slot)
    if (duplicates >= limit) return true
    this.#slots[slot] = this.#byte(slot) | duplicates
    return false
  }

  resetDuplicates(slot: number): void {
    this.#slots[slot] = this.#byte(slot) & ~maxDuplicates
  }

  /** The slot has another node now, or its link is down. */
  resetSlot(slot: number): void {
    this.#slots[slot] = 0
    this.grafts &= ~(1 << slot)
    if (this.last === slot) this.last = none
    if (this.#source === slot) this.#source = none
    if (this.#candidate === slot) this.#candidate = none
  }

  clear(): void {
    for (let slot = 0; slot < slots; slot++) this.resetSlot(slot)
  }

  #follow(slot: number, hops: number): void {
    this.#source = slot
    this.#sourceHops = hops
    this.#candidate = none
    this.resetDuplicates(slot)
  }

  #byte(slot: number): number {
    return this.#slots[slot] as number
  }
}
