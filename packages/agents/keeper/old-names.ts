/**
 * Cancels controller tasks left over from version 0.2. Their names, such as `access:repair`, were not reserved, so any
 * agent could have added one and their inputs cannot be trusted. Work that is still needed is derived again from the
 * records, as system tasks.
 */
import { allTasks } from '../../client/all-tasks.ts'
import type { ClientSpace } from '../../client/space.ts'

const cancelReason = 'the difference has gone to a task of the keeper, whose name begins with skein:'

/** Cancels the unfinished tasks with these names, and returns their ids. */
export async function cancelLegacyTasks({ tasks }: ClientSpace, names: readonly string[]): Promise<readonly string[]> {
  const cancelled: string[] = []
  for (const name of names) {
    for await (const { id, state } of allTasks(tasks, { name })) {
      if (state === 'done' || state === 'dropped') continue
      // Another controller may just have cancelled it.
      await tasks.answer(id, 'drop', cancelReason).then(
        () => cancelled.push(id),
        () => undefined,
      )
    }
  }
  return cancelled
}

/** Returns the legacy task names of a kind's reconciler. Cancelling a `brake` leaves a `brake:undo`. */
export function legacyTaskNames(kind: string): readonly string[] {
  return ['repair', 'brake', 'brake:undo', 'limit', 'choice', 'sweep', 'look'].map((suffix) => `${kind}:${suffix}`)
}
