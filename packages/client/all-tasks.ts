/** Iterates over paginated task lists. */
import type { TaskDoor, TaskQuery } from '../../src/tasks/task-operations.ts'
import type { TaskView } from '../../src/tasks/view.ts'

/** Yields every matching task, fetching page by page. */
export async function* allTasks(
  tasks: Pick<TaskDoor<never>, 'list'>,
  query: Omit<TaskQuery, 'after'>,
): AsyncGenerator<TaskView, void, void> {
  for (let after: string | undefined; ;) {
    const page = await tasks.list({ ...query, ...(after !== undefined && { after }) })
    yield* page.tasks
    after = page.next
    if (after === undefined) return
  }
}
