/**
 * A window of recent deltas, indexed by what they touch, for the conflict detector to compare against. It is loaded
 * from the log when a delta arrives whose writer had not seen everything on this node. After that, new deltas are added
 * as they arrive. It costs nothing while writers see each other's work, and a restart has nothing to load. Its size is
 * bounded: deltas that do not fit are read from the log again when needed.
 *
 * When a partition heals, a hundred thousand deltas may arrive at once, and most are compared with at most one other.
 * The window therefore keeps deltas as bytes, with hashes of what they touch, and confirms a hash match by decoding the
 * delta.
 *
 * The constants below are untuned.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/dot.ts'
import { DeltaTouches, candidateOf, touchesOf, type Candidate } from './delta-touches.ts'
import { Edits } from '../rules/edits.ts'
import type { ConflictRule, Sort, Touch } from '../rules/rule.ts'
import type { SpaceView, Unseen } from '../rules/space-view.ts'

/** Minimum bytes read from each origin's log, even if the window is full: a few seconds of a busy writer. */
const minReadBytes = 2 ** 18
/**
 * The window is cleared when it holds more than `slackDeltas` plus `slackFactor` times the largest recent lag of a
 * writer.
 */
const slackDeltas = 1_000
const slackFactor = 8
/**
 * The window is also cleared after this many consecutive deltas whose writers had seen everything, which suggests that
 * they are in sync again.
 */
const maxIdleDeltas = 256
/** Approximate memory overhead per delta, in addition to its bytes. */
const deltaOverheadBytes = 256
/** Size of the cache of decoded deltas: four times as many as one write is compared with. */
const maxDecodedDeltas = 1024

interface StoredDelta extends Dot {
  readonly body: Uint8Array
}

/** A node in the linked list of deltas that touched one bucket, newest first. */
interface TouchListNode {
  readonly stored: StoredDelta
  readonly before: TouchListNode | undefined
}

export class DeltaWindow {
  readonly #space: SpaceView
  readonly #rules: readonly ConflictRule[]
  /** The range of each origin's log that was read. */
  readonly #ranges = new Map<OriginId, { readonly from: number; readonly to: number }>()
  /** Maps the hash of each touched bucket to the last delta that touched it. */
  readonly #index = new Map<number, TouchListNode>()
  readonly #decoded = new Map<StoredDelta, DeltaTouches>()
  #size = 0
  #sizeBytes = 0
  /** The largest number of deltas that any writer had not seen, since the window was last cleared. */
  #maxLag = 0
  #idle = 0
  /**
   * The number of deltas that could not be compared because they were pruned from the log or did not fit in the window.
   */
  missed = 0

  constructor(space: SpaceView, rules: readonly ConflictRule[]) {
    this.#space = space
    this.#rules = rules
  }

