/** The read-only view of a space that conflict detection uses: current values, and the deltas in its logs. */
import { decodeStoredDelta, type Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type OriginId, type Seen } from '../../crdt/version-vector.ts'
import { decodeReplaced, type ReplacedValue } from '../../replica/log/replaced-values.ts'
import type { Space } from '../../replica/space.ts'
import type { Entry } from '../../crdt/change-set.ts'

/** The part of an origin's log that a writer had not seen: every delta from this sequence number on. */
export type Unseen = readonly [origin: OriginId, from: number]

export interface SpaceView {
  /** The id of the space, the same on every node. */
  readonly id: string
  entry(key: string): Entry
  /**
   * Returns what an origin had seen of the other origins when it wrote its last delta. `unseen` returns the opposite:
   * the ranges of the logs that it had not seen.
   */
  seen(origin: OriginId): Seen
  /**
   * Returns the highest sequence number of `other` that `origin` had seen when it wrote its first delta. The result may
   * be too high, because it may be taken from a later delta of `origin`.
   */
  seenEarly(origin: OriginId, other: OriginId): number
  unseen(origin: OriginId): readonly Unseen[]
  /** `head` is the last sequence number applied here, and `floor` the first that the log still contains. */
  head(origin: OriginId): number
  floor(origin: OriginId): number
  delta(dot: Dot): Delta | undefined
  body(dot: Dot): Uint8Array | undefined
  /** Returns an encoded delta, or what a purge has left of it, with its position in this node's log. */
  logged(dot: Dot): { readonly body: Uint8Array; readonly localSeq: number } | undefined
  /** Returns the values that a delta in the log removed on this node. */
  replacedBy(dot: Dot): readonly ReplacedValue[]
}

export function ruleView(space: Space): SpaceView {
  return {
    id: space.id,
    entry: (key) => space.entry(key),
    seen: (origin) => space.logs.get(origin)?.context ?? new Map<OriginId, number>(),
    seenEarly: (origin, other) => space.logs.get(origin)?.context.anchored(other) ?? 0,
    unseen: (origin) => space.history.unseenBy(origin),
    head: (origin) => space.vector.get(origin) ?? 0,
    floor: (origin) => space.logs.get(origin)?.floor ?? 1,
    delta: (dot) => deltaAt(space, dot),
    body: (dot) => bodyAt(space, dot),
    logged: ({ origin, seq }) => space.logs.get(origin)?.entryOrRemainder(seq),
    replacedBy: ({ origin, seq }) => {
      const row = space.logs.get(origin)?.entryOrRemainder(seq)
      return row === undefined
        ? []
        : decodeReplaced(space, decodeStoredDelta(origin, seq, row.body), row.replaced).values
    },
  }
}

export function deltaAt(space: Space, dot: Dot): Delta | undefined {
  const body = bodyAt(space, dot)
  return body && decodeStoredDelta(dot.origin, dot.seq, body)
}

/**
 * Returns the encoded delta with all its writes, or undefined if its values were purged.
 *
 * The log's `isPurged` flag is not enough to decide this, because it is also set on a usable delta that has only lost
 * part of its causal context. A delta whose values were purged is recognized by the clear operation that purging adds
 * to it.
 */
function bodyAt(space: Space, { origin, seq }: Dot): Uint8Array | undefined {
  const row = space.logs.get(origin)?.entryOrRemainder(seq)
  return row?.isPurged === true && decodeStoredDelta(origin, seq, row.body).clears.length > 0 ? undefined : row?.body
}

/**
 * Reports whether the writer of the delta `writer` had seen the delta `dot`. `context` is that writer's causal context:
 * what it had seen from other origins.
 */
export function hadSeen(writer: Dot, context: Seen, dot: Dot): boolean {
  return dot.origin === writer.origin ? dot.seq < writer.seq : covers(context, dot)
}

/**
 * Returns the highest sequence number of the origin `other` that the writer of the delta `dot` had seen.
 *
 * A delta's causal context lists only what its writer has seen since its previous delta. This function therefore scans
 * the writer's log backwards from `dot` for the last mention of `other`. If it finds none, there are two fallbacks:
 *
 * - If no later delta mentions `other` either, the writer's current causal context is used.
 * - If a later delta does, the causal context of the writer's first delta is used.
 */
export function sawUpTo(space: SpaceView, dot: Dot, other: OriginId): number {
  if (other === dot.origin) return dot.seq - 1
  let runs = runsByView.get(space)
  if (runs === undefined || runs.size > maxCachedRuns) runsByView.set(space, (runs = new Map<string, KnowledgeRun>()))
  const name = dot.origin + other
  const cached = runs.get(name)
  if (cached !== undefined && cached.from <= dot.seq && dot.seq <= cached.to) return cached.saw
  const run = runEndingAt(space, dot, other, cached)
  runs.set(name, run)
  return run.saw
}

/**
 * A range of consecutive deltas from one origin, during which its writer had seen another origin up to the same
 * sequence number, `saw`. All deltas written during a partition form one such run.
 */
interface KnowledgeRun {
  readonly from: number
  readonly to: number
  readonly saw: number
}

/**
 * Caches the last `KnowledgeRun` for each pair of origins, so that the many conflicts that follow a partition need only one
 * scan of the log.
 */
const runsByView = new WeakMap<SpaceView, Map<string, KnowledgeRun>>()
const maxCachedRuns = 1024
/** The scan does not pause, so it treats more distant deltas as pruned. This is about 64 MiB of small writes. */
const maxScannedDeltas = 500_000

function runEndingAt(
  space: SpaceView,
  { origin, seq }: Dot,
  other: OriginId,
  cached: KnowledgeRun | undefined,
): KnowledgeRun {
  const mentionIn = (at: number): Dot | undefined =>
    space.delta({ origin, seq: at })?.context.find((dot) => dot.origin === other)
  const floor = Math.max(space.floor(origin), seq - maxScannedDeltas)
  for (let at = seq; at >= floor; at--) {
    if (at === cached?.to) return { ...cached, to: seq }
    const mention = mentionIn(at)
    if (mention !== undefined) return { from: at, to: seq, saw: mention.seq }
  }
  return { from: Math.min(floor, seq), to: seq, saw: sawBeforeMention(space, { origin, seq }, other) }
}

function sawBeforeMention(space: SpaceView, { origin, seq }: Dot, other: OriginId): number {
  const now = space.seen(origin).get(other) ?? 0
  if (now === 0) return 0
  for (let at = seq + 1; at <= space.head(origin); at++) {
    // The log no longer has this delta, so it is unknown whether the writer learned of `other` only then. Assume that
    // the writer had seen nothing from `other`.
    if (at > seq + maxScannedDeltas || space.delta({ origin, seq: at }) === undefined) return 0
    const next = space.delta({ origin, seq: at })?.context.find((dot) => dot.origin === other)
    if (next === undefined) continue
    const early = space.seenEarly(origin, other)
    return early < next.seq ? early : 0
  }
  return now
}
