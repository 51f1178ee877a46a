import { expect, onTestFinished, test, vi } from 'vitest'
import type { SkeinError } from '../../base/errors.ts'
import { openNode } from '../../open/open.ts'
import { TaskIndex } from '../task-index.ts'
import type { Outcome } from '../task-queue-interface.ts'
import { createWorker } from '../../../packages/worker/index.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { Waits } from './dispatcher-driver.ts'

const clock = vi.hoisted(() => ({ passedMs: 0 }))
vi.mock('../../node/driver/suspend-aware-clock.ts', () => ({ monotonicMs: () => performance.now() + clock.passedMs }))

test('[TA2] a task is added, taken and finished', async () => {
  const node = await openNode({ memory: true, agent: 'ann' })
  onTestFinished(() => node.close())
  const { tasks } = node.space('work')
  expect(await tasks.add('review/40', { input: { pr: 40 } })).toBe(true)
  expect(await tasks.add('review/40', { input: { pr: 40 } })).toBe(false)
  await expect(tasks.add('review/40', { input: { pr: 41 } })).rejects.toThrow('a different input')
  const taken = await tasks.next(['review'])
  expect(taken).toMatchObject({ id: 'review/40', fence: 1, input: { pr: 40 }, previousAttempts: [] })
  expect(await tasks.next(['review'])).toBeUndefined()
  await tasks.finish('review/40', taken?.attempt ?? '', { result: 'merge' }, (tx) =>
    tx.record('pr/40').set({ state: 'approved' }),
  )
  expect(await tasks.get('review/40')).toMatchObject({ state: 'done', result: 'merge', summary: 'ann finished it.' })
})

test('the first operations, which wait for the dispatcher to load, run in order and before the node closes', async () => {
  await using folder = await temporaryDir()
  const node = await openNode({ dir: folder.path('data') })
  const { tasks } = node.space('work')
  expect(node.tasks.runtime).toBeUndefined()
  const added = Promise.all([tasks.add('review/1', { input: 1 }), tasks.add('review/1', { input: 1 })])
  await node.close()
  expect(await added).toEqual([true, false])
  await using again = await openNode({ dir: folder.path('data') })
  expect(await again.space('work').tasks.get('review/1')).toMatchObject({ state: 'ready' })
})

test('an input with a secret is not stored, and an oversized input is rejected before it is scanned', async () => {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const { tasks } = node.space('work')
  const secret = `sk_live_${'a'.repeat(24)}`
  await expect(tasks.add('pay/1', { input: { secret } })).rejects.toThrow('looks like a Stripe key')
  await expect(tasks.add('pay/1', { input: null, context: secret })).rejects.toThrow('context looks like')
  expect(await tasks.get('pay/1')).toBeUndefined()
  const large = [secret, 'a'.repeat(300_000)]
  await expect(tasks.add('pay/1', { input: large })).rejects.toMatchObject({ code: 'too_large' })
})

test('[TA16] a node whose process stalled catches up with a peer before it writes for an attempt', async () => {
  const other = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  onTestFinished(() => other.close())
  const node = await openNode({ memory: true, agent: 'ann', join: other.status().addresses })
  onTestFinished(() => node.close())
  const { tasks } = node.space('fleet')
  await tasks.add('review/40', { input: 1 })
  const taken = await tasks.next(['review'], { waitMs: 20_000 })
  const asked = vi.spyOn(node, 'synced')
  await tasks.heartbeat('review/40', taken?.attempt ?? '')
  expect(asked).not.toHaveBeenCalled()
  for (const endMs = performance.now() + 2_000; performance.now() < endMs;);
  await tasks.heartbeat('review/40', taken?.attempt ?? '')
  expect(asked).toHaveBeenCalledOnce()
})

test.each([
  ['a short stall of the node does not count', 5_000, 'running'],
  ['a suspension of the host counts', 3_600_000, 'waiting'],
])('[TA5] %s against a lease', async (_, stallMs, state) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('fleet')
  await tasks.add('review/40', { input: 1 })
  await tasks.next(['review'], { leaseMs: 4_000 })
  using due = vi.spyOn(TaskIndex.prototype, 'due')
  clock.passedMs += stallMs
  await expect.poll(() => due).toHaveBeenCalled()
  expect(await tasks.get('review/40')).toMatchObject({ state })
})

