/** Checks that retained memory and disk follow the data, by the rules of thumb in docs/reference/operations.md. */
import type { Anomaly } from './operations.ts'

/** One node, after a garbage collection. */
export interface Usage {
  readonly node: number
  /** How many times it had been started. */
  readonly run: number
  readonly retainedBytes: number
  readonly peakBytes: number
  /** The node's own estimate for the documents that it has open. */
  readonly documentBytes: number
  readonly diskBytes: number
}

/** The fleet after a round, or at rest. */
export interface Sample {
  readonly spaces: number
  /** Entries, the items of logs and sets, conflicts and tasks. */
  readonly records: number
  /** The size of all that as JSON. */
  readonly liveBytes: number
  readonly nodes: readonly Usage[]
}

export interface NodeLimits {
  readonly cacheBytes: number
  readonly retentionBytes: number
}

const megabyte = 1e6
const bytesPerRecord = 200
const bytesPerSpace = 30_000
/** A log may be this much longer while a peer is unreachable, and a store does not shrink at once afterwards. */
const retentionFactor = 4
const writeAheadBytes = 50 * 2 ** 20

export const inMegabytes = (bytes: number): string => (bytes / megabyte).toFixed(1)

/** What a node retains beyond that which the memory rule allows for its data. */
function unexplainedBytes({ records, spaces }: Sample, { retainedBytes, documentBytes }: Usage): number {
  return retainedBytes - records * bytesPerRecord - spaces * bytesPerSpace - documentBytes
}

/** `rounds` has a sample for each round. */
export function diskUsage(rounds: readonly Sample[], { retentionBytes }: NodeLimits): Anomaly[] {
  return rounds.flatMap(({ spaces, nodes }, at) => {
    const mostLiveBytes = Math.max(...rounds.slice(0, at + 1).map(({ liveBytes }) => liveBytes))
    const maxBytes = mostLiveBytes + spaces * retentionFactor * retentionBytes + writeAheadBytes
    return nodes
      .filter(({ diskBytes }) => diskBytes > maxBytes)
      .map(({ node, diskBytes }) => {
        const message = `node ${node} has used ${inMegabytes(diskBytes)} MB after round ${at + 1}; expected at most ${inMegabytes(maxBytes)}`
        return { check: 'disk', message, evidence: [] }
      })
  })
}

/**
 * Judges the processes that lasted for the whole run. The first half of the rounds is their warm-up. At rest, they may
 * retain more than they did then only for further data, and for their cache. The peak is not judged, because it depends
 * on when V8 collects.
 */
export function leaks(rounds: readonly Sample[], atRest: Sample, { cacheBytes }: NodeLimits): Anomaly[] {
  return atRest.nodes.flatMap((last) => {
    const life = rounds.flatMap((sample) =>
      sample.nodes
        .filter(({ node, run }) => node === last.node && run === last.run)
        .map((usage) => ({ sample, usage })),
    )
    if (life.length < rounds.length) return []
    const warmUp = life.slice(0, Math.ceil(life.length / 2))
    const warmBytes = Math.max(...warmUp.map(({ sample, usage }) => unexplainedBytes(sample, usage)))
    const growthBytes = unexplainedBytes(atRest, last) - warmBytes
    if (growthBytes <= cacheBytes) return []
    const series = [...life.map(({ usage }) => usage), last].map(({ retainedBytes }) => inMegabytes(retainedBytes))
    const message = `node ${last.node} retains ${inMegabytes(growthBytes)} MB more than its data explains, and its cache has ${inMegabytes(cacheBytes)}: ${series.join(', ')}`
    return [{ check: 'memory', message, evidence: [] }]
  })
}
