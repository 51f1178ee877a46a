/**
 * A cheap filter that tells whether a delta may be concurrent with another change to the same entries. Most deltas in a
 * busy fleet are concurrent with something, but only with changes to other entries, and need no comparison.
 *
 * It tracks the latest changes to recently written keys. Tracking starts when writers first become concurrent, and
 * stops when they no longer are. A delta that is concurrent with untracked changes counts as contended.
 */
import type { Delta } from '../../crdt/delta.ts'
import type { Dot, OriginId, ReadonlyVector, Seen } from '../../crdt/dot.ts'
import type { Space } from '../../replica/space.ts'
import { isSystemKey } from '../../replica/system-keys.ts'

/** `puts`: other changes of the entries are concurrent, but neither they nor the delta remove anything. */
export type ContentionLevel = 'none' | 'puts' | 'removals'

/** Keys in each of the two generations, and deltas without any concurrency after which tracking stops. Untuned. */
const generationKeys = 4096
const maxIdleDeltas = 4096

/** The changes of a key that no later one has followed, as a linked list. It nearly always has one element. */
interface Head {
  origin: OriginId
  seq: number
  next: Head | undefined
}

class Generation {
  /** Changes up to this version vector are not in the generation. */
  readonly since: ReadonlyVector
  readonly changes: Map<number, Head> = new Map()
  readonly removals: Map<number, Head> = new Map()

  constructor(vector: ReadonlyVector) {
    this.since = new Map(vector)
  }
}

export class Contention {
  readonly #space: Space
  #young: Generation | undefined
  #old: Generation | undefined
  #idleDeltas = 0
  /** Origins whose writers have seen everything that is untracked. They never lose that knowledge. */
  readonly #covered = new Set<OriginId>()

  constructor(space: Space) {
    this.#space = space
  }

  /** Call this when the space has changed without a delta. */
  reset(): void {
    this.#young = this.#old = undefined
    this.#covered.clear()
  }

  /**
   * Records an applied delta and returns its contention level, which may be overestimated but is never underestimated.
   */
  observe(delta: Delta, isOwn: boolean): ContentionLevel {
    const { history, vector, logs } = this.#space
    const { origin } = delta
    if (this.#idleDeltas++ > maxIdleDeltas && this.#young !== undefined) this.reset()
    let isUntracked = false
    // Listing what a writer has not seen costs more than everything else here, so it is done only occasionally.
    if (!isOwn && (!this.#covered.has(origin) || this.#idleDeltas > maxIdleDeltas / 2)) {
      const unseen = history.unseenBy(origin)
      if (unseen.length > 0) this.#idleDeltas = 0
      if (unseen.length > 0) this.#young ??= new Generation(vector)
      const since = (this.#old ?? this.#young)?.since
      isUntracked = unseen.some(([other, from]) => from <= (since?.get(other) ?? 0))
      if (since !== undefined && !isUntracked) this.#covered.add(origin)
    }
    if (this.#young === undefined) return 'none'
    const level = this.#track(this.#young, delta, isOwn ? undefined : logs.get(origin)?.context)
    if (this.#young.changes.size >= generationKeys) {
      this.#old = this.#young
      this.#young = new Generation(vector)
      this.#covered.clear()
    }
    return isUntracked ? 'removals' : level
  }

  /** `seen` is what the writer had seen of other origins, or undefined if that is everything. */
  #track(young: Generation, delta: Delta, seen: Seen | undefined): ContentionLevel {
    const old = this.#old
    let isContended = false
    let hasRemoval = delta.clears.length > 0
    let previousKey = ''
    for (const { key, value } of hasRemoval ? [...delta.writes, ...delta.clears.map(asRemoval)] : delta.writes) {
      if (isSystemKey(key)) continue
      const isSameKey = key === previousKey
      previousKey = key
      if (isSameKey && value !== undefined) continue
      // A small integer is much faster to look up than a key. Keys with equal hashes only cause a needless comparison.
      const hash = this.#space.entry(key).hash >>> 2
      if (!isSameKey && advance(young.changes, old?.changes, hash, delta, seen)) {
        isContended = true
        hasRemoval ||= unseenHeads(young.removals.get(hash) ?? old?.removals.get(hash), delta, seen) !== undefined
      }
      if (value !== undefined) continue
      hasRemoval = true
      advance(young.removals, old?.removals, hash, delta, seen)
    }
    if (!isContended) return 'none'
    return hasRemoval ? 'removals' : 'puts'
  }
}

function asRemoval({ key }: { readonly key: string }): { readonly key: string; readonly value: undefined } {
  return { key, value: undefined }
}

/** Makes `dot` a head of the key, in place of those that it follows. Returns whether others remain. */
function advance(
  heads: Map<number, Head>,
  older: ReadonlyMap<number, Head> | undefined,
  key: number,
  dot: Dot,
  seen: Seen | undefined,
): boolean {
  const first = heads.get(key)
  const next = seen && unseenHeads(first ?? older?.get(key), dot, seen)
  if (first === undefined) heads.set(key, { origin: dot.origin, seq: dot.seq, next })
  else {
    first.origin = dot.origin
    first.seq = dot.seq
    first.next = next
  }
  return next !== undefined
}

/** Returns a copy of the heads that the writer of `dot` had not seen. */
function unseenHeads(heads: Head | undefined, dot: Dot, seen: Seen | undefined): Head | undefined {
  if (seen === undefined) return undefined
  let unseen: Head | undefined
  for (let head = heads; head !== undefined; head = head.next) {
    const { origin, seq } = head
    if (origin !== dot.origin && seq > (seen.get(origin) ?? 0)) unseen = { origin, seq, next: unseen }
  }
  return unseen
}
