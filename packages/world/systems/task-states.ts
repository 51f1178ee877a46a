/**
 * Presents tasks as resources, so that a ticket or a customer record can follow their state. See
 * docs/reference/systems.md.
 */
import { checkOptions } from '../../../src/base/options.ts'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { allTasks } from '../../client/all-tasks.ts'
import type { TaskDoor } from '../../../src/tasks/task-operations.ts'
import type { TaskView } from '../../../src/tasks/view.ts'
import type { System } from '../system.ts'

export interface TaskStatesOptions {
  /** The tasks of a space. */
  readonly tasks: Pick<TaskDoor<never>, 'get' | 'list'>
  /** The task name. The tasks' keys are the desired-state ids. */
  readonly name: string
}

/** Creates a read-only adapter whose resources have the field `label`, such as `awaiting_approval` or `escalated`. */
export function taskStates(options: TaskStatesOptions): System {
  const { tasks, name } = checkOptions(options, ['tasks', 'name'])
  const toResource = ({ id, label }: TaskView): Found => ({ id, of: id.slice(name.length + 1), fields: { label } })
  return {
    async *list({ only }) {
      if (only !== undefined) {
        const task = await tasks.get(`${name}/${only.of}`)
        if (task !== undefined) yield toResource(task)
        return
      }
      for await (const task of allTasks(tasks, { name })) yield toResource(task)
    },
  }
}
