/** Decodes the input and context of a repair task. */
import { asFields } from '../../base/encoding/value.ts'
import type { Difference } from './drift-types.ts'
import { decodeDifference } from './resource-state-codec.ts'

/** A requested repair. */
export interface Repair {
  readonly id: string
  readonly difference: Difference
  /**
   * The sequence number of this repair among the resource's repairs of the same type. Two nodes that observe the same
   * difference compute the same number, and so request the same repair task.
   */
  readonly number: number
  /**
   * How many times in a row the resource was repaired before, with at most a day between repairs. Counting stops at the
   * number that causes an escalation.
   */
  readonly repeats: number
}

/** The parts of a task that describe a repair. */
export interface RepairTask {
  readonly input: unknown
  readonly context?: unknown
}

/** Validates a repair task. Any member may add such a task, with arbitrary content. */
export function decodeRepair({ input, context }: RepairTask): Repair | undefined {
  const { id, number } = asFields(input)
  const { difference: rawDifference, repeats } = asFields(context)
  const difference = decodeDifference(rawDifference)
  if (typeof id !== 'string' || difference === undefined) return undefined
  return { id, difference, number: Number(number), repeats: Number(repeats) }
}
