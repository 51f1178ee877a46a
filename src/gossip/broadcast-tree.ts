/**
 * Decides which neighbour should push one writer's deltas to this node (the source), and records the neighbours to
 * which this node pushes them in turn. There is one instance for each writer in each space.
 *
 * Standard Plumtree keeps the link that delivered first and prunes the later ones. With random jitter, a different link
 * is first each time. Links are then pruned at random, paths grow long, and two nodes may choose each other as source,
 * which disconnects both.
 *
 * A node here therefore keeps its source unless one of the following holds:
 * - Another peer delivers at about the same time over fewer hops.
 * - Another peer delivers much earlier.
 * - The source fails to push deltas that other peers delivered.
 *
 * plumtree.ts chooses the neighbours and repairs gaps.
 */

/**
 * Maximum number of broadcast neighbours in one space. Each neighbour is assigned an index below this number, called
 * its slot. A full mesh of 32 members needs 31 slots. In a larger space, 10 slots are for the neighbours that this node
 * selects, and the rest are for nodes that select this node.
 */
export const slots = 32
/** Hop counts are capped at this value, because a frame has five bits for them. */
export const maxHops = 31
/**
 * Maximum count of duplicate pushes per neighbour. The count occupies the two low bits of the neighbour's state byte,
 * and the next bit is the `pruned` flag.
 */
export const maxDuplicates = 3
const pruned = 4
/**
 * Copies of a delta that arrive from different neighbours within this window count as simultaneous. The neighbour with
 * the lower hop count is then preferred. The value is above the jitter of a few LAN hops.
 */
const simultaneousMs = 5
/**
 * If this many deltas in a row arrive by anti-entropy instead of a push, this node assumes that it is disconnected from
 * the broadcast tree. A single such delta is not enough evidence, because a brief partition has the same effect.
 */
const maxConsecutiveMisses = 2
const none = -1

export class BroadcastTree {
  readonly #slots = new Uint8Array(slots)
  readonly #kind: 'own' | 'other' | 'shared'
  /** A bit set of the neighbours that asked for pushes. Bit n stands for the neighbour with index (slot) n. */
  grafts = 0
  /** The number of hops that the last new delta took. */
  hops = 0
  /** The index (slot) of the neighbour that pushed the last new delta. */
  last: number = none
  #lastMs = 0
  #source = none
  #sourceHops = 0
  /**
   * The index (slot) of a neighbour that may replace the current upstream neighbour (`#source`), because it delivered a
   * delta before the current one did.
   */
  #candidate = none
  #candidateHops = 0
  #candidateMs = 0
  /** The number of consecutive deltas that neighbours announced with an IHAVE, but that no neighbour pushed. */
  #missed = 0

  constructor(kind: 'own' | 'other' | 'shared') {
    this.#kind = kind
  }

  /**
   * Reports whether this node pushes the deltas of this broadcast tree to the neighbour with index `slot`. `byDefault`
   * is the answer for a neighbour that has neither grafted nor pruned the link.
   */
  pushes(slot: number, byDefault: boolean): boolean {
    return (this.grafts & (1 << slot)) !== 0 || ((this.#byte(slot) & pruned) === 0 && byDefault)
  }

  /** Records that the neighbour with index `slot` asked for pushes (a Plumtree graft). */
  graft(slot: number): void {
    this.#slots[slot] = 0
    this.grafts |= 1 << slot
  }

  prune(slot: number): void {
    this.#slots[slot] = pruned
    this.grafts &= ~(1 << slot)
  }

  /** Records that the neighbour with index `slot` pushed a delta that was new to this node. */
  arrived(slot: number, hops: number, nowMs: number): void {
    const isSourceLate = this.#candidate !== none && nowMs - this.#candidateMs > simultaneousMs
    this.resetMissed()
    this.last = slot
    this.#lastMs = nowMs
    this.hops = Math.min(hops, maxHops)
    if (this.#kind === 'shared') {
      // The tree that several writers share has no single upstream neighbour, because each writer's deltas arrive over
      // a different link. So keep every link that delivers new deltas.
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
   * Records a delta that neighbours announced but that arrived by anti-entropy. Returns true if this has happened
   * `maxConsecutiveMisses` times in a row.
   */
  missed(): boolean {
    if (++this.#missed < maxConsecutiveMisses) return false
    this.#missed = 0
    return true
  }

  /**
   * Records that the neighbour with index `slot` pushed a delta that this node already had. Returns the index of the
   * neighbour whose pushes are redundant, or undefined if there is none. Usually that is `slot` itself. But if `slot`
   * proves to be the better upstream neighbour, the other neighbour that delivered the delta is returned.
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

  /**
   * Counts a duplicate push from the neighbour with index `slot`. When the count reaches `limit`, returns true and
   * resets the count.
   */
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

  /**
   * Clears the state of the neighbour with index `slot`. Called when the link to the neighbour is down, or the index is
   * freed for another node.
   */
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
