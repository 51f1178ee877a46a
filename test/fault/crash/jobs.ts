/** The jobs of a phase and their results. They are sent to worker processes as messages, so they are plain data. */
import type { Finding } from './findings.ts'

export const phases = ['kills', 'cuts', 'flips', 'rows', 'full', 'clients', 'tasks', 'exclusive', 'sectors'] as const
export type Phase = (typeof phases)[number]

/**
 * Faults injected below the store, to prove that the checks detect them. `ordinary` makes the refunds non-exclusive, and
 * `no-scrub` leaves wrong rows unchecked.
 */
export const injectedFaults = [
  'early-ack',
  'no-sync',
  'no-replay',
  'erase-too-far',
  'no-erase',
  'ack-refused',
  'leaf',
  'log-row',
  'lost-write',
  'ordinary',
  'no-scrub',
] as const
export type InjectedFault = (typeof injectedFaults)[number]

export interface Job {
  readonly phase: Phase
  /** Its number in its phase, which the command line uses. */
  readonly number: number
  readonly seed: number
  /** The number of tests in it. */
  readonly points: number
  readonly inject?: InjectedFault
  /** For the `tasks` phase: the only effect to run. */
  readonly case?: string
  /** Where it may create directories. It removes them, except those of a violation. */
  readonly dir: string
}

export interface Violation extends Finding {
  readonly phase: Phase
  readonly job: number
  /** The position in the job, and the action taken there. */
  readonly point: string
  /** For the `tasks` phase: the effect. */
  readonly case?: string
  /** A copy of the directory as it was found. */
  readonly kept?: string
}

/** Counts by name, added up over jobs. */
export type Counters = Record<string, number>

export interface Report {
  readonly figures: Counters
  readonly violations: readonly Violation[]
  /** Why it could not be run here. */
  readonly skipped?: string
}

/** Reports the progress of a phase, with one call for each test. */
export type Progress = (figures: Counters) => void

export function count(figures: Counters, name: string, by: number = 1): void {
  figures[name] = (figures[name] ?? 0) + by
}

export type RunPhase = (job: Job, progress: Progress) => Promise<Report>
