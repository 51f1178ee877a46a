import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { unlessAborted } from './timers.ts'

test('work that fails after its signal has aborted does not end the process', async () => {
  const unhandled = vi.fn()
  process.once('unhandledRejection', unhandled)
  const work = sleep(1).then(() => Promise.reject(new Error('late')))
  await expect(unlessAborted(work, AbortSignal.abort(new Error('too late')))).rejects.toThrow('too late')
  await sleep(10)
  process.off('unhandledRejection', unhandled)
  expect(unhandled).not.toHaveBeenCalled()
})
