/** The jobs of a phase and their results. They are sent to worker processes as messages, so they are plain data. */
import type { Finding } from './findings.ts'

export const phases = ['kills', 'cuts', 'flips', 'full', 'tasks', 'exclusive', 'bucket'] as const
export type Phase = (typeof phases)[number]

/** Faults that are planted below the store, to prove that the checks find them. `ordinary`: the refunds are not exclusive. */
export const plants = ['early-ack', 'no-sync', 'leaf', 'log-row', 'lost-write', 'ordinary'] as const
export type Plant = (typeof plants)[number]

export interface Job {
  readonly phase: Phase
  /** Its number in its phase, which the command line uses. */
  readonly number: number
  readonly seed: number
  /** The number of tests in it. */
  readonly points: number
  readonly plant?: Plant
  /** Of `tasks`: the one effect to try. */
  readonly case?: string
  /** Where it may create directories. It removes them, except those of a violation. */
  readonly dir: string
}

export interface Violation extends Finding {
  readonly phase: Phase
  readonly job: number
  /** The place in the job, and the action there. */
  readonly point: string
  /** Of `tasks`: the effect. */
  readonly case?: string
  /** A copy of the directory as it was found. */
  readonly kept?: string
}

/** Counts by name, added up over jobs. */
export type Figures = Record<string, number>

export interface Report {
  readonly figures: Figures
  readonly violations: readonly Violation[]
  /** Why it could not be run here. */
  readonly skipped?: string
}

/** Reports the progress of a phase, with one call for each test. */
export type Progress = (figures: Figures) => void

export function count(figures: Figures, name: string, by: number = 1): void {
  figures[name] = (figures[name] ?? 0) + by
}

export type RunPhase = (job: Job, progress: Progress) => Promise<Report>
