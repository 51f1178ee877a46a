import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { connect } from '../client/connect-from-node.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import type { Transaction } from '../../src/node/api/transaction.ts'
import { TaskDispatcher } from '../../src/tasks/dispatcher/task-dispatcher.ts'
import type { TaskQueue } from '../../src/tasks/task-queue-interface.ts'
import { createWorker, type TaskWriter, type WorkerSpace } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

interface Fleet extends AsyncDisposable {
  /** The space as the application sees it, through an embedded node or a client. */
  readonly space: WorkerSpace<TaskWriter> & { as(settings: { readonly agent: string }): WorkerSpace<TaskWriter> }
  /** The same space at the node. */
  readonly tasks: TaskQueue<Transaction>
}

const open = {
  async 'with an embedded node'(): Promise<Fleet> {
    const node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
    const space = node.space('fleet')
    return { space, tasks: space.tasks, [Symbol.asyncDispose]: () => node.close() }
  },
  async 'with a client'(): Promise<Fleet> {
    const it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
    const client = await connect({ node: it.server.url, agent: 'ann' })
    return {
      space: client.space('fleet'),
      tasks: it.node.space('fleet').tasks,
      async [Symbol.asyncDispose]() {
        await client.close()
        await it[Symbol.asyncDispose]()
      },
    }
  },
}

/** Time advances only when the test says so, so that a stall of this host expires no lease. */
function stopClocks(): { pass(ms: number): void; resume(): void } {
  let passedMs = 0
  const clocks = [Date, performance].map((clock) => {
    const startMs = clock.now()
    return vi.spyOn(clock, 'now').mockImplementation(() => startMs + passedMs)
  })
  const resume = (): void => clocks.forEach((clock) => clock.mockRestore())
  onTestFinished(resume)
  return { pass: (ms) => void (passedMs += ms), resume }
}

const byPr = { key: ({ pr }: { readonly pr: number }) => `${pr}` }

