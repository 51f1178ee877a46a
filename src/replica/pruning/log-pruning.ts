import { ticksPerMs, timeToMs } from '../../crdt/hybrid-clock.ts'
import { insertSorted } from '../../base/collections/binary-search.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import type { OriginLog, Segment } from '../log/origin-delta-log.ts'
import type { Space } from '../space.ts'

/**
 * Limits on the delta log. A delta that every roster member has stored is pruned once it is older than `retentionMs`,
 * or once the log exceeds `retentionBytes`. Other deltas are pruned only if the log exceeds `maxBytes`.
 */
export interface Retention {
  readonly retentionMs: number
  /** Above this many bytes the oldest deltas are pruned at any age. */
  readonly retentionBytes: number
  /**
   * If the logs exceed this size, the oldest deltas are pruned even if a roster member has not received them. That
   * member must then catch up by a Merkle tree sync. Defaults to four times `retentionBytes`.
   */
  readonly maxBytes?: number
}

/** Without `retentionBytes`, the size follows the disk. See `defaultRetentionBytes`. */
export type RetentionSettings = Omit<Retention, 'retentionBytes'> & { readonly retentionBytes?: number | undefined }

/** The least of the default size of a log. A node without a disk has this size. */
export const minRetentionBytes: number = 64 * 2 ** 20
const maxRetentionBytes = 2 ** 30
/** What the large logs of a node share. Their index takes up to about 1 % of it in memory. */
const maxSharedBytes = 4 * 2 ** 30
/** The share of the disk's room for logs. At the hard limit of four times the size, they take half of the room. */
const diskShare = 1 / 8

/**
 * Returns the size to which each log is pruned by default: 1 GiB, or less if the disk has little room or many spaces have
 * large logs. The room includes what the logs take now, so the result does not fall as they grow.
 */
export function defaultRetentionBytes(logSizes: readonly number[], freeBytes: number): number {
  const roomBytes = logSizes.reduce((sum, sizeBytes) => sum + sizeBytes, freeBytes)
  // A log that was just pruned to the least size must still count.
  const large = logSizes.filter((sizeBytes) => sizeBytes > minRetentionBytes / 2).length
  const shareBytes = Math.min(diskShare * roomBytes, maxSharedBytes) / Math.max(large, 1)
  return Math.floor(Math.min(Math.max(shareBytes, minRetentionBytes), maxRetentionBytes))
}

export interface PruneFrontier {
  /** Reports whether every roster member has stored the log up to this sequence number. */
  isStable(space: Space, log: OriginLog, seq: number): boolean
}

interface PruneResult {
  readonly deltas: number
  /** How many of the pruned deltas were still missing on some roster member. */
  readonly aboveFrontier: number
}

/**
 * Each pruning step is limited to a number of deltas. Stripping this many bytes of causal context counts as pruning one
 * delta.
 */
const contextWeight = 1024

/**
 * Prunes the logs of a space, in this order:
 *
 * 1. If the logs exceed `retention.retentionBytes`, it strips the causal context from each origin's first delta. That
 *    context lists all earlier origins, so this frees space without dropping a delta.
 * 2. It drops old segments that every roster member has stored.
 * 3. It drops such deltas from the start of each remaining log. In a lightly used space, one segment spans months.
 *
 * If the logs exceed `retention.maxBytes`, step 2 drops every segment that is stored here, even if no other node has
 * it yet. Its values stay in the cells, from which other nodes get them by a Merkle tree sync.
 *
 * A log that `isEvidence` is kept for as much longer as a race can be decided, and up to `retention.maxBytes`.
 */
export function pruneLogs(
  space: Space,
  frontier: PruneFrontier,
  nowMs: number,
  retention: Retention,
  maxDeltas: number,
  isEvidence: boolean = false,
): PruneResult {
  const cutoff = (nowMs - retention.retentionMs - (isEvidence ? limits.conflictRetentionMs : 0)) * ticksPerMs
  const maxBytes = retention.maxBytes ?? 4 * retention.retentionBytes
  const keptBytes = isEvidence ? maxBytes : retention.retentionBytes
  let deltas = 0
  let aboveFrontier = 0
  const isDue = ({ time }: Segment): boolean => time <= cutoff || space.history.logBytes > keptBytes
  for (const log of space.logs.values()) {
    if (space.history.logBytes <= keptBytes || deltas >= maxDeltas) break
    if (!log.hasFirstContext || isPinned(space, log, 1) || !frontier.isStable(space, log, 1)) continue
    const freedBytes = log.dropFirstContext()
    space.history.logBytes -= freedBytes
    if (freedBytes > 0) deltas += 1 + freedBytes / contextWeight
  }
  /** The logs whose oldest segment is due for pruning. They are sorted so that `pop` returns the oldest segment. */
  const logs = [...space.logs.values()].flatMap((log) => {
    const [segment] = log.segments
    return segment !== undefined && isDue(segment) ? [{ log, segment }] : []
  })
  logs.sort((a, b) => b.segment.time - a.segment.time)
  for (let next = logs.pop(); next !== undefined && deltas < maxDeltas && isDue(next.segment); next = logs.pop()) {
    const { log, segment } = next
    const isStable = frontier.isStable(space, log, segment.last)
    const isNeeded = !isStable || isPinned(space, log, segment.last)
    if (isNeeded && (space.history.logBytes <= maxBytes || segment.last > log.storedSeq)) continue
    const dropped = segment.last - log.floor + 1
    deltas += dropped
    if (!isStable) aboveFrontier += dropped
    space.history.logBytes -= segment.bytes
    log.dropOldest()
    const atMs = timeToMs(segment.time)
    const untilMs = atMs + retention.retentionMs
    if (untilMs > nowMs) space.history.earlyPrune = { atMs, untilMs }
    const [after] = log.segments
    if (after !== undefined) insertSorted(logs, { log, segment: after }, (candidate) => -candidate.segment.time)
  }
  for (const log of space.logs.values()) {
    if (deltas >= maxDeltas) break
    if (log.floor < log.seq) deltas += trimLog(space, log, frontier, cutoff)
  }
  space.history.unprunableBytes = deltas < maxDeltas ? space.history.logBytes : 0
  return { deltas, aboveFrontier }
}

/** Drops the deltas up to the time `cutoff` from the oldest segment of a log, and returns their number. */
function trimLog(space: Space, log: OriginLog, frontier: PruneFrontier, cutoff: number): number {
  const { floor, bytes } = log
  try {
    log.trimOldest(cutoff, (seq) => frontier.isStable(space, log, seq) && !isPinned(space, log, seq))
  } catch (error) {
    // The store is busy, or a row is damaged. The next pruning tries again, and a whole segment is dropped unread.
    if (!(error instanceof SkeinError)) throw error
  }
  space.history.logBytes -= bytes - log.bytes
  return log.floor - floor
}

/**
 * Reports whether the logs exceed their size limit. If the last pruning could not get below the limit, returns false
 * until the logs have grown further.
 */
export function exceedsRetention({ history: { logBytes, unprunableBytes } }: Space, retentionBytes: number): boolean {
  return logBytes > Math.max(retentionBytes, unprunableBytes + retentionBytes / 64)
}

function isPinned({ history: { pins } }: Space, { origin }: OriginLog, last: number): boolean {
  for (const vector of pins) if (last > (vector.get(origin) ?? 0)) return true
  return false
}
