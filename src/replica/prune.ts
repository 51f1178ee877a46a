import { ticksPerMs, timeToMs } from '../crdt/clock.ts'
import { insertSorted } from '../base/search.ts'
import type { OriginLog, Segment } from './log.ts'
import type { Space } from './space.ts'

/** Limits on the log of deltas that every roster member has, and on the whole log. */
export interface Retention {
  readonly keepMs: number
  /** Above this many bytes the oldest deltas are pruned at any age. */
  readonly keepBytes: number
  /**
   * Above this size, the oldest deltas are pruned even if a roster member is missing them and will need a Merkle tree
   * sync. Defaults to four times `keepBytes`.
   */
  readonly mostBytes?: number
}

export interface PruneFrontier {
  /** Reports whether every roster member has stored the log up to this sequence number. */
  isStable(space: Space, log: OriginLog, seq: number): boolean
  /**
   * For this node's own logs, returns the highest sequence number that another node has also stored. For other logs,
   * returns the highest stored here.
   */
  elsewhere(space: Space, log: OriginLog): number
}

interface PruneResult {
  readonly deltas: number
  /** How many of these deltas some roster member is missing. */
  readonly aboveCut: number
}

/** Stripping this many bytes of context takes as long as pruning one delta. Untuned. */
const contextWeight = 1024

/**
 * Prunes old log segments below the stable frontier. Above `retention.mostBytes`, it also prunes segments beyond the
 * frontier, unless no other disk has them. When the logs are too large, the contexts of first deltas, which each list
 * all earlier writers, are stripped before any change is dropped.
 */
export function pruneLogs(
  space: Space,
  frontier: PruneFrontier,
  nowMs: number,
  retention: Retention,
  maxDeltas: number,
): PruneResult {
  const cutoff = (nowMs - retention.keepMs) * ticksPerMs
  const maxBytes = retention.mostBytes ?? 4 * retention.keepBytes
  let deltas = 0
  let aboveCut = 0
  const isDue = ({ time }: Segment): boolean => time <= cutoff || space.history.logBytes > retention.keepBytes
  for (const log of space.logs.values()) {
    if (space.history.logBytes <= retention.keepBytes || deltas >= maxDeltas) break
    if (!log.hasFirstContext || isPinned(space, log, 1) || !frontier.isStable(space, log, 1)) continue
    const freedBytes = log.dropFirstContext()
    space.history.logBytes -= freedBytes
    if (freedBytes > 0) deltas += 1 + freedBytes / contextWeight
  }
  /** Logs sorted by their oldest segment, oldest last. A log whose oldest segment must be retained is left out. */
  const logs = [...space.logs.values()].flatMap((log) => {
    const [segment] = log.segments
    return segment !== undefined && isDue(segment) ? [{ log, segment }] : []
  })
  logs.sort((a, b) => b.segment.time - a.segment.time)
  for (let next = logs.pop(); next !== undefined && deltas < maxDeltas && isDue(next.segment); next = logs.pop()) {
    const { log, segment } = next
    if (isPinned(space, log, segment.last)) continue
    const isStable = frontier.isStable(space, log, segment.last)
    if (!isStable && (space.history.logBytes <= maxBytes || segment.last > frontier.elsewhere(space, log))) continue
    const dropped = segment.last - log.floor + 1
    deltas += dropped
    if (!isStable) aboveCut += dropped
    space.history.logBytes -= segment.bytes
    log.dropOldest()
    const atMs = timeToMs(segment.time)
    if (segment.time > cutoff) space.history.short = { atMs, untilMs: atMs + retention.keepMs }
    const [after] = log.segments
    if (after !== undefined) insertSorted(logs, { log, segment: after }, (candidate) => -candidate.segment.time)
  }
  space.history.leftBytes = deltas < maxDeltas ? space.history.logBytes : 0
  return { deltas, aboveCut }
}

/**
 * Reports whether the logs exceed their size limit. If the last pruning could not get below it, this waits until more
 * has been written.
 */
export function exceedsRetention({ history: { logBytes, leftBytes } }: Space, keepBytes: number): boolean {
  return logBytes > Math.max(keepBytes, leftBytes + keepBytes / 64)
}

function isPinned({ history: { pins } }: Space, { origin }: OriginLog, last: number): boolean {
  for (const vector of pins) if (last > (vector.get(origin) ?? 0)) return true
  return false
}
