import { expect, vi } from 'vitest'
import { TaskDispatcher } from '../../../../src/tasks/dispatcher/task-dispatcher.ts'

/**
 * Waits until every task dispatcher in this process has ticked. All have the same interval, so that is the case once
 * one of them has ticked twice.
 */
export async function dispatchersTicked(): Promise<void> {
  using tick = vi.spyOn(TaskDispatcher.prototype, 'tick')
  await expect.poll(() => tick.mock.contexts.length > new Set(tick.mock.contexts).size).toBe(true)
}
