import { beforeEach, expect, test, vi } from 'vitest'
import { createWorker } from '../../../packages/worker/index.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import type { Arbiter } from './arbiter/arbiter-interface.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'
import { dispatchersTicked } from '../../../test/support/node/tasks/ticks.test-kit.ts'

const clock = vi.hoisted(() => ({ passedMs: 0 }))
vi.mock('../../node/driver/suspend-aware-clock.ts', () => ({ monotonicMs: () => performance.now() + clock.passedMs }))

/** Simulates a host that is suspended for some days. */
async function pause(fleet: Fleet, days: number): Promise<void> {
  fleet.nowMs += days * 86_400_000
  clock.passedMs += days * 86_400_000
  await dispatchersTicked()
}

/** Advances time toward the next run, once the setup is done. A larger step would be treated as a clock jump. */
function hurry(fleet: Fleet): void {
  fleet.nowMs += 8_000
  clock.passedMs += 8_000
}

const fleetAt = (start: string, arbiter?: Arbiter) =>
  new Fleet(start, { network: new MemoryNetwork(), openStore: openMemoryStore, arbiter })

// The first node imports most of the sources, which can take longer than a test has until its first scheduled run.
beforeEach(async () => {
  await (await fleetAt('2026-03-30T00:00Z').open()).close()
})

const weekdays = '0 9 * * 1-5'
const berlin = { timeZone: 'Europe/Berlin' }

const reportOf = (node: SkeinNode, version = 0) => {
  const worker = createWorker(node.space('fleet'))
  return {
    worker,
    report: worker.task('report', { key: (of: string) => of, run: (of) => `${of} of ${node.id}`, version }),
  }
}
const statesOf = async (node: SkeinNode) => {
  const { tasks } = await node.space('fleet').tasks.list()
  return Object.fromEntries(tasks.map(({ id, state }) => [id, state]))
}

test('[TA25] both sides of a partition add the same run, which merges into one task', { tags: 'nightly' }, async () => {
  const fleet = fleetAt('2026-03-30T06:59:47Z')
  const [ann, bob] = [await fleet.open(), await fleet.open()]
  const { worker, report } = reportOf(ann)
  await worker.every(weekdays, berlin, report, 'sales')
  await bob.synced()
  expect(await bob.space('fleet').tasks.get('report/every/sales')).toMatchObject({
    state: 'waiting',
    input: 'sales',
    summary: 'Runs on the schedule 0 9 * * 1-5 in Europe/Berlin, next at 2026-03-30T07:00Z.',
    waitsUntil: Date.parse('2026-03-30T07:00Z'),
  })
  fleet.partition()
  hurry(fleet)
  const run = 'report/every/sales/2026-03-30T07:00Z'
  for (const node of [ann, bob]) {
    await expect.poll(() => statesOf(node)).toMatchObject({ [run]: 'ready' })
  }
  expect(await report.next({ waitMs: 20_000 })).toMatchObject({ id: run, input: 'sales' })
  fleet.heal()
  await expect.poll(() => statesOf(bob)).toMatchObject({ [run]: 'running' })
  expect(await statesOf(ann)).toEqual({ 'report/every/sales': 'waiting', [run]: 'running' })
})

test('[TA25] with an arbiter, only one side of a partition executes the run', { tags: 'nightly' }, async () => {
  const fleet = fleetAt('2026-03-30T06:59:47Z', memoryArbiter())
  const nodes = [await fleet.open(), await fleet.open()] as const
  const { worker, report } = reportOf(nodes[0])
  await worker.every(weekdays, berlin, report, 'sales')
  await nodes[1].synced()
  fleet.partition()
  hurry(fleet)
  const stop = new AbortController()
  const other = reportOf(nodes[1]).report
  const taking = [report, other].map((task) => task.next({ waitMs: 30_000, signal: stop.signal }))
  await Promise.race(taking)
  // The other node adds the run too, and the arbiter rejects its request for the lock.
  const summaryAt = async (node: SkeinNode) =>
    (await node.space('fleet').tasks.get('report/every/sales/2026-03-30T07:00Z'))?.summary
  await expect.poll(() => Promise.all(nodes.map(summaryAt))).toContainEqual(expect.stringContaining('holds the lock'))
  stop.abort()
  const taken = await Promise.all(taking)
  expect(taken.filter((attempt) => attempt !== undefined)).toHaveLength(1)
  fleet.heal()
})

test('[TA26] after a suspend, the last missed run is added, or all, or none', async () => {
  const fleet = fleetAt('2026-03-30T08:00Z')
  const node = await fleet.open()
  const { worker, report } = reportOf(node)
  for (const missed of ['last', 'all', 'none'] as const) {
    await worker.every(weekdays, { ...berlin, missed }, report, missed)
  }
  await pause(fleet, 3)
  await expect
    .poll(() => statesOf(node))
    .toEqual({
      'report/every/all': 'waiting',
      'report/every/all/2026-03-31T07:00Z': 'ready',
      'report/every/all/2026-04-01T07:00Z': 'ready',
      'report/every/all/2026-04-02T07:00Z': 'ready',
      'report/every/last': 'waiting',
      'report/every/last/2026-04-02T07:00Z': 'ready',
      'report/every/none': 'waiting',
    })
  await pause(fleet, 1)
  const count = (states: object) => Object.values(states).filter((state) => state === 'ready').length
  await expect.poll(async () => count(await statesOf(node))).toBe(5)
  expect(await statesOf(node)).toMatchObject({
    'report/every/last/2026-04-02T07:00Z': 'cancelled',
    'report/every/last/2026-04-03T07:00Z': 'ready',
  })
})

