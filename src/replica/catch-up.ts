/** The deltas that a peer is missing, in local apply order. The sequence can be truncated at any point. */
import type { OriginId, ReadonlyVector } from '../crdt/dot.ts'
import type { Run } from '../wire/frame.ts'
import { insertSorted } from '../base/search.ts'
import type { OriginLog } from './log.ts'
import type { Space } from './space.ts'

interface MissingDeltas {
  readonly runs: readonly Run[]
  readonly sizeBytes: number
  readonly more: boolean
  /** Some of the deltas have been pruned from the log, so only a Merkle tree sync can help. `runs` is then empty. */
  readonly below: boolean
}

/** A cursor at the next delta of a log that has not been added to a run. */
interface LogCursor {
  readonly log: OriginLog
  seq: number
  place: number
}

export function missingDeltas(space: Space, theirs: ReadonlyVector, maxBytes: number): MissingDeltas {
  /** Sorted in descending order, so that the source of the next delta is last. */
  const sources: LogCursor[] = []
  for (const log of space.logs.values()) {
    const peerSeq = theirs.get(log.origin) ?? 0
    if (log.seq <= peerSeq) continue
    if (peerSeq + 1 >= (space.history.keptFrom.get(log.origin) ?? Infinity)) continue
    const place = log.placeOf(peerSeq + 1)
    if (place === undefined) return { runs: [], sizeBytes: 0, more: false, below: true }
    sources.push({ log, seq: peerSeq + 1, place })
  }
  sources.sort((a, b) => b.place - a.place)
  const runs: { origin: OriginId; seq: number; bodies: Uint8Array[] }[] = []
  let sizeBytes = 0
  for (let source = sources.pop(); source !== undefined; source = sources.pop()) {
    const { origin } = source.log
    const until = sources.at(-1)?.place ?? Infinity
    const run = { origin, seq: source.seq, bodies: [] as Uint8Array[] }
    runs.push(run)
    let next = space.history.leaving(origin, source.seq)
    while (next !== undefined && next.place < until && sizeBytes < maxBytes) {
      run.bodies.push(next.body)
      sizeBytes += next.body.length
      next = space.history.leaving(origin, ++source.seq)
    }
    if (next !== undefined) {
      source.place = next.place
      insertSorted(sources, source, ({ place }) => -place)
    }
    if (sizeBytes >= maxBytes) return { runs, sizeBytes, more: sources.length > 0, below: false }
  }
  return { runs, sizeBytes, more: false, below: false }
}