  /** Ensures that the window contains everything that a writer had not seen. */
  want(unseen: readonly Unseen[]): void {
    this.#idle = 0
    if (unseen.every((range) => this.#has(range))) return
    const lag = unseen.reduce((sum, [origin, from]) => sum + this.#space.head(origin) + 1 - from, 0)
    this.#maxLag = Math.max(this.#maxLag, lag)
    if (this.#isTooLarge) {
      this.clear()
      this.#maxLag = lag
    }
    // Leave half of the window free, so that it is not cleared again soon. The origins share the other half.
    let left = unseen.length
    for (const range of unseen) this.#read(range, (limits.windowBytes / 2 - this.#sizeBytes) / left--)
  }

  #has([origin, from]: Unseen): boolean {
    const range = this.#ranges.get(origin)
    return range !== undefined && range.from <= from && range.to === this.#space.head(origin)
  }

  #read([origin, from]: Unseen, budgetBytes: number): void {
    const head = this.#space.head(origin)
    const range = this.#ranges.get(origin)
    // Deltas between an earlier range and this one were uncontended, and are not read.
    const loaded = range !== undefined && range.to >= from - 1 ? range : { from: head + 1, to: head }
    const first = Math.min(loaded.from, Math.max(from, this.#space.floor(origin)))
    this.missed += Math.max(0, first - from)
    this.#load(origin, first, loaded.from - 1, budgetBytes)
    this.#load(origin, loaded.to + 1, head, budgetBytes)
    this.#ranges.set(origin, { from: first, to: head })
  }

  /**
   * Reads a range newest first, so that the newest deltas are kept if the budget runs out, and then adds them in order.
   */
  #load(origin: OriginId, from: number, to: number, budgetBytes: number): void {
    const read: StoredDelta[] = []
    let leftBytes = Math.max(budgetBytes, minReadBytes)
    let seq = to + 1
    while (seq > from && leftBytes > 0) {
      const body = this.#space.body({ origin, seq: --seq })
      if (body === undefined) continue
      leftBytes -= deltaOverheadBytes + body.length
      read.push({ origin, seq, body })
    }
    this.missed += seq - from
    for (const stored of read.reverse()) this.#add(stored, this.touches(editsOf(stored)))
  }

  /**
   * Reports whether the window holds this origin's log up to the preceding delta and has spare capacity. If so, this
   * delta should be added too, because the next writers may not have seen it either.
   */
  isNext({ origin, seq }: Dot): boolean {
    return this.#ranges.get(origin)?.to === seq - 1 && !this.#isTooLarge
  }

  follow({ delta: { origin, seq } }: Edits, touches: readonly (readonly Touch[])[]): void {
    const body = this.#space.body({ origin, seq })
    this.#ranges.set(origin, { from: this.#ranges.get(origin)?.from ?? seq, to: seq })
    if (body !== undefined) this.#add({ origin, seq, body }, touches)
  }

  get #isTooLarge(): boolean {
    return this.#size > slackDeltas + slackFactor * this.#maxLag || this.#sizeBytes > limits.windowBytes
  }

  /** What a delta touches under each rule. A rule that cannot read it does not stop the others. */
  touches(edits: Edits): readonly (readonly Touch[])[] {
    return this.#rules.map((rule) => {
      const touches = touchesOf(edits, rule)
      if (touches === undefined) this.missed++
      return touches ?? none
    })
  }

  #add(stored: StoredDelta, touches: readonly (readonly Touch[])[]): void {
    for (const [at, ofRule] of touches.entries()) {
      for (const touch of ofRule) {
        const sort = this.#sortOf(at, touch)
        if (sort === undefined) continue
        const name = bucketHash(at, touch.bucket, sort)
        const before = this.#index.get(name)
        if (before?.stored !== stored) this.#index.set(name, { stored, before })
      }
    }
    this.#size++
    this.#sizeBytes += deltaOverheadBytes + stored.body.length
  }

  #sortOf(rule: number, touch: Touch): Sort {
    const kind = this.#rules[rule]?.kind
    return kind?.sort === undefined ? 0 : kind.sort(touch)
  }

  /**
   * The touches that may conflict with this one and that its writer had not seen. The newest come first, and there are at most `casePairs` of
   * each sort.
   */
  unseen(rule: number, touch: Touch, seen: (dot: Dot) => boolean): readonly Candidate[] {
    const candidates: Candidate[] = []
    const own = this.#sortOf(rule, touch)
    if (own === undefined) return candidates
    for (const sort of this.#rules[rule]?.kind.sort === undefined ? oneSort : sorts) {
      if (sort === 0 || sort !== own) this.#collect(candidates, rule, touch.bucket, sort, seen)
    }
    return candidates
  }

  #collect(candidates: Candidate[], rule: number, bucket: string, sort: Sort, seen: (dot: Dot) => boolean): void {
    const maxLength = candidates.length + limits.casePairs
    let node = this.#index.get(bucketHash(rule, bucket, sort))
    for (; node !== undefined && candidates.length < maxLength; node = node.before) {
      const { stored } = node
      if (seen(stored)) continue
      const delta = this.#touchesOf(stored)
      for (const touch of delta.in(this.#rules[rule] as ConflictRule, bucket)) {
        if (this.#sortOf(rule, touch) === sort && candidates.length < maxLength)
          candidates.push(candidateOf(touch, delta))
      }
    }
  }

  #touchesOf(stored: StoredDelta): DeltaTouches {
    let delta = this.#decoded.get(stored)
    if (delta === undefined) {
      delta = new DeltaTouches(editsOf(stored))
      if (this.#decoded.size >= maxDecodedDeltas) this.#decoded.clear()
      this.#decoded.set(stored, delta)
    }
    return delta
  }

  /** Call this for a delta whose writer had seen everything. */
  idle(): void {
    if (this.#ranges.size > 0 && ++this.#idle > maxIdleDeltas) this.clear()
  }

  clear(): void {
    this.#idle = 0
    this.#size = 0
    this.#sizeBytes = 0
    this.#maxLag = 0
    this.#ranges.clear()
    this.#index.clear()
    this.#decoded.clear()
  }
}

function editsOf({ origin, seq, body }: StoredDelta): Edits {
  return new Edits(decodeDelta(origin, seq, body))
}

const sorts = [0, 1, 2] as const
const oneSort = [0] as const

/** Hashes a rule, bucket and sort with FNV-1a. Buckets may collide, so each match must be confirmed. */
function bucketHash(rule: number, bucket: string, sort: Sort): number {
  let hash = 0x811c9dc5 | 0
  for (let at = 0; at < bucket.length; at++) hash = Math.imul(hash ^ bucket.charCodeAt(at), 0x01000193)
  return Math.imul(hash ^ (rule * sorts.length + (sort ?? 0)), 0x01000193)
}
