/** Decodes the input and context of a repair task. */
import { asFields } from '../../base/encoding/value.ts'
import { taskName } from '../../base/reserved-keys.ts'
import type { Difference } from './drift-types.ts'
import { repairSuffix } from './resource-keys.ts'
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
  /** The repair could undo what was wanted on the other side of a partition, so only the larger side makes it. */
  readonly needsMajority?: boolean
}

/** The parts of a task that describe a repair. */
export interface RepairTask {
  readonly input: unknown
  readonly context?: unknown
}

/** Validates a repair task. Any member may add such a task, with arbitrary content. */
export function decodeRepair({ input, context }: RepairTask): Repair | undefined {
  const { id, number } = asFields(input)
  const { difference: rawDifference, repeats, needsMajority } = asFields(context)
  const difference = decodeDifference(rawDifference)
  if (typeof id !== 'string' || difference === undefined) return undefined
  return { id, difference, number: Number(number), repeats: Number(repeats), needsMajority: needsMajority === true }
}

interface StoredTask {
  readonly inputs: readonly unknown[]
  readonly settings: { readonly context?: unknown }
}

/** Decodes the stored task at `key`. Returns undefined if it is no reconciler's repair. */
export function repairOfTask(key: string, task: StoredTask | undefined): Repair | undefined {
  if (task === undefined || !taskName(key).endsWith(repairSuffix)) return undefined
  return decodeRepair({ input: task.inputs[0], context: task.settings.context })
}
