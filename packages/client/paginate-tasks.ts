/** Iterates over paginated task lists. */
import type { TaskQuery, TaskQueue, TaskView } from '@skein/core'

/** Yields every matching task, fetching page by page. */
export async function* allTasks(
  tasks: Pick<TaskQueue<never>, 'list'>,
  query: Omit<TaskQuery, 'after'>,
): AsyncGenerator<TaskView, void, void> {
  for (let after: string | undefined; ;) {
    const page = await tasks.list({ ...query, ...(after !== undefined && { after }) })
    yield* page.tasks
    after = page.next
    if (after === undefined) return
  }
}
