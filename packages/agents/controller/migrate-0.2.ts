/**
 * Cancels controller tasks left over from version 0.2. The names of those tasks, such as `access:repair`, were not
 * reserved. Any agent could have added such a task, so its input cannot be trusted. Work that is still needed is
 * derived again from the records, as system tasks.
 */
import { allTasks } from '@skein/client/internal'
import type { ClientSpace } from '@skein/client'
import { differenceGoneReason } from '@skein/worker/internal'

const cancelReason = `${differenceGoneReason}: superseded by a controller task whose name starts with skein:`

/** Cancels the unfinished tasks with these names, and returns their ids. */
export async function cancelLegacyTasks({ tasks }: ClientSpace, names: readonly string[]): Promise<readonly string[]> {
  const cancelled: string[] = []
  for (const name of names) {
    for await (const { id, state } of allTasks(tasks, { name })) {
      if (state === 'done' || state === 'cancelled') continue
      // Ignore a failure, since another controller may have just cancelled the task.
      await tasks.decide(id, 'drop', cancelReason).then(
        () => cancelled.push(id),
        () => undefined,
      )
    }
  }
  return cancelled
}

/**
 * Returns the task names that the reconciler of `kind` used in version 0.2. `brake:undo` is included because cancelling
 * a `brake` task creates a `brake:undo` task.
 */
export function legacyTaskNames(kind: string): readonly string[] {
  return ['repair', 'brake', 'brake:undo', 'limit', 'choice', 'sweep', 'look'].map((suffix) => `${kind}:${suffix}`)
}
