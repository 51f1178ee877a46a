/**
 * Recent deltas, indexed by what they touch, for the finder to compare with. The window is read from the log when a delta arrives whose
 * writer had not seen everything that is here. After that, new deltas are added as they come. While writers see each other's work it costs
 * nothing, and a restart has nothing to load. Its size is bounded: deltas that do not fit are read from the log again when they are needed.
 *
 * When a partition heals, a hundred thousand deltas arrive at once, and most are compared with one other or none. So the window keeps
 * deltas as bytes, and hashes of what they touch. A match of hashes is confirmed by decoding the delta.
 */
import { limits } from '../../base/limits.ts'
import { none } from '../../base/short-lists.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/dot.ts'
import { DeltaTouches, candidateOf, touchesOf, type Candidate } from './delta-touches.ts'
import { Edits } from '../rules/edits.ts'
import type { ConflictRule, Sort, Touch } from '../rules/rule.ts'
import type { SpaceView, Unseen } from '../rules/space-view.ts'

/** At least this much of each origin's log is read, even if the window is full. A guess: some seconds of a busy writer. */
const alwaysReadBytes = 2 ** 18
/** The window is emptied when it has more deltas than this number, plus this many times the most that a writer lacked recently. Guesses. */
const spareDeltas = 1_000
const spareTimes = 8
/** The window is also emptied after this many deltas in a row whose writers had seen everything. A guess: they are in touch again. */
const idleDeltas = 256
/** Roughly the memory for a delta beside its bytes. */
const deltaBytes = 256
/** How many decoded deltas are kept. A guess: four times as many as one write is compared with. */
const decodedKept = 1024

interface StoredDelta extends Dot {
  readonly body: Uint8Array
}

/** A delta that touched something, and the one that touched the same before it. */
interface Toucher {
  readonly stored: StoredDelta
  readonly before: Toucher | undefined
}

export class Window {
  readonly #space: SpaceView
  readonly #rules: readonly ConflictRule[]
  /** The range of each origin's log that was read. */
  readonly #ranges = new Map<OriginId, { readonly from: number; readonly to: number }>()
  /** For each thing that deltas have touched, the last of them. */
  readonly #index = new Map<number, Toucher>()
  readonly #decoded = new Map<StoredDelta, DeltaTouches>()
  #size = 0
  #sizeBytes = 0
  /** The most deltas that a writer lacked since the window was emptied. */
  #mostLacked = 0
  #idle = 0
  /** How many deltas could not be compared, because they had left the log or found no room in the window. */
  missed = 0

  constructor(space: SpaceView, rules: readonly ConflictRule[]) {
    this.#space = space
    this.#rules = rules
  }

  /** Makes sure that the window has everything that a writer had not seen. */
  want(unseen: readonly Unseen[]): void {
    this.#idle = 0
    if (unseen.every((one) => this.#has(one))) return
    const lacked = unseen.reduce((sum, [origin, from]) => sum + this.#space.head(origin) + 1 - from, 0)
    this.#mostLacked = Math.max(this.#mostLacked, lacked)
    if (this.#isTooLarge) {
      this.clear()
      this.#mostLacked = lacked
    }
    // Half of the window stays free, so that it is not emptied again soon. The origins share the other half.
    let left = unseen.length
    for (const one of unseen) this.#read(one, (limits.windowBytes / 2 - this.#sizeBytes) / left--)
  }

  #has([origin, from]: Unseen): boolean {
    const range = this.#ranges.get(origin)
    return range !== undefined && range.from <= from && range.to === this.#space.head(origin)
  }

  #read([origin, from]: Unseen, roomBytes: number): void {
    const head = this.#space.head(origin)
    const range = this.#ranges.get(origin)
    // Deltas between an earlier range and this one were uncontended, and are not read.
    const known = range !== undefined && range.to >= from - 1 ? range : { from: head + 1, to: head }
    const first = Math.min(known.from, Math.max(from, this.#space.floor(origin)))
    this.missed += Math.max(0, first - from)
    this.#load(origin, first, known.from - 1, roomBytes)
    this.#load(origin, known.to + 1, head, roomBytes)
    this.#ranges.set(origin, { from: first, to: head })
  }

  /** Reads the newest deltas first, because they stay if there is not enough room, and adds them in order. */
  #load(origin: OriginId, from: number, to: number, roomBytes: number): void {
    const read: StoredDelta[] = []
    let leftBytes = Math.max(roomBytes, alwaysReadBytes)
    let seq = to + 1
    while (seq > from && leftBytes > 0) {
      const body = this.#space.body({ origin, seq: --seq })
      if (body === undefined) continue
      leftBytes -= deltaBytes + body.length
      read.push({ origin, seq, body })
    }
    this.missed += seq - from
    for (const stored of read.reverse()) this.#add(stored, this.touches(editsOf(stored)))
  }

  /**
   * Whether the window has the log of this origin up to the delta before this one, and room for more. Then it should take in this delta
   * too, because the next writers may not have seen it either.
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
    return this.#size > spareDeltas + spareTimes * this.#mostLacked || this.#sizeBytes > limits.windowBytes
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
        const name = nameOf(at, touch.bucket, sort)
        const before = this.#index.get(name)
        if (before?.stored !== stored) this.#index.set(name, { stored, before })
      }
    }
    this.#size++
    this.#sizeBytes += deltaBytes + stored.body.length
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
    const found: Candidate[] = []
    const own = this.#sortOf(rule, touch)
    if (own === undefined) return found
    for (const sort of this.#rules[rule]?.kind.sort === undefined ? oneSort : sorts) {
      if (sort === 0 || sort !== own) this.#collect(found, rule, touch.bucket, sort, seen)
    }
    return found
  }

  #collect(found: Candidate[], rule: number, bucket: string, sort: Sort, seen: (dot: Dot) => boolean): void {
    const most = found.length + limits.casePairs
    let toucher = this.#index.get(nameOf(rule, bucket, sort))
    for (; toucher !== undefined && found.length < most; toucher = toucher.before) {
      const { stored } = toucher
      if (seen(stored)) continue
      const delta = this.#touchesOf(stored)
      for (const touch of delta.in(this.#rules[rule] as ConflictRule, bucket)) {
        if (this.#sortOf(rule, touch) === sort && found.length < most) found.push(candidateOf(touch, delta))
      }
    }
  }

  #touchesOf(stored: StoredDelta): DeltaTouches {
    let delta = this.#decoded.get(stored)
    if (delta === undefined) {
      delta = new DeltaTouches(editsOf(stored))
      if (this.#decoded.size >= decodedKept) this.#decoded.clear()
      this.#decoded.set(stored, delta)
    }
    return delta
  }

  /** Call this for a delta whose writer had seen everything. */
  idle(): void {
    if (this.#ranges.size > 0 && ++this.#idle > idleDeltas) this.clear()
  }

  clear(): void {
    this.#idle = 0
    this.#size = 0
    this.#sizeBytes = 0
    this.#mostLacked = 0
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

/** A number for touches of one sort in a bucket of a rule (FNV-1a). Other buckets may have the same, so each match is confirmed. */
function nameOf(rule: number, bucket: string, sort: Sort): number {
  let hash = 0x811c9dc5 | 0
  for (let at = 0; at < bucket.length; at++) hash = Math.imul(hash ^ bucket.charCodeAt(at), 0x01000193)
  return Math.imul(hash ^ (rule * sorts.length + (sort ?? 0)), 0x01000193)
}
