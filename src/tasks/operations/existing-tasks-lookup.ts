/** Access to the tasks of a space, for reports that cover all spaces. */
import { taskPrefix } from '../../base/reserved-keys.ts'
import type { SpaceTasks } from '../driver/dispatcher-driver.ts'
import type { Service } from '../../service/service.ts'

/**
 * Returns the task state of a space, or undefined if the space has no tasks. A node starts tracking a space's tasks
 * when they are first accessed. This function first checks that a task entry exists, so that a report over all spaces
 * does not start that tracking for every space.
 */
export async function existingTasksOf({ node }: Service, name: string): Promise<SpaceTasks | undefined> {
  const space = node.replica.find(name)
  if (space === undefined) return undefined
  const hasTasks = node.tasks.inUse.has(space) || (await node.scans.hasEntries(space, taskPrefix))
  return hasTasks ? node.tasks.of(space) : undefined
}
