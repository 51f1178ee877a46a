/**
 * A cheap filter that lets the conflict detector skip most deltas. In a busy fleet nearly every delta is concurrent
 * with some other delta, but the two rarely change the same entry, and then need no comparison.
 *
 * The filter tracks the latest changes to recently written keys, but only during periods in which writers are
 * concurrent. If a delta is concurrent with changes that the filter did not track, the filter assumes that they affect
 * the same entries.
 */
import type { Delta } from '../../crdt/delta.ts'
import type { Dot, OriginId, ReadonlyVector, Seen } from '../../crdt/version-vector.ts'
import type { Space } from '../../replica/space.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'

/**
 * How a delta overlaps with concurrent changes to the same entries. `none`: there are no such changes. `puts`: there
 * are such changes, but neither they nor the delta remove anything. `removals`: the delta or a concurrent change may
 * remove something.
 */
export type ContentionLevel = 'none' | 'puts' | 'removals'

/**
 * Recently written keys are tracked in two cache generations of `generationKeys` keys each. When the young generation
 * is full, the old generation is dropped. Tracking stops after `maxIdleDeltas` deltas without any concurrency. Untuned.
 */
const generationKeys = 4096
const maxIdleDeltas = 4096

/**
 * One of the latest changes to a key. A key has several heads only if it was changed concurrently, so its linked list
 * of heads nearly always has one element.
 */
interface Head {
  origin: OriginId
  seq: number
  next: Head | undefined
}

class Generation {
  /**
   * The space's version vector when this cache generation was created. The generation tracks only changes that were
   * applied later.
   */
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
  /**
   * Caches the origins that have seen every change from before the tracked period. An origin never forgets what it has
   * seen, so the check need not be repeated for its later deltas.
   */
  readonly #covered = new Set<OriginId>()

  constructor(space: Space) {
    this.#space = space
  }

  /**
   * Discards all tracking state. Call this when the space has changed other than by a delta, as in a snapshot merge.
   */
  reset(): void {
    this.#young = this.#old = undefined
    this.#covered.clear()
  }

  /**
   * Records an applied delta, and returns how it overlaps with concurrent changes. The result may overstate the
   * overlap, but never understates it.
   */
  observe(delta: Delta, isOwn: boolean): ContentionLevel {
    const { history, vector, logs } = this.#space
    const { origin } = delta
    if (this.#idleDeltas++ > maxIdleDeltas && this.#young !== undefined) this.reset()
    let isUntracked = false
    // Computing which deltas the writer had not seen is the most expensive step here. Skip it if the writer is known to
    // have seen all untracked changes (`#covered`), unless tracking will soon stop for lack of concurrency.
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

  /**
   * Records the delta's keys and returns its contention level. `seen` is the writer's causal context, or undefined for
   * a local delta, whose writer has seen everything.
   */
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
      // Track the key by its hash, because a small integer is much faster to look up than a string. A hash collision
      // only causes a needless comparison.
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

/**
 * Records `dot` as one of the latest changes (heads) of a key, replacing the heads that its writer had seen. Returns
 * whether any head that is concurrent with `dot` remains.
 */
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

/** Copies a key's linked list of latest changes, keeping only the changes that the writer of `dot` had not seen. */
function unseenHeads(heads: Head | undefined, dot: Dot, seen: Seen | undefined): Head | undefined {
  if (seen === undefined) return undefined
  let unseen: Head | undefined
  for (let head = heads; head !== undefined; head = head.next) {
    const { origin, seq } = head
    if (origin !== dot.origin && seq > (seen.get(origin) ?? 0)) unseen = { origin, seq, next: unseen }
  }
  return unseen
}
