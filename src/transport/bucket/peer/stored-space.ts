/**
 * Tracks one space in a bucket: an index of its stored deltas, and the node's deltas that are pending upload. Stored
 * deltas are not kept in memory here.
 */
import type {
  Deltas,
  Dot,
  Frame,
  ReplicatedSpace,
  OriginId,
  Run,
  SpaceId,
  VectorFrame,
} from '../../../wire/frame-types.ts'

interface PendingDelta extends Dot {
  readonly body: Uint8Array
}

/** An index entry: the log object with number `log` holds an origin's deltas starting at sequence number `seq`. */
interface LogPosition {
  readonly seq: number
  readonly log: number
}

export interface BucketSpace {
  readonly held: ReplicatedSpace
  /** The node has replicated the space at some time since the link came up. */
  isShared: boolean
  /** The node has caught up with the bucket at least once since the link came up. */
  isWhole: boolean
  /** The version vector of the deltas in the bucket. */
  readonly vector: Map<OriginId, number>
  readonly parts: Map<OriginId, LogPosition[]>
  /**
   * The node's deltas that are not in the bucket yet, in arrival order. `waitingTo` has the highest sequence number
   * among them for each origin.
   */
  waiting: PendingDelta[]
  waitingBytes: number
  readonly waitingTo: Map<OriginId, number>
  /** The bucket is missing deltas that the node has pruned from its log. Only a snapshot can supply their content. */
  isBehind: boolean
  /**
   * The causal context hash in the node's latest digest. `equalAt` is the hash at the time when the node and the bucket
   * were last found equal. If the two hashes match, the node has not changed since, so no new comparison is needed.
   */
  lastDigest: string
  /** When the node's version vector was last requested. */
  askedMs: number
  equalAt: string | undefined
}

export function createBucketSpace(held: ReplicatedSpace, isShared: boolean): BucketSpace {
  const maps = { vector: new Map(), parts: new Map(), waitingTo: new Map() }
  return {
    held,
    isShared,
    isWhole: false,
    ...maps,
    waiting: [],
    waitingBytes: 0,
    isBehind: false,
    lastDigest: '',
    askedMs: 0,
    equalAt: undefined,
  }
}

/** Builds the version vector frame for the deltas that are in the bucket or pending upload. */
export function bucketVectorFrame({ held, vector, waitingTo }: BucketSpace, wantsReply: boolean): VectorFrame {
  const entries = [...new Map([...vector, ...waitingTo])].map(([origin, seq]) => ({ origin, seq }))
  return { kind: 'vector', space: held.id, entries, form: 'full', wantsReply }
}

/**
 * Returns, in order, the numbers of the log objects that hold the wanted deltas. `next` gives the first wanted sequence
 * number of each origin. Returns undefined if the index does not reach that far back.
 */
export function logObjectsFrom(
  { vector, parts }: BucketSpace,
  next: ReadonlyMap<OriginId, number>,
): number[] | undefined {
  const numbers = new Set<number>()
  for (const [origin, from] of next) {
    const positions = parts.get(origin) ?? []
    if (from < firstIndexedSeq({ vector, parts }, origin)) return undefined
    for (let at = positions.length - 1; at >= 0; at--) {
      const position = positions[at] as LogPosition
      numbers.add(position.log)
      if (position.seq <= from) break
    }
  }
  return [...numbers].sort((a, b) => a - b)
}

function firstIndexedSeq({ vector, parts }: Pick<BucketSpace, 'vector' | 'parts'>, origin: OriginId): number {
  return parts.get(origin)?.[0]?.seq ?? (vector.get(origin) ?? 0) + 1
}

/** Extracts a space's deltas from the frames, starting for each origin at its sequence number in `next`. */
export function extractRuns(
  frames: readonly Frame[],
  space: SpaceId,
  next: ReadonlyMap<OriginId, number>,
): readonly Run[] {
  const after = new Map(next)
  return frames.flatMap((frame) => {
    if (frame.kind !== 'deltas' || frame.space !== space) return []
    return frame.runs.flatMap(({ origin, seq, bodies }) => {
      const from = after.get(origin) ?? Infinity
      if (from < seq || from >= seq + bodies.length) return []
      after.set(origin, seq + bodies.length)
      return [{ origin, seq: from, bodies: bodies.slice(from - seq) }]
    })
  })
}

export function sizeOfRuns(runs: readonly Run[]): number {
  let sum = 0
  for (const { bodies } of runs) for (const { length } of bodies) sum += length
  return sum
}

