/**
 * A benchmark is a scenario, described as data together with its goals. Goals change only with an issue that gives
 * the reason.
 *
 * Absolute speed has no goals, because the machines are shared and noisy. A figure with a goal is either a ratio of
 * two contenders that were interleaved within one run, or an exact size or count.
 */

/** The median over rounds, with the lowest and the highest. For a single measurement all three are equal. */
export interface Spread {
  readonly median: number
  readonly low: number
  readonly high: number
  readonly rounds: number
}

export interface Goal {
  readonly atLeast?: number
  readonly atMost?: number
}

/** How a figure is formatted. */
export type Unit =
  | 'x'
  | '%'
  | 'ops/s'
  | 'ms'
  | 's'
  | 'kB'
  | 'MB'
  | 'bytes'
  | 'entries'
  | 'elements'
  | 'nodes'
  | 'frames'
  | 'hops'
  | 'links'
  | 'requests'
  | 'copies'
  | 'rounds'
  | 'steps'
  | 'round trips'

export interface Figure {
  readonly name: string
  readonly unit: Unit
  readonly value: Spread
  /** Absent if the figure is only reported. */
  readonly goal?: Goal
}

export interface Outcome {
  readonly figures: readonly Figure[]
  /** Facts that a reader needs to interpret the figures: sizes, omissions, constants. */
  readonly notes?: readonly string[]
  /** What could not be measured, and why. The run then exits with 77. */
  readonly leftOut?: string
}

export interface Plan {
  readonly quick: boolean
  /** The number of records, for the suites that let the caller choose it. */
  readonly size?: number | undefined
  /** Prints a progress line on the terminal. It is not part of the report. */
  readonly progress: (text: string) => void
}

export interface Scenario {
  readonly name: string
  /** Describes the measurement, and the system that it is compared with. */
  readonly measures: string
  run(plan: Plan): Promise<Outcome>
}

export interface Suite {
  readonly name: string
  readonly description: string
  readonly scenarios: readonly Scenario[]
}

export type Verdict = 'ok' | 'short' | undefined

/** Checks the median against the goal. */
export function verdict({ value, goal }: Figure): Verdict {
  if (goal === undefined) return undefined
  const { atLeast = -Infinity, atMost = Infinity } = goal
  return value.median >= atLeast && value.median <= atMost ? 'ok' : 'short'
}
