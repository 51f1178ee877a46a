/**
 * Presents tasks as resources, so that a ticket or a customer record can follow their state. See
 * docs/agents/adapters.md.
 */
import { checkOptions } from '@skein/core/primitives'
import { allTasks } from '@skein/client/internal'
import type { TaskQueue, TaskView } from '@skein/core'
import type { ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'

export interface TaskStatesOptions {
  /** The tasks of a space. */
  readonly tasks: Pick<TaskQueue<never>, 'get' | 'list'>
  /** The task name. The tasks' keys are the desired-state ids. */
  readonly name: string
}

/** Creates a read-only adapter whose resources have the field `label`, such as `awaiting_approval` or `escalated`. */
export function taskStates(options: TaskStatesOptions): ResourceAdapter {
  const { tasks, name } = checkOptions(options, ['tasks', 'name'])
  const toResource = ({ id, label }: TaskView): ObservedResource => ({
    id,
    desiredId: id.slice(name.length + 1),
    fields: { label },
  })
  return {
    async *list({ only }) {
      if (only !== undefined) {
        const task = await tasks.get(`${name}/${only.desiredId}`)
        if (task !== undefined) yield toResource(task)
        return
      }
      for await (const task of allTasks(tasks, { name })) yield toResource(task)
    },
  }
}