test('[TA27] the worker with the highest version sets the schedule, and an operator can cancel it', async () => {
  const node = await fleetAt('2026-03-30T08:00Z').open()
  const [old, now] = [reportOf(node, 1), reportOf(node, 2)]
  const next = async () => (await node.space('fleet').tasks.get('report/every/sales'))?.waitsUntil
  await old.worker.every(weekdays, berlin, old.report, 'sales')
  await expect(old.worker.every('0 8 * * *', berlin, old.report, 'sales')).rejects.toThrow(
    "increase the task's version",
  )
  await now.worker.every('0 8 * * *', berlin, now.report, 'sales')
  await old.worker.every(weekdays, berlin, old.report, 'sales')
  expect(await next()).toBe(Date.parse('2026-03-31T06:00Z'))
  await node.space('fleet').tasks.decide('report/every/sales', 'drop')
  await now.worker.every('0 8 * * *', berlin, now.report, 'sales')
  expect(await next()).toBeUndefined()
})

/** Declares a version of the schedule, as a release does at its start. */
function release(node: SkeinNode, version: number, cron: string): Promise<string> {
  const { worker, report } = reportOf(node, version)
  return worker.every(cron, { missed: 'all' }, report, 'sales')
}

const runsOf = async (node: SkeinNode) =>
  Object.keys(await statesOf(node))
    .flatMap((id) => id.split('/').slice(3))
    .toSorted()

test('[TA27] a changed schedule begins with its next time', async () => {
  const fleet = fleetAt('2026-03-30T11:00Z')
  const node = await fleet.open()
  await release(node, 1, '0 9 * * *')
  await pause(fleet, 1)
  await expect.poll(() => runsOf(node)).toEqual(['2026-03-31T09:00Z'])
  await release(node, 2, '0 10 * * *')
  await release(node, 3, '0 10 * * *')
  await pause(fleet, 1)
  await expect.poll(() => runsOf(node)).toEqual(['2026-03-31T09:00Z', '2026-04-01T10:00Z'])
})

test('[TA27] a change adds the runs that the old schedule still owes, and none of the new one', async () => {
  const fleet = fleetAt('2026-03-30T11:00Z')
  const node = await fleet.open()
  await release(node, 1, '0 9 * * *')
  fleet.nowMs += 86_400_000
  clock.passedMs += 86_400_000
  await release(node, 2, '30 * * * *')
  await dispatchersTicked()
  expect(await runsOf(node)).toEqual(['2026-03-31T09:00Z'])
})

test('[TA27] a release that was rolled back learns that its schedule is not in force', async () => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
  const node = await fleetAt('2026-03-30T11:00Z').open()
  await release(node, 2, '0 10 * * *')
  await release(node, 1, '0 10 * * *')
  expect(warn).not.toHaveBeenCalled()
  await release(node, 1, '0 9 * * *')
  expect(warn).toHaveBeenCalledWith(expect.stringContaining('0 10 * * *'), 'SkeinWarning', 'schedule_not_in_force')
})

test.each([{ spend: { budget: 'reports', amount: 5 } }, { priority: 0 }, { attempts: 1 }])(
  '[TA27] a schedule takes %j only under a higher version',
  async (setting) => {
    const { tasks } = (await fleetAt('2026-03-30T11:00Z').open()).space('fleet')
    const schedule = { input: 1, every: { cron: '0 9 * * *' } }
    await tasks.add('report/every', schedule)
    await expect(tasks.add('report/every', { ...schedule, ...setting })).rejects.toThrow("increase the task's version")
    const changed = { ...schedule, ...setting, version: 2 }
    expect([await tasks.add('report/every', changed), await tasks.add('report/every', changed)]).toEqual([true, false])
  },
)

test('[TA25] a schedule cannot be a workflow step', async () => {
  const { tasks } = (await fleetAt('2026-03-30T06:59:57Z').open()).space('fleet')
  const workflow = await tasks.begin('close/1', { input: 1 })
  const step = { for: { id: 'close/1', attempt: workflow?.attempt ?? '' } }
  await expect(tasks.add('report/1', { input: 1, every: { cron: weekdays } }, step)).rejects.toThrow('is a schedule')
})

test('each run of a schedule has the settings of its task', async () => {
  const fleet = fleetAt('2026-03-30T08:00Z')
  const space = (await fleet.open()).space('fleet')
  const every = { cron: weekdays, ...berlin }
  await space.tasks.add('mail/daily', { input: 1, effect: { idempotencyWindowMs: 9_000 }, every })
  const effect = { idempotencyWindowMs: 9_000 }
  expect(space.record('.skein/task/mail/daily').get().value).toMatchObject({ schedule: [{ task: { effect } }] })
  await pause(fleet, 1)
  const run = () => space.record('.skein/task/mail/daily/2026-03-31T07:00Z').get().value
  await expect.poll(run).toEqual({ input: [1], options: [{ effect }] })
})
