/**
 * Lists the deltas that a peer is missing, in the order in which this node applied them. That order respects causality,
 * so the peer can apply any prefix of the list.
 */
import type { OriginId, ReadonlyVector } from '../../crdt/version-vector.ts'
import type { Run } from '../../wire/frame-types.ts'
import { insertSorted } from '../../base/collections/binary-search.ts'
import type { OriginLog } from './origin-delta-log.ts'
import type { History } from './space-causal-state.ts'

interface MissingDeltas {
  readonly runs: readonly Run[]
  readonly sizeBytes: number
  readonly more: boolean
  /**
   * True if some of the missing deltas have been pruned from the log. `runs` is then empty, and the peer needs a Merkle
   * tree sync.
   */
  readonly below: boolean
}

/** The next delta to send from one origin's log. */
interface LogCursor {
  readonly log: OriginLog
  seq: number
  localSeq: number
}

export function missingDeltas(
  space: { readonly history: History },
  theirs: ReadonlyVector,
  maxBytes: number,
): MissingDeltas {
  /** One cursor per log, in descending apply order, so that `pop` returns the log with the next delta to send. */
  const sources: LogCursor[] = []
  for (const log of space.history.logs.values()) {
    const peerSeq = theirs.get(log.origin) ?? 0
    if (log.seq <= peerSeq) continue
    if (peerSeq + 1 >= (space.history.unpersistedFrom.get(log.origin) ?? Infinity)) continue
    const localSeq = log.localSeqOf(peerSeq + 1)
    if (localSeq === undefined) return { runs: [], sizeBytes: 0, more: false, below: true }
    sources.push({ log, seq: peerSeq + 1, localSeq })
  }
  sources.sort((a, b) => b.localSeq - a.localSeq)
  const runs: { origin: OriginId; seq: number; bodies: Uint8Array[] }[] = []
  let sizeBytes = 0
  for (let source = sources.pop(); source !== undefined; source = sources.pop()) {
    const { origin } = source.log
    const until = sources.at(-1)?.localSeq ?? Infinity
    const run = { origin, seq: source.seq, bodies: [] as Uint8Array[] }
    runs.push(run)
    let next = space.history.sendable(origin, source.seq)
    while (next !== undefined && next.localSeq < until && sizeBytes < maxBytes) {
      run.bodies.push(next.body)
      sizeBytes += next.body.length
      next = space.history.sendable(origin, ++source.seq)
    }
    if (next !== undefined) {
      source.localSeq = next.localSeq
      insertSorted(sources, source, ({ localSeq }) => -localSeq)
    }
    if (sizeBytes >= maxBytes) return { runs, sizeBytes, more: sources.length > 0, below: false }
  }
  return { runs, sizeBytes, more: false, below: false }
}