test('a waiting request ends when its space is deleted or its node closes, without affecting other writes', async () => {
  await using folder = await temporaryDir()
  const open = () => openNode({ dir: folder.path('data'), agent: 'ann' })
  const node = await open()
  const { tasks } = node.space('gone')
  await tasks.add('review/1', { input: 1 })
  const codeOf = (error: SkeinError) => error.code
  using waits = vi.spyOn(Waits.prototype, 'wait')
  const shown = tasks.get('review/1', { waitMs: 20_000 }).catch(codeOf)
  const taken = tasks.next(['other'], { waitMs: 20_000 })
  await expect.poll(() => waits.mock.calls.length).toBeGreaterThanOrEqual(2)
  await node.deleteSpace('gone')
  expect([await shown, await taken]).toEqual(['space_deleted', undefined])
  await expect(tasks.next(['review'])).rejects.toMatchObject({ code: 'space_deleted' })

  const kept = node.space('kept')
  await kept.tasks.add('review/1', { input: 1 })
  waits.mockClear()
  const last = kept.tasks.get('review/1', { waitMs: 20_000 }).catch(codeOf)
  const working = createWorker(kept)
  working.task('other', { key: String, run: () => undefined })
  const work = working.work().catch(codeOf)
  await expect.poll(() => waits.mock.calls.length).toBeGreaterThanOrEqual(2)
  kept.counter('c').incr()
  await node.close()
  expect([await last, await work]).toEqual(['closed', 'closed'])
  await using again = await open()
  expect(again.space('kept').counter('c').get().value).toBe(1)
})

test('[TA15] a retried write for an attempt is applied once', async () => {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const space = node.space('fleet')
  await space.tasks.add('review/1', { input: 1 })
  const taken = await space.tasks.next(['review'])
  const write = () => space.tasks.write('review/1', taken?.attempt ?? '', (tx) => tx.counter('c').incr(), 'r1')
  await write()
  await write()
  expect(space.counter('c').get().value).toBe(1)
})

test('[TA20] a task whose record cannot be written does not block the others', async () => {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const space = node.space('fleet')
  const attempts = Object.fromEntries(
    Array.from({ length: 3_000 }, (_, at) => [`${at + 1}-x`, { start: [{ by: 'eve' }], end: [{ kind: 'later' }] }]),
  )
  space
    .as({ allowReserved: true })
    .record('.skein/task/review/bad')
    .set({ input: [1], priority: 0, attempts: { ...attempts, [`${'9'.repeat(400)}-x`]: {} } })
  await space.tasks.add('review/good', { input: 1 })
  const taken = [await space.tasks.next(['review']), await space.tasks.next(['review'])]
  expect(taken.map((task) => task?.id)).toContain('review/good')
})

test('[TA14] a reservation named like an `Object.prototype` property does not block the tasks of the space', async () => {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const space = node.space('work')
  const spend = { budget: 'money', amount: 1 }
  const start = [{ by: 'bob', reserved: 'constructor', spend }]
  space
    .as({ allowReserved: true })
    .record('.skein/task/pay/1')
    .set({ input: [1], options: [{ spend }], attempts: { '1-a': { start } } })
  await space.tasks.add('review/40', { input: 1 })
  expect(await space.tasks.next(['review'])).toMatchObject({ id: 'review/40' })
})

test('waiting workers get one task each when several are due, and no attempt starts without a worker', async () => {
  const node = await openNode({ memory: true, agent: 'ann' })
  onTestFinished(() => node.close())
  const { tasks } = node.space('work')
  const notBefore = Date.now() + 300
  for (const id of ['review/1', 'review/2', 'review/3', 'review/4']) await tasks.add(id, { input: id, notBefore })
  const taken = await Promise.all([1, 2].map(() => tasks.next(['review'], { waitMs: 20_000 })))
  const running = await tasks.list({ state: 'running' })
  expect(new Set(running.tasks.map(({ id }) => id))).toEqual(new Set(taken.map((item) => item?.id)))
})

test('an agent can wait for a specific task, and gets the last note of the attempts that postponed it', async () => {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const { tasks } = node.space('work')
  for (const id of ['issue/1', 'issue/2']) await tasks.add(id, { input: id })
  const take = () => tasks.next(['issue'], { id: 'issue/2', waitMs: 20_000 })
  const first = (await take())?.attempt ?? ''
  const waiting = take()
  await tasks.heartbeat('issue/2', first, 'the cause is in pay.ts')
  await tasks.finish('issue/2', first, { laterMs: 100 })
  const second = await waiting
  expect(second).toMatchObject({ id: 'issue/2', previousAttempts: [{ note: 'the cause is in pay.ts' }] })
  await tasks.finish('issue/2', second?.attempt ?? '', { laterMs: 0 })
  expect(await take()).toMatchObject({ previousAttempts: [{ note: 'the cause is in pay.ts' }] })
})

