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
import { none } from '../../base/collections/short-lists.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import { DeltaTouches, candidateOf, touchesOf, type Candidate } from './delta-touches.ts'
import { Edits } from '../rules/delta-edits.ts'
import type { ConflictRule, TouchClass, Touch } from '../rules/rule-interface.ts'
import type { SpaceView, Unseen } from '../rules/space-view.ts'

/**
 * Bytes of memory in which a space with conflict rules keeps recent changes, so that it can compare them with
 * concurrent writes that arrive later. Half of this memory is enough for a quarter of a million small writes. Untuned.
 */
const maxWindowBytes = 134_217_728

/** Minimum bytes read from each origin's log, even if the window is full: a few seconds of a busy writer. */
const minReadBytes = 2 ** 18
/**
 * Limits how many deltas the window holds. Let `lag` be the largest number of deltas that any recent writer had not
 * seen. The window is cleared once it holds more than `slackDeltas + slackFactor * lag` deltas.
 */
const slackDeltas = 1_000
const slackFactor = 8
/**
 * The window is also cleared after this many consecutive deltas whose writers had seen every earlier delta. That
 * suggests that the nodes are in sync again.
 */
const maxIdleDeltas = 256
/** Approximate memory overhead per delta, in addition to its bytes. */
const deltaOverheadBytes = 256
/**
 * Maximum size of the cache of decoded deltas. One write is compared with up to `limits.casePairs` deltas, and the
 * cache holds four times that many.
 */
const maxDecodedDeltas = 1024

interface StoredDelta extends Dot {
  readonly body: Uint8Array
}

/** An element of the linked list of deltas that changed one watched item (a bucket), newest first. */
interface TouchListNode {
  readonly stored: StoredDelta
  readonly before: TouchListNode | undefined
}

export class DeltaWindow {
  readonly #space: SpaceView
  readonly #rules: readonly ConflictRule[]
  /** The range of each origin's log that has been loaded. */
  readonly #ranges = new Map<OriginId, { readonly from: number; readonly to: number }>()
  /**
   * Maps the hash of each watched item (see `bucketHash`) to the list of deltas in the window that changed the item.
   */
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

  /**
   * Loads deltas from the log so that the window contains the given ranges, which the writer of a new delta had not
   * seen.
   */
  cover(unseen: readonly Unseen[]): void {
    this.#idle = 0
    if (unseen.every((range) => this.#has(range))) return
    const lag = unseen.reduce((sum, [origin, from]) => sum + this.#space.head(origin) + 1 - from, 0)
    this.#maxLag = Math.max(this.#maxLag, lag)
    if (this.#isTooLarge) {
      this.clear()
      this.#maxLag = lag
    }
    // Load at most half of the window's byte limit, so that later deltas have room before the window must be cleared.
    // The origins share that allowance equally.
    let left = unseen.length
    for (const range of unseen) this.#read(range, (maxWindowBytes / 2 - this.#sizeBytes) / left--)
  }

  #has([origin, from]: Unseen): boolean {
    const range = this.#ranges.get(origin)
    return range !== undefined && range.from <= from && range.to === this.#space.head(origin)
  }

  #read([origin, from]: Unseen, budgetBytes: number): void {
    const head = this.#space.head(origin)
    const range = this.#ranges.get(origin)
    // If the loaded range ends before the requested range begins, start a new range instead of extending the old one.
    // The new delta's writer had seen the deltas in between, so they need not be loaded.
    const loaded = range !== undefined && range.to >= from - 1 ? range : { from: head + 1, to: head }
    const first = Math.min(loaded.from, Math.max(from, this.#space.floor(origin)))
    this.missed += Math.max(0, first - from)
    this.#load(origin, first, loaded.from - 1, budgetBytes)
    this.#load(origin, loaded.to + 1, head, budgetBytes)
    this.#ranges.set(origin, { from: first, to: head })
  }

  /**
   * Adds a range of an origin's log to the window. The range is read newest first, so that the newest deltas are kept
   * if `budgetBytes` runs out. The deltas are then added oldest first.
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
   * Reports whether a newly applied delta can be appended to the window, where later concurrent deltas will be compared
   * with it. It can if the window has room and already holds the previous delta from the same origin.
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
    return this.#size > slackDeltas + slackFactor * this.#maxLag || this.#sizeBytes > maxWindowBytes
  }

  /**
   * Returns, for each rule, the delta's changes to the items that the rule watches. A rule that cannot parse the delta
   * gets an empty list, and does not affect the other rules.
   */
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
        const touchClass = this.#classOf(at, touch)
        if (touchClass === undefined) continue
        const name = bucketHash(at, touch.bucket, touchClass)
        const before = this.#index.get(name)
        if (before?.stored !== stored) this.#index.set(name, { stored, before })
      }
    }
    this.#size++
    this.#sizeBytes += deltaOverheadBytes + stored.body.length
  }

  #classOf(rule: number, touch: Touch): TouchClass {
    const kind = this.#rules[rule]?.kind
    return kind?.classify === undefined ? 0 : kind.classify(touch)
  }

  /**
   * Returns the changes in the window that may conflict with the change `touch`, newest first. They affect the same
   * item as `touch`, and the writer of `touch` had not seen them. At most `limits.casePairs` changes are returned for
   * each `TouchClass`.
   */
  unseen(rule: number, touch: Touch, seen: (dot: Dot) => boolean): readonly Candidate[] {
    const candidates: Candidate[] = []
    const own = this.#classOf(rule, touch)
    if (own === undefined) return candidates
    for (const touchClass of this.#rules[rule]?.kind.classify === undefined ? defaultClass : touchClasses) {
      if (touchClass === 0 || touchClass !== own) this.#collect(candidates, rule, touch.bucket, touchClass, seen)
    }
    return candidates
  }

  #collect(
    candidates: Candidate[],
    rule: number,
    bucket: string,
    touchClass: TouchClass,
    seen: (dot: Dot) => boolean,
  ): void {
    const maxLength = candidates.length + limits.casePairs
    let node = this.#index.get(bucketHash(rule, bucket, touchClass))
    for (; node !== undefined && candidates.length < maxLength; node = node.before) {
      const { stored } = node
      if (seen(stored)) continue
      const delta = this.#touchesOf(stored)
      for (const touch of delta.in(this.#rules[rule] as ConflictRule, bucket)) {
        if (this.#classOf(rule, touch) === touchClass && candidates.length < maxLength)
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

  /**
   * Call this for each delta whose writer had seen every earlier delta. The window is cleared after `maxIdleDeltas`
   * such deltas in a row.
   */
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

const touchClasses = [0, 1, 2] as const
const defaultClass = [0] as const

/**
 * Computes a key of the window's index: the FNV-1a hash of a rule, a watched item (bucket) and a `TouchClass`. Hashes
 * may collide, so the caller must confirm each match.
 */
function bucketHash(rule: number, bucket: string, touchClass: TouchClass): number {
  let hash = 0x811c9dc5 | 0
  for (let at = 0; at < bucket.length; at++) hash = Math.imul(hash ^ bucket.charCodeAt(at), 0x01000193)
  return Math.imul(hash ^ (rule * touchClasses.length + (touchClass ?? 0)), 0x01000193)
}