/**
 * Removes the deltas that the bucket now has from the upload queue. Also clears `equalAt`, so that the node and the
 * bucket are compared again.
 */
function dropStored(space: BucketSpace): void {
  const { vector, waitingTo } = space
  space.equalAt = undefined
  space.waiting = space.waiting.filter(({ origin, seq }) => seq > (vector.get(origin) ?? 0))
  space.waitingBytes = space.waiting.reduce((sum, { body }) => sum + body.length, 0)
  for (const [origin, seq] of waitingTo) if (seq <= (vector.get(origin) ?? 0)) waitingTo.delete(origin)
}

/**
 * Indexes the deltas of log object `log`. Returns those that the node does not have yet, and the origins that advanced.
 * `hasGap` means that an earlier object is missing or corrupt.
 */
export function addLogged(
  space: BucketSpace,
  log: number,
  runs: readonly Run[],
): { readonly news: readonly Run[]; readonly origins: ReadonlySet<OriginId>; readonly hasGap: boolean } {
  const { vector, parts, waitingTo } = space
  const news: Run[] = []
  const origins = new Set<OriginId>()
  let hasGap = false
  for (const { origin, seq, bodies } of runs) {
    const last = vector.get(origin) ?? 0
    const to = seq + bodies.length - 1
    if (to <= last) continue
    if (seq > last + 1) {
      hasGap = true
      continue
    }
    const positions = parts.get(origin)
    if (positions === undefined) parts.set(origin, [{ seq: last + 1, log }])
    else positions.push({ seq: last + 1, log })
    vector.set(origin, to)
    origins.add(origin)
    const from = Math.max(last, waitingTo.get(origin) ?? 0) + 1
    if (from <= to) news.push({ origin, seq: from, bodies: bodies.slice(from - seq) })
  }
  if (origins.size > 0) dropStored(space)
  return { news, origins, hasGap }
}

/** Extends the index backwards with an older log object. */
export function indexBack(space: BucketSpace, log: number, runs: readonly Run[]): void {
  for (const { origin, seq, bodies } of runs.toReversed()) {
    const first = firstIndexedSeq(space, origin)
    if (seq >= first || seq + bodies.length < first) continue
    space.parts.set(origin, [{ seq, log }, ...(space.parts.get(origin) ?? [])])
  }
}

/**
 * Advances the bucket's version vector to include a stored snapshot. `heads` has the snapshot's last dot of each
 * origin. Some of those deltas may exist only in the snapshot, not in the log.
 */
export function raiseVector(space: BucketSpace, heads: readonly Dot[]): void {
  for (const { origin, seq } of heads) {
    if (seq <= (space.vector.get(origin) ?? 0)) continue
    space.vector.set(origin, seq)
    space.parts.delete(origin)
  }
  space.isBehind = false
  dropStored(space)
}

/** Removes the log objects up to number `before` from the index. They are no longer read. */
export function forgetBefore({ parts }: BucketSpace, before: number): void {
  for (const [origin, positions] of parts) {
    const rest = positions.filter(({ log }) => log > before)
    if (rest.length > 0) parts.set(origin, rest)
    else parts.delete(origin)
  }
}

/**
 * Maximum payload of one log object. Only a single larger delta may exceed it. Untuned: a PUT of this size takes about
 * 50 ms.
 */
export const maxLogObjectBytes = 524_288
const maxLogObjectDeltas = 4_096

/** Collects as many pending deltas as fit in one log object. */
export function collectPendingDeltas(spaces: Iterable<BucketSpace>): {
  readonly deltas: readonly Deltas[]
  readonly isAll: boolean
} {
  const deltas: Deltas[] = []
  let leftBytes = maxLogObjectBytes
  let left = maxLogObjectDeltas
  let isAll = true
  for (const { held, waiting } of spaces) {
    const runs: (Run & { readonly bodies: Uint8Array[] })[] = []
    for (const { origin, seq, body } of waiting) {
      if (left === 0 || (body.length > leftBytes && left < maxLogObjectDeltas)) {
        isAll = false
        break
      }
      leftBytes -= body.length
      left--
      const last = runs.at(-1)
      if (last?.origin === origin && last.seq + last.bodies.length === seq) last.bodies.push(body)
      else runs.push({ origin, seq, bodies: [body] })
    }
    if (runs.length > 0) deltas.push({ kind: 'deltas', space: held.id, runs, cause: 'catch-up', hops: 0, more: false })
  }
  return { deltas, isAll }
}
