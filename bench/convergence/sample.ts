/** A sample is one measurement. Reports and comparisons are made from samples. */
import type { Arrived } from './control.ts'
import type { ProcessTook, Taken } from './fleet.ts'
import { Histogram, percentilesMs, type HistogramData } from '../../packages/cli/bench/histogram.ts'

/** The unit of a metric, and which direction is better. */
export interface Metric {
  readonly unit: 'ms' | 's' | 'MB' | 'bytes' | '/s' | '%' | 'x' | 'round trips' | ''
  readonly better: 'less' | 'more'
  readonly description: string
  /** The value is an input of the scenario, so no system is better by it. */
  readonly isInput?: true
  /** Values beyond this one are no improvement: a slow peer can at best have no effect on the others. */
  readonly enough?: number
}

export type MetricName =
  | 'p50'
  | 'p90'
  | 'p99'
  | 'p999'
  | 'max'
  | 'seen'
  | 'rate'
  | 'equal'
  | 'first'
  | 'transfer'
  | 'overhead'
  | 'encoded'
  | 'exchanged'
  | 'envelope'
  | 'trips'
  | 'fill'
  | 'flows'
  | 'lost'
  | 'p99Before'
  | 'moved'
  | 'held'
  | 'rejected'
  | 'offered'
  | 'acked'
  | 'cpu'
  | 'cpuPerWrite'
  | 'peak'
  | 'hubPeak'
  | 'bytes'

export const metrics: Readonly<Record<MetricName, Metric>> = {
  p50: { unit: 'ms', better: 'less', description: 'median lag' },
  p90: { unit: 'ms', better: 'less', description: 'lag, 90 %' },
  p99: { unit: 'ms', better: 'less', description: 'lag, 99 %' },
  p999: { unit: 'ms', better: 'less', description: 'lag, 99.9 %' },
  max: { unit: 'ms', better: 'less', description: 'maximum lag' },
  seen: { unit: '%', better: 'more', description: 'seen by the others' },
  rate: { unit: '/s', better: 'more', description: 'converged writes' },
  equal: { unit: 's', better: 'less', description: 'until all are equal' },
  first: { unit: 's', better: 'less', description: 'until the first change arrives' },
  transfer: { unit: 's', better: 'less', description: 'from the first change to the last' },
  overhead: { unit: 'x', better: 'less', description: 'bytes received / size of keys and values' },
  encoded: { unit: 'x', better: 'less', description: 'bytes received / size of the encoded entries' },
  exchanged: { unit: 'bytes', better: 'less', description: 'bytes exchanged on top of keys and values' },
  envelope: { unit: 'bytes', better: 'less', description: 'bytes exchanged on top of the encoded entries' },
  trips: { unit: 'round trips', better: 'less', description: 'length of the exchange' },
  fill: { unit: '/s', better: 'more', description: 'writes while filling' },
  flows: { unit: 's', better: 'less', description: 'from the restart until its writes are seen' },
  lost: { unit: '', better: 'less', description: 'acknowledged writes lost' },
  p99Before: { unit: 'ms', better: 'less', description: 'lag without a slow peer, 99 %' },
  moved: { unit: 'x', better: 'less', enough: 1, description: 'lag with / without a slow peer, 99 %' },
  held: { unit: 'bytes', better: 'less', description: 'most bytes that a node queued for the slow peer' },
  rejected: { unit: '%', better: 'less', description: 'writes rejected or not acknowledged' },
  offered: { unit: '/s', better: 'more', isInput: true, description: 'writes offered' },
  acked: { unit: 'ms', better: 'less', description: 'acknowledged, 99 %' },
  cpu: { unit: 's', better: 'less', description: 'processor time' },
  cpuPerWrite: { unit: 'ms', better: 'less', description: 'processor time of a write' },
  peak: { unit: 'MB', better: 'less', description: 'peak memory of a node' },
  hubPeak: { unit: 'MB', better: 'less', description: 'peak memory of the hub' },
  bytes: { unit: 'bytes', better: 'less', description: 'bytes sent per write' },
}

export type Figures = Readonly<Partial<Record<MetricName, number>>>

/** Events in seconds since the zero point of the scenario. */
export interface Timeline {
  /**
   * For each tenth of a second: the time, the number of changes that arrived, and their longest lag in milliseconds.
   */
  readonly arrivals: readonly (readonly [second: number, count: number, maxMs: number])[]
  readonly marks: readonly { readonly second: number; readonly description: string }[]
}

export interface Sample {
  /** The letter of the scenario. */
  readonly scenario: string
  /** The variation within the scenario, such as `N = 3`. */
  readonly setting: string
  readonly system: string
  readonly round: number
  readonly figures: Figures
  readonly lag?: HistogramData
  readonly service?: HistogramData
  readonly timeline?: Timeline
  /** The processes that the sums in `figures` are made of. */
  readonly processes?: readonly ProcessTook[]
  /** Why it could not be measured. */
  readonly failed?: string
}

/** Recorded like a failure, although the system did not fail: the run had no time left for it. */
export const leftOut = 'left out: the time of this run was over'

export function hasFailed({ failed }: Sample): boolean {
  return failed !== undefined && failed !== leftOut
}

/**
 * The lag of the changes that arrived at these nodes, and the share that arrived. The lag of missing changes is the
 * whole time that was waited.
 */
export function lagOf(
  arrived: readonly Arrived[],
  expected: number,
  waitedUs: number,
): Pick<Sample, 'figures' | 'lag' | 'service'> {
  const whole = Histogram.of(...arrived.map(({ lag }) => lag))
  const seen = (100 * whole.count) / expected
  while (whole.count < expected) whole.record(waitedUs)
  const service = Histogram.of(...arrived.map((item) => item.service)).data()
  return { figures: { ...percentilesMs(whole), seen }, lag: whole.data(), service }
}

/** The usage of a fleet between two measurements. */
export function takenFigures(before: Taken, after: Taken, writes: number): Figures {
  const bytes = sentBytes(before, after) / writes
  return {
    cpu:
      grown(before, after, ({ cpuSeconds }) => cpuSeconds) +
      (after.hub?.cpuSeconds ?? 0) -
      (before.hub?.cpuSeconds ?? 0),
    peak: Math.max(...after.nodes.map(({ peakBytes }) => peakBytes)) / 1e6,
    ...(after.hub && { hubPeak: after.hub.peakBytes / 1e6 }),
    bytes,
  }
}

/** Bytes sent by the nodes and the hub. */
export function sentBytes(before: Taken, after: Taken): number {
  const byNodes = grown(before, after, (node) => node.sentBytes)
  return byNodes + (after.hub === undefined ? 0 : grown(before, after, (node) => node.receivedBytes))
}

function grown(before: Taken, after: Taken, what: (node: Taken['nodes'][number]) => number): number {
  const sum = ({ nodes }: Taken): number => nodes.reduce((total, node) => total + what(node), 0)
  return sum(after) - sum(before)
}
