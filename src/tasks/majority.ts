/** Decides which side of a partition is the larger. All sides reach the same answer without a message. */
import type { Member } from '../gossip/member-table.ts'
import { repairOfTask } from './drift/repair-task.ts'
import type { Task } from './task-record.ts'

/** Why a repair is postponed on the smaller side. */
export const outnumberedReason = 'this node reaches too few hosts, and the others may have made the change on purpose'

/** Reports whether only the larger side may begin the task. An operator's approval holds on either side. */
export function needsMajority(key: string, task: Task | undefined): boolean {
  return repairOfTask(key, task)?.needsMajority === true && task?.decision?.isApproved !== true
}

/**
 * Returns how many peers make a majority with the node `self`, or undefined if too few are alive. `hosts` has the state
 * of each other host that may replicate the space. Of equal halves, the one with the lowest node id is the larger. A
 * host that has left repairs nothing, and is not counted.
 */
export function peersForMajority(
  self: string,
  hosts: ReadonlyMap<string, Member['state'] | undefined>,
): number | undefined {
  const others = [...hosts.keys()].filter((node) => node !== self && hosts.get(node) !== 'left')
  const side = [self, ...others.filter((node) => hosts.get(node) === 'alive')]
  const total = others.length + 1
  if (2 * side.length > total) return Math.floor(total / 2)
  const [lowest = self] = [self, ...others].sort()
  return 2 * side.length === total && side.includes(lowest) ? side.length - 1 : undefined
}