test('[TA15] a retried request for a task gets the same attempt, unless that was lost', async () => {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const { tasks } = node.space('fleet')
  await tasks.add('review/1', { input: 1 })
  const ask = () => tasks.next(['review'], { request: 'r1', leaseMs: 60_000 })
  const taken = await ask()
  clock.passedMs += 40_000
  expect(await ask()).toEqual(taken)
  // The second response renewed the lease.
  clock.passedMs += 40_000
  using due = vi.spyOn(TaskIndex.prototype, 'due')
  await expect.poll(() => due).toHaveBeenCalled()
  expect(await tasks.get('review/1')).toMatchObject({ state: 'running' })
  clock.passedMs += 40_000
  await expect.poll(async () => (await tasks.get('review/1'))?.attempts[0]?.end).toBe('lost')
  expect(await ask()).toBeUndefined()
})

test('the retry of a request for a task goes on if the first one is aborted with its connection', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  const connection = new AbortController()
  const first = tasks.next(['review'], { request: 'r1', waitMs: 30_000, signal: connection.signal })
  const retry = tasks.next(['review'], { request: 'r1', waitMs: 30_000 })
  connection.abort(new Error('connection closed'))
  await expect(first).rejects.toThrow('connection closed')
  await tasks.add('review/1', { input: 1 })
  expect(await retry).toMatchObject({ id: 'review/1' })
})

test('an agent that keeps failing is paused for that task name, and the other tasks report it', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  for (let at = 0; at < 6; at++) await tasks.add(`refund/${at}`, { input: at })
  for (let at = 0; at < 5; at++) {
    const taken = await tasks.next(['refund'])
    await tasks.finish(taken?.id ?? '', taken?.attempt ?? '', { error: 'no access' })
  }
  expect(await tasks.next(['refund'])).toBeUndefined()
  expect((await tasks.get('refund/5'))?.summary).toMatch(
    /After consecutive failures, this node has paused tasks of this name for ann/,
  )
  expect(await node.space('shop').as({ agent: 'bob' }).tasks.next(['refund'])).toMatchObject({ id: 'refund/5' })
})

test('a burst of resets pauses effects for 30 s at a time, until one trial succeeds, and escalates none', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  const ids = [0, 1, 2, 3, 4].map((order) => `refund/${order}`)
  const run = async (outcome: Outcome): Promise<void> => {
    const { id = '', attempt = '' } = (await tasks.next(['refund'], { waitMs: 20_000 })) ?? {}
    await tasks.finish(id, attempt, outcome)
  }
  const reset = { error: 'fetch failed (ECONNRESET)' }
  for (const id of ids) await tasks.add(id, { input: null, effect: { idempotencyWindowMs: 86_400_000 } })
  for (const _ of ids) await run(reset)

  // One failed trial is enough for another pause.
  for (let pause = 0; pause < 4; pause++) {
    expect((await tasks.list({})).breakers).toMatchObject([{ name: 'refund', state: 'open' }])
    clock.passedMs += 30_000
    await run(reset)
  }

  clock.passedMs += 30_000
  for (const _ of ids) await run({ result: null })
  expect((await tasks.list({ state: 'done' })).tasks).toHaveLength(ids.length)
})

test('`latest` lists the most recently completed tasks first, with titles, however many others exist', async () => {
  const node = await openNode({ memory: true, agent: 'ann' })
  onTestFinished(() => node.close())
  const { tasks } = node.space('shop')
  for (let order = 0; order < 400; order++) await tasks.add(`refund/${order}`, { input: { order, amount: 40 } })
  for (const order of [7, 3, 5])
    await tasks.finish(`refund/${order}`, (await tasks.next(['refund'], { id: `refund/${order}` }))?.attempt ?? '', {
      result: null,
    })
  await tasks.add('issue/1', { input: { title: 'Slow search' } })
  const { tasks: done, next } = await tasks.list({ state: 'done', order: 'latest', limit: 2 })
  expect([done.map(({ title }) => title), next]).toEqual([['Refund 5, amount 40', 'Refund 3, amount 40'], undefined])
  expect((await tasks.list({ order: 'latest', limit: 1 })).tasks[0]?.title).toBe('Slow search')
  expect((await tasks.list({ state: 'ready', order: 'latest', limit: 1_000 })).tasks).toHaveLength(398)
})
