/** Checks that memory and disk follow the data, by the rules of thumb in docs/reference/operations.md. */
import type { Anomaly } from './operations.ts'

/** One node after a round. */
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

/** The fleet after a round. */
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
const ruleEmptyBytes = 110 * megabyte
const rulePeakBytes = 335 * megabyte
const bytesPerRecord = 200
const bytesPerSpace = 30_000
/** A log may be this much longer while a peer is unreachable, and a store does not shrink at once afterwards. */
const retentionFactor = 4
const writeAheadBytes = 50 * 2 ** 20

export const inMegabytes = (bytes: number): string => (bytes / megabyte).toFixed(1)

/** What the memory rule allows for the data. */
function dataBytes({ records, spaces }: Sample, { documentBytes }: Usage): number {
  return records * bytesPerRecord + spaces * bytesPerSpace + documentBytes
}

/** A node that runs from its sources is larger than the rule says. `emptyBytes` is its size before the work, or else 0. */
export function resources(samples: readonly Sample[], limits: NodeLimits, emptyBytes: number): Anomaly[] {
  const found: Anomaly[] = []
  const baseBytes = rulePeakBytes + Math.max(0, emptyBytes - ruleEmptyBytes)
  for (const [at, sample] of samples.entries()) {
    const soFar = samples.slice(0, at + 1)
    const logBytes = sample.spaces * retentionFactor * limits.retentionBytes
    const maxDiskBytes = Math.max(...soFar.map(({ liveBytes }) => liveBytes)) + logBytes + writeAheadBytes
    for (const usage of sample.nodes) {
      const report = (check: 'memory' | 'disk', bytes: number, maxBytes: number): void => {
        const message = `node ${usage.node} has used ${inMegabytes(bytes)} MB after round ${at + 1}; expected at most ${inMegabytes(maxBytes)}`
        if (bytes > maxBytes) found.push({ check, message, evidence: [] })
      }
      report('memory', usage.peakBytes, baseBytes + Math.max(...soFar.map((each) => dataBytes(each, usage))))
      report('disk', usage.diskBytes, maxDiskBytes)
    }
  }
  return [...found, ...leaks(samples, limits)]
}

/**
 * The rule leaves so much room for peaks that a leak could hide in it for hours. It has no term for time, so a process
 * that has warmed up may retain more only for further data, and for its cache. The first third of its samples is the
 * warm-up, and the growth must last through the last third. A process that was restarted during a round may be only
 * seconds old at its end, so its samples begin with the next.
 */
function leaks(samples: readonly Sample[], { cacheBytes }: NodeLimits): Anomaly[] {
  const found: Anomaly[] = []
  const all = samples.flatMap((sample, at) => {
    const runBefore = (node: number): number => samples[at - 1]?.nodes.find((each) => each.node === node)?.run ?? 1
    return sample.nodes.filter(({ node, run }) => run === runBefore(node)).map((usage) => ({ sample, usage }))
  })
  for (const [name, life] of Map.groupBy(all, ({ usage }) => `node ${usage.node}, in run ${usage.run},`)) {
    const third = Math.floor(life.length / 3)
    if (third === 0) continue
    const unexplained = life.map(({ sample, usage }) => usage.retainedBytes - dataBytes(sample, usage))
    const growthBytes = Math.min(...unexplained.slice(-third)) - Math.max(...unexplained.slice(0, third))
    if (growthBytes <= cacheBytes) continue
    const series = life.map(({ usage }) => inMegabytes(usage.retainedBytes)).join(', ')
    const message = `${name} retains ${inMegabytes(growthBytes)} MB more than its data explains, and its cache has ${inMegabytes(cacheBytes)}: ${series}`
    found.push({ check: 'memory', message, evidence: [] })
  }
  return found
}
