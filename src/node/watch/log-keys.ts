/**
 * Caches the keys that each log segment mentions, concatenated into one string, so that a search for a few keys can
 * skip the other segments. When a node comes back, all its watchers request what they missed, and each would otherwise
 * read the whole log.
 */
import { limits } from '../../base/limits.ts'
import { decodeDelta } from '../../crdt/delta.ts'
import type { OriginLog, Segment } from '../../replica/log.ts'

type KeyedLog = Pick<OriginLog, 'origin' | 'remains'>

/** Larger segments are not indexed, because their key string could be just as long. Untuned; allows 4 KB per delta. */
const maxSegmentBytes = 1_048_576
/** Precedes each key. A key that contains it can cause a false positive, which only costs extra reads. */
const separator = '\n'

interface SegmentKeys {
  /** The last delta that was indexed. The segment may have grown since. */
  readonly last: number
  readonly text: string
}

export class LogKeys {
  /** Indexed segments in LRU order, most recently used last. */
  readonly #cache = new Map<Segment, SegmentKeys>()
  #characters = 0

  /** Returns how many deltas `mention` would have to read to index this segment. */
  unread(segment: Segment): number {
    if (segment.bytes > maxSegmentBytes) return 0
    return segment.last - (this.#cache.get(segment)?.last ?? segment.first - 1)
  }

  /** Reports whether a delta in the segment may mention `key` or a key with that prefix. */
  mention(log: KeyedLog, segment: Segment, key: string): boolean {
    if (segment.bytes > maxSegmentBytes) return true
    const cached = this.#cache.get(segment)
    const current = cached?.last === segment.last ? cached : indexSegment(log, segment, cached)
    this.#cache.delete(segment)
    this.#cache.set(segment, current)
    this.#characters += current.text.length - (cached?.text.length ?? 0)
    for (const [oldest, { text }] of this.#cache) {
      if (this.#characters <= limits.logKeyCharacters) break
      this.#cache.delete(oldest)
      this.#characters -= text.length
    }
    return current.text.includes(separator + key)
  }
}

function indexSegment(log: KeyedLog, { first, last }: Segment, cached: SegmentKeys | undefined): SegmentKeys {
  const keys = new Set<string>()
  for (let seq = cached === undefined ? first : cached.last + 1; seq <= last; seq++) {
    const entry = log.remains(seq)
    if (entry === undefined) continue
    const { clears, writes } = decodeDelta(log.origin, seq, entry.body)
    for (const { key } of clears) keys.add(key)
    for (const { key } of writes) keys.add(key)
  }
  let text = cached?.text ?? ''
  for (const key of keys) text += separator + key
  return { last, text }
}
