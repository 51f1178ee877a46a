/**
 * Graphile Worker as a plain job queue, for the task benchmark. It is the fastest of the durable queues that we
 * compared.
 */
import { EventEmitter } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { Logger, makeWorkerUtils, run } from 'graphile-worker'
import type { OpenQueue } from '../queue.ts'

const parallel = 64

export const openQueue: OpenQueue = async (connectionString) => {
  const logger = new Logger(() => () => undefined)
  const utils = await makeWorkerUtils({ connectionString, logger, maxPoolSize: parallel })
  await utils.migrate()
  return {
    async add(count) {
      const jobs = Array.from({ length: count }, (_, at) => ({ identifier: 'review', payload: { pr: at } }))
      await utils.addJobs(jobs)
    },
    async work(count) {
      const events = new EventEmitter()
      let done = 0
      const all = new Promise<void>((resolve) => {
        events.on('job:complete', () => {
          if (++done === count) resolve()
        })
      })
      const taskList = { review: () => undefined }
      const runner = await run({
        connectionString,
        logger,
        events: events as never,
        concurrency: parallel,
        maxPoolSize: parallel,
        noHandleSignals: true,
        taskList,
      })
      await all
      await runner.stop()
    },
    async [Symbol.asyncDispose]() {
      await utils.release()
      // Its connections need a moment to close. Postgres would terminate any remaining ones with an error.
      await sleep(500)
    },
  }
}
