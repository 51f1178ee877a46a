import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { unlessAborted } from './timers.ts'

test('work that fails after its signal has aborted does not end the process', async () => {
  const unhandled = vi.fn()
  process.once('unhandledRejection', unhandled)
  const { promise: work, reject } = Promise.withResolvers<never>()
  await expect(unlessAborted(work, AbortSignal.abort(new Error('too late')))).rejects.toThrow('too late')
  reject(new Error('late'))
  // Node reports unhandled rejections before the next turn of the event loop.
  await nextTurn()
  process.off('unhandledRejection', unhandled)
  expect(unhandled).not.toHaveBeenCalled()
})
