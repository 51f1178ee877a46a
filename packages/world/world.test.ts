import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { connect } from '../client/node.ts'
import { served } from '../../test/support/service/http/server.test-kit.ts'
import type { Transaction } from '../../src/node/api/transaction.ts'
import { openNode } from '../../src/node/open/open.ts'
import { TaskDispatcher } from '../../src/tasks/dispatcher/task-dispatcher.ts'
import type { TaskDoor } from '../../src/tasks/task-operations.ts'
import { openWorld, type TaskWriter, type WorldSpace } from './index.ts'

interface Fleet extends AsyncDisposable {
  /** The space as its program sees it: of a node or of a client. */
  readonly space: WorldSpace<TaskWriter> & { as(settings: { readonly agent: string }): WorldSpace<TaskWriter> }
  /** The same space at the node. */
  readonly tasks: TaskDoor<Transaction>
}

const open = {
  async 'with an embedded node'(): Promise<Fleet> {
    const node = await openNode({ memory: true, agent: 'ann' })
    const space = node.space('fleet')
    return { space, tasks: space.tasks, [Symbol.asyncDispose]: () => node.close() }
  },
  async 'with a client'(): Promise<Fleet> {
    const it = await served(await openNode({ memory: true, agent: 'ann' }))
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

/** Time passes only as a test says, so that a pause of this machine ends no lease. */
function stopClocks(): { pass(ms: number): void; goOn(): void } {
  let passedMs = 0
  const clocks = [Date, performance].map((clock) => {
    const startMs = clock.now()
    return vi.spyOn(clock, 'now').mockImplementation(() => startMs + passedMs)
  })
  const goOn = (): void => clocks.forEach((clock) => clock.mockRestore())
  onTestFinished(goOn)
  return { pass: (ms) => void (passedMs += ms), goOn }
}

const byPr = { key: ({ pr }: { readonly pr: number }) => `${pr}` }

describe.each(Object.entries(open))('%s', (_, begin) => {
  test('[TA2] everybody who asks for a piece of work gets the result of the one time that it was done', async () => {
    await using fleet = await begin()
    const world = openWorld(fleet.space)
    let runs = 0
    const review = world.task('review', {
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

  test('[TA4] a task whose worker died goes to the next one, with the note that was left', async () => {
    await using fleet = await begin()
    const review = openWorld(fleet.space.as({ agent: 'bob' })).task<{ readonly pr: number }, string>('review', byPr)
    await review.add({ pr: 40 })
    const { tasks } = fleet
    const clocks = stopClocks()
    const dead = await tasks.next(['review'], { leaseMs: 500 })
    await tasks.keep('review/40', dead?.attempt ?? '', { filesRead: 3 })
    clocks.goOn()
    await using heir = await review.next({ waitMs: 30_000 })
    expect(heir?.fence).toBe(2)
    expect(heir?.before).toMatchObject([{ by: 'ann', end: 'lost', note: { filesRead: 3 } }])
    await expect(tasks.finish('review/40', dead?.attempt ?? '', { result: 'late' })).rejects.toThrow(
      'bob has begun attempt 2',
    )
    await heir?.finish('merge')
  })

  test('[TA5] a worker that is alive keeps its task for longer than the lease', async () => {
    await using fleet = await begin()
    const review = openWorld(fleet.space).task<{ readonly pr: number }, string>('review', {
      ...byPr,
      leaseMs: 600,
    })
    await review.add({ pr: 40 })
    const keep = vi.spyOn(TaskDispatcher.prototype, 'keep')
    onTestFinished(() => keep.mockRestore())
    const clocks = stopClocks()
    const attempt = await review.next()
    for (let sign = 1; sign <= 5; sign++) {
      const before = keep.mock.calls.length
      await expect.poll(() => keep.mock.calls.length).toBeGreaterThan(before)
      clocks.pass(400)
      expect(await review.next()).toBeUndefined()
    }
    await attempt?.finish('merge')
    expect(await fleet.tasks.get('review/40')).toMatchObject({ state: 'done' })
  })

  test('[TA8] a task that used up its attempts waits for a decision', async () => {
    await using fleet = await begin()
    const { tasks } = fleet
    await tasks.add('review/1', { input: 1, attempts: 2 })
    for (let attempt = 1; attempt <= 2; attempt++) {
      const taken = await tasks.next(['review'], { waitMs: 30_000 })
      await tasks.finish('review/1', taken?.attempt ?? '', { error: 'no access' })
    }
    const asking = await tasks.get('review/1')
    expect(asking).toMatchObject({ state: 'asking', question: { why: 'spent', options: ['retry', 'drop'] } })
    expect(asking?.says).toContain('Attempt 1 by ann failed: no access')
    await tasks.answer('review/1', 'retry')
    expect(await tasks.next(['review'])).toMatchObject({ fence: 3 })
  })

  test('[TA9] a task begins after its time, and after the tasks that it needs', async () => {
    await using fleet = await begin()
    const review = openWorld(fleet.space).task<{ readonly pr: number }>('review', byPr)
    const beginsMs = Date.now() + 800
    const first = await review.add({ pr: 1 }, { notBefore: new Date(beginsMs) })
    await review.add({ pr: 2 }, { after: [first], priority: 0 })
    const one = await review.next({ waitMs: 30_000 })
    expect(Date.now()).toBeGreaterThanOrEqual(beginsMs)
    expect(one?.id).toBe('review/1')
    expect(await review.next()).toBeUndefined()
    await one?.finish()
    expect((await review.next())?.id).toBe('review/2')
  })

  test('work does all tasks that are defined with `run`, and ends when its signal says so', async () => {
    await using fleet = await begin()
    const world = openWorld(fleet.space)
    const seen: number[] = []
    const count = world.task('count', { key: (at: number) => `${at}`, run: (at) => void seen.push(at) })
    for (let at = 0; at < 20; at++) await count.add(at)
    const stop = new AbortController()
    const working = world.work({ atOnce: 4, signal: stop.signal })
    await count(19)
    while (seen.length < 20) await sleep(5)
    stop.abort()
    await working
    expect(seen.sort((a, b) => a - b)).toEqual(Array.from({ length: 20 }, (_, at) => at))
  })

  test('[TA5] work that hangs loses its task after its time, and its worker goes on', async () => {
    await using fleet = await begin()
    const world = openWorld(fleet.space)
    const done: string[] = []
    const job = world.task('job', {
      key: (name: string) => name,
      run: (name) => (name === 'hangs' ? new Promise<never>(() => undefined) : void done.push(name)),
      timeoutMs: 300,
      leaseMs: 500,
      attempts: 1,
    })
    await job.add('hangs', { priority: 0 })
    await job.add('works')
    const stop = new AbortController()
    const working = world.work({ signal: stop.signal })
    while (done.length === 0) await sleep(20)
    await expect(job('hangs')).rejects.toMatchObject({ code: 'task_asks' })
    stop.abort()
    await working
  })
})
