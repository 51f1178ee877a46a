/** The requirements that a worker imposes on a task, and their comparison with those in the task's record. */
import { equalBytes } from '../../src/base/bytes.ts'
import { encodeValue } from '../../src/base/msgpack.ts'
import { withoutUndefined } from '../../src/tasks/attempts.ts'
import type { WorkerRequirements } from '../../src/tasks/new-task.ts'

export function requirementsOf({ effect, exclusive, approve, spend, undo }: WorkerRequirements): WorkerRequirements {
  return withoutUndefined({ effect, exclusive, approve, spend, undo }) as WorkerRequirements
}

/** Reports whether the record satisfies the worker's requirements. The record may require more, such as an approval. */
export function meetsRequirements(requirements: WorkerRequirements, recorded: WorkerRequirements): boolean {
  if (Object.keys(requirements).length === 0) return true
  const merged = { ...recorded, ...requirements }
  return equalBytes(encodeValue(withoutUndefined(merged)), encodeValue(withoutUndefined(recorded)))
}
