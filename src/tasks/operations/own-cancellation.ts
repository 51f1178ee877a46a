/** The one decision that needs no `approve` permission: an agent withdraws a task that it has added. */
import { SkeinError } from '../../base/errors.ts'
import { keyOfTask, taskName } from '../../base/reserved-keys.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { record } from '../../crdt/types/record.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { Caller } from '../../service/auth/authorize.ts'
import { parseTask } from '../task-record.ts'
import { inDoubtAttempts, phaseOf } from '../task-state.ts'

/** Throws `forbidden` unless cancelling the task would only withdraw the caller's own request. */
export function requireOwnRequest(
  { replica }: Pick<SkeinNode, 'replica'>,
  { agent }: Caller,
  name: string,
  id: string,
): void {
  const space = replica.find(name)
  const key = keyOfTask(id)
  const obstacle = space && obstacleTo(agent, key, replica.read(space).entry(key).cells(record.id))
  if (obstacle === undefined) return
  const message = `${agent} needs a token with the approve permission to cancel ${id} in space ${name}: ${obstacle}`
  throw new SkeinError('forbidden', message, { permission: 'approve', space: name })
}

/** Returns what a cancellation would decide for others. A task that does not exist is reported by the decision. */
function obstacleTo(agent: string | undefined, key: string, cells: Cells): string | undefined {
  const task = parseTask(record.read(cells))
  if (task === undefined) return undefined
  if (cells.get(pathOf(['input'])).some((write) => write.agent !== agent)) return 'another agent has added it'
  if (task.for.length > 0) return 'it is a step of a workflow'
  // Cancelling a workflow adds its compensation, under the name of the agent that cancels.
  if (taskName(key).endsWith(':undo')) return 'it compensates another task'
  if (task.settings.ask?.options?.includes('drop') === true) return 'drop is one of its answers'
  const isCalling = task.settings.effect !== undefined && phaseOf(task).kind === 'running'
  // A cancellation would close that doubt, and free the reservation of what may have been paid.
  return isCalling || inDoubtAttempts(task).length > 0 ? 'its effect may have happened' : undefined
}
