/** What the simulated fleets and the one on real sockets have in common, so that their figures can be compared. */
import { exactly } from '../harness/measure.ts'
import type { Figure, Unit } from '../harness/scenario.ts'

export interface FleetPlan {
  readonly hosts: number
  readonly jobs: number
  readonly parts: readonly string[]
}

export const boardSpace = 'board'
/** About 100 bytes. */
export const boardCard = { status: 'done', result: 'x'.repeat(80) }
export const startIntervalMs = 50
/** Long enough for the links that only served a join to close. */
export const settlingMs = 90_000
/** The period of the journal, so that every window has one of its samples. */
export const countingMs = 60_000
export const idleBytesName = 'idle: sent by a host in a second'

export function fleetFigure(name: string, unit: Unit, value: number, atMost?: number): Figure {
  return {
    name,
    unit,
    value: exactly(Math.round(100 * value) / 100),
    ...(atMost !== undefined && { goal: { atMost } }),
  }
}
