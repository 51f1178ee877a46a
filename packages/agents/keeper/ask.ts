/**
 * Escalations from controllers to operators. Each appears in the conditions of the agents that it concerns, and in
 * `why`, the health report and the console.
 */
import { systemTaskPrefix } from '../../../src/tasks/task.ts'
import type { ClientSpace } from '../../client/space.ts'
import type { TaskView } from '../../../src/tasks/view.ts'

/** The task names of escalations about lost hosts and about deletions. The id of a host or an agent follows. */
export const lostHostTaskName: string = `${systemTaskPrefix}lost-host`
export const deletionTaskName: string = `${systemTaskPrefix}delete-agent`

/**
 * Adds a question task unless it exists, and returns it. `answers` maps each option to its consequence. The task's
 * result is the chosen option.
 */
export async function askOperator(
  { tasks }: ClientSpace,
  id: string,
  question: string,
  answers: Readonly<Record<string, string>>,
  owner: string | undefined,
): Promise<TaskView | undefined> {
  const existing = await tasks.get(id)
  if (existing !== undefined) return existing
  const [options, effects] = [Object.keys(answers), Object.values(answers)]
  await tasks.add(id, { input: id, ask: { question, options, effects, ...(owner !== undefined && { owner }) } })
  return tasks.get(id)
}
