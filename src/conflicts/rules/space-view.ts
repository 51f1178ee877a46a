/** The read-only view of a space that conflict detection uses: current values, and the deltas in its logs. */
import { decodeDelta, type Delta } from '../../crdt/delta.ts'
import { covers, type Dot, type OriginId, type Seen } from '../../crdt/dot.ts'
import type { Space } from '../../replica/space.ts'
import type { Values } from './rule.ts'

/** The part of an origin's log that a writer had not seen: everything from this sequence on. */
export type Unseen = readonly [origin: OriginId, from: number]

export interface SpaceView extends Values {
  /** The id of the space, the same on every node. */
  readonly id: string
  /** Returns the causal context of an origin at its last delta. `unseen` returns what that context does not cover. */
  seen(origin: OriginId): Seen
  /** What an origin had seen of another one at its first delta, or later. */
  seenEarly(origin: OriginId, other: OriginId): number
  unseen(origin: OriginId): readonly Unseen[]
  /** `head` is the last sequence number applied here, and `floor` the first that the log still contains. */
  head(origin: OriginId): number
  floor(origin: OriginId): number
  delta(dot: Dot): Delta | undefined
  body(dot: Dot): Uint8Array | undefined
  /** The origins that wrote most recently, the latest first. */
  recentOrigins(count: number): readonly OriginId[]
  /** Returns a delta's position in this node's apply order, or undefined if it has been pruned from the log. */
  place(dot: Dot): number | undefined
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
    recentOrigins: (count) =>
      [...space.logs.values()]
        .sort((a, b) => b.time - a.time)
        .slice(0, count)
        .map(({ origin }) => origin),
    place: ({ origin, seq }) => space.logs.get(origin)?.remains(seq)?.place,
  }
}

export function deltaAt(space: Space, dot: Dot): Delta | undefined {
  const body = bodyAt(space, dot)
  return body && decodeDelta(dot.origin, dot.seq, body)
}

/**
 * Returns the encoded delta with all its writes, or undefined if it was purged, which shows as a clear in what remains
 * of it. Other trimmed deltas may only be missing part of their context.
 */
function bodyAt(space: Space, { origin, seq }: Dot): Uint8Array | undefined {
  const row = space.logs.get(origin)?.remains(seq)
  return row?.isPurged === true && decodeDelta(origin, seq, row.body).clears.length > 0 ? undefined : row?.body
}

/** Whether the writer of a delta had seen another one. `context` is what it had seen of other origins. */
export function hadSeen(writer: Dot, context: Seen, dot: Dot): boolean {
  return dot.origin === writer.origin ? dot.seq < writer.seq : covers(context, dot)
}

/**
 * Returns the highest sequence number of another origin that the writer of a delta had seen. A delta names only what is
 * new to its writer, so the log is read backwards to the last mention of that origin. If the log has no mention before
 * or after the delta, the writer had seen as much as it has now. If there is one only after it, the writer had seen as
 * much as at its first delta.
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
 * Consecutive deltas of one origin whose writer had seen the same prefix of another origin. All deltas written during a
 * partition form one run.
 */
interface KnowledgeRun {
  readonly from: number
  readonly to: number
  readonly saw: number
}

/** The last run that was read for each pair of origins, so that many cases after a partition read the log once. */
const runsByView = new WeakMap<SpaceView, Map<string, KnowledgeRun>>()
const maxCachedRuns = 1024

function runEndingAt(
  space: SpaceView,
  { origin, seq }: Dot,
  other: OriginId,
  cached: KnowledgeRun | undefined,
): KnowledgeRun {
  const mentionIn = (at: number): Dot | undefined =>
    space.delta({ origin, seq: at })?.context.find((dot) => dot.origin === other)
  const floor = space.floor(origin)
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
    // A delta that cannot be read may have mentioned it first.
    if (space.delta({ origin, seq: at }) === undefined) return 0
    const next = space.delta({ origin, seq: at })?.context.find((dot) => dot.origin === other)
    if (next === undefined) continue
    const early = space.seenEarly(origin, other)
    return early < next.seq ? early : 0
  }
  return now
}
