/** A bug in a task must not cost more than a few attempts. */
import { expect, test, vi } from 'vitest'
import { openNode } from '../../src/open/open.ts'
import { createWorker } from './worker.ts'

test(
  'a typo after `spend` costs at most a tenth of the budget in ten minutes, and the task list shows the error',
  { tags: 'nightly' },
  async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'Date', 'performance'] })
    const stop = new AbortController()
    const node = await openNode({ memory: true, agent: 'ann' })
    try {
      const space = node.space('fleet')
      const budget = space.budget('tokens')
      budget.grant(300)
      const worker = createWorker(space)
      const job = worker.task<number>('job', {
        key: String,
        run: () => {
          budget.spend(3)
          throw new ReferenceError('sned is not defined')
        },
      })
      for (let at = 0; at < 60; at++) await job.add(at)
      void worker.work({ concurrency: 4, signal: stop.signal })
      await vi.advanceTimersByTimeAsync(600_000)
      expect(budget.get().value.spent).toBeGreaterThanOrEqual(15)
      expect(budget.get().value.spent).toBeLessThanOrEqual(30)
      const { tasks } = await space.tasks.list()
      for (const { summary } of tasks) expect(summary).toContain('sned is not defined')
      expect(tasks.filter(({ state }) => state === 'escalated')).toHaveLength(1)
    } finally {
      stop.abort()
      vi.useRealTimers()
      await node.close()
    }
  },
)

test('a worker rejects options that would have no effect', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('fleet')
  // @ts-expect-error The option belongs to `work`.
  expect(() => createWorker(space, { concurrency: 4 })).toThrow('worker.work()')
  for (const concurrency of [0, Number.NaN])
    await expect(createWorker(space).work({ concurrency })).rejects.toThrow('must be a positive integer')
  const worker = createWorker(space)
  // @ts-expect-error The options are one object.
  expect(() => worker.task('job', {}, { attempts: 1 })).toThrow('too many arguments')
  const job = worker.task<number>('job')
  await expect(job.next(5_000 as never)).rejects.toThrow('options must be an object')
  await job.add(1)
  await using attempt = await job.next()
  // @ts-expect-error The option belongs to the error.
  await expect(attempt?.fail('no', { nonRetryable: true })).rejects.toThrow('RejectedError')
})

test('a task does not lose its approval or its lock to a value that is not a boolean', async () => {
  await using node = await openNode({ memory: true })
  const worker = createWorker(node.space('fleet'))
  const always = (async () => true) as never
  await expect(worker.task('a', { approve: always }).add(1)).rejects.toThrow('is a promise')
  await expect(worker.task('b', { exclusive: always }).add(1)).rejects.toThrow('exclusive must be true or false')
  await expect(worker.task('c').add(1, { approve: always })).rejects.toThrow('approve must be true or false')
})