describe.each(Object.entries(open))('%s', (_, begin) => {
  test('[TA2] a task runs once, and every caller gets its result', async () => {
    await using fleet = await begin()
    const worker = createWorker(fleet.space)
    let runs = 0
    const review = worker.task('review', {
      ...byPr,
      run: ({ pr }) => {
        runs += 1
        return `merged ${pr}`
      },
    })
    expect(await Promise.all([review({ pr: 40 }), review({ pr: 40 }), review({ pr: 41 })])).toEqual([
      'merged 40',
      'merged 40',
      'merged 41',
    ])
    expect(runs).toBe(2)
  })

  test("[TA4] a task whose worker died is reassigned, with the worker's note", { tags: 'nightly' }, async () => {
    await using fleet = await begin()
    const review = createWorker(fleet.space.as({ agent: 'bob' })).task<{ readonly pr: number }, string>('review', byPr)
    await review.add({ pr: 40 })
    const { tasks } = fleet
    const clocks = stopClocks()
    const dead = await tasks.next(['review'], { leaseMs: 500 })
    await tasks.heartbeat('review/40', dead?.attempt ?? '', { filesRead: 3 })
    clocks.resume()
    await using successor = await review.next({ waitMs: 30_000 })
    expect(successor?.fence).toBe(2)
    expect(successor?.previousAttempts).toMatchObject([{ by: 'ann', end: 'lost', note: { filesRead: 3 } }])
    await expect(tasks.finish('review/40', dead?.attempt ?? '', { result: 'late' })).rejects.toThrow(
      'bob has started attempt 2',
    )
    await successor?.finish('merge')
  })

  test('[TA5] heartbeats let a worker hold its task for longer than the lease', async () => {
    await using fleet = await begin()
    const review = createWorker(fleet.space).task<{ readonly pr: number }, string>('review', {
      ...byPr,
      leaseMs: 600,
    })
    await review.add({ pr: 40 })
    const heartbeat = vi.spyOn(TaskDispatcher.prototype, 'heartbeat')
    onTestFinished(() => heartbeat.mockRestore())
    const clocks = stopClocks()
    const attempt = await review.next()
    for (let count = 1; count <= 5; count++) {
      const before = heartbeat.mock.calls.length
      await expect.poll(() => heartbeat.mock.calls.length).toBeGreaterThan(before)
      clocks.pass(400)
      expect(await review.next()).toBeUndefined()
    }
    await attempt?.finish('merge')
    expect(await fleet.tasks.get('review/40')).toMatchObject({ state: 'done' })
  })

  test('[TA8] a task that has exhausted its attempts is escalated', async () => {
    await using fleet = await begin()
    const { tasks } = fleet
    await tasks.add('review/1', { input: 1, attempts: 2 })
    for (let attempt = 1; attempt <= 2; attempt++) {
      const taken = await tasks.next(['review'], { waitMs: 30_000 })
      await tasks.finish('review/1', taken?.attempt ?? '', { error: 'no access' })
    }
    const escalated = await tasks.get('review/1')
    expect(escalated).toMatchObject({
      state: 'escalated',
      escalation: { reason: 'attempts_exhausted', options: ['retry', 'drop'] },
    })
    expect(escalated?.summary).toContain('Attempt 1 by ann failed: no access')
    await tasks.decide('review/1', 'retry')
    expect(await tasks.next(['review'])).toMatchObject({ fence: 3 })
  })

  test('[TA9] a task starts only after `notBefore` and after its dependencies', async () => {
    await using fleet = await begin()
    const review = createWorker(fleet.space).task<{ readonly pr: number }>('review', byPr)
    const beginsMs = Date.now() + 800
    const first = await review.add({ pr: 1 }, { notBefore: new Date(beginsMs) })
    await review.add({ pr: 2 }, { after: [first], priority: 0 })
    const attempt = await review.next({ waitMs: 30_000 })
    expect(Date.now()).toBeGreaterThanOrEqual(beginsMs)
    expect(attempt?.id).toBe('review/1')
    expect(await review.next()).toBeUndefined()
    await attempt?.finish()
    expect((await review.next())?.id).toBe('review/2')
  })

  test('`work` runs all tasks that are defined with `run`, and stops when its signal aborts', async () => {
    await using fleet = await begin()
    const worker = createWorker(fleet.space)
    const seen: number[] = []
    const count = worker.task('count', { key: (at: number) => `${at}`, run: (at) => void seen.push(at) })
    for (let at = 0; at < 20; at++) await count.add(at)
    const stop = new AbortController()
    const working = worker.work({ concurrency: 4, signal: stop.signal })
    await count(19)
    while (seen.length < 20) await sleep(5)
    stop.abort()
    await working
    expect(seen.sort((a, b) => a - b)).toEqual(Array.from({ length: 20 }, (_, at) => at))
  })

  test('[TA5] a hung attempt times out, and its worker continues', async () => {
    await using fleet = await begin()
    const worker = createWorker(fleet.space)
    const done: string[] = []
    const job = worker.task('job', {
      key: (name: string) => name,
      run: (name) => (name === 'hangs' ? new Promise<never>(() => undefined) : void done.push(name)),
      timeoutMs: 300,
      leaseMs: 500,
      attempts: 1,
    })
    await job.add('hangs', { priority: 0 })
    await job.add('works')
    const stop = new AbortController()
    const working = worker.work({ signal: stop.signal })
    while (done.length === 0) await sleep(20)
    await expect(job('hangs')).rejects.toMatchObject({ code: 'task_escalated' })
    stop.abort()
    await working
  })
})

test('the key of a task is its input by default, unless that is an object', async () => {
  await using fleet = await open['with an embedded node']()
  const fetchPage = createWorker(fleet.space).task('fetch')
  expect(await fetchPage.add('https://example.com/a?b')).toBe('fetch/https://example.com/a?b')
  await expect(fetchPage.add({ url: 'a' })).rejects.toThrow('must have a key')
})
