import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { openWorld } from '../../../packages/world/index.ts'
import type { SkeinNode } from '../node.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import type { Arbiter } from '../arbiter/arbiter.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'

const steady = vi.hoisted(() => ({ passedMs: 0 }))
vi.mock('./host-clock.ts', () => ({ steadyMs: () => performance.now() + steady.passedMs }))

/** The host sleeps for some days. */
async function pause(fleet: Fleet, days: number): Promise<void> {
  fleet.nowMs += days * 86_400_000
  steady.passedMs += days * 86_400_000
  await sleep(600)
}

/** Brings the next run nearer, after all that must be done before it. A longer step would be another clock. */
function hurry(fleet: Fleet): void {
  fleet.nowMs += 8_000
  steady.passedMs += 8_000
}

const fleetAt = (start: string, arbiter?: Arbiter) =>
  new Fleet(start, { network: new MemoryNetwork(), openStore: openMemoryStore, arbiter })

const weekdays = '0 9 * * 1-5'
const berlin = { timeZone: 'Europe/Berlin' }

const reportOf = (node: SkeinNode, version = 0) => {
  const world = openWorld(node.space('fleet'))
  return {
    world,
    report: world.task('report', { key: (of: string) => of, run: (of) => `${of} of ${node.id}`, version }),
  }
}
const statesOf = async (node: SkeinNode) => {
  const { tasks } = await node.space('fleet').tasks.list()
  return Object.fromEntries(tasks.map(({ id, state }) => [id, state]))
}

test('[TA25] both sides of a cut add the same run, and it is one task when they meet', async () => {
  const fleet = fleetAt('2026-03-30T06:59:47Z')
  const [ann, bob] = [await fleet.open(), await fleet.open()]
  const { world, report } = reportOf(ann)
  await world.every(weekdays, berlin, report, 'sales')
  await bob.synced()
  expect(await bob.space('fleet').tasks.get('report/every/sales')).toMatchObject({
    state: 'waiting',
    input: 'sales',
    says: 'It runs at the times 0 9 * * 1-5 in Europe/Berlin, next at 2026-03-30T07:00Z.',
    waitsUntil: Date.parse('2026-03-30T07:00Z'),
  })
  fleet.cut()
  hurry(fleet)
  const run = 'report/every/sales/2026-03-30T07:00Z'
  for (const node of [ann, bob]) {
    await expect.poll(() => statesOf(node)).toMatchObject({ [run]: 'ready' })
  }
  expect(await report.next({ waitMs: 20_000 })).toMatchObject({ id: run, input: 'sales' })
  fleet.join()
  await expect.poll(() => statesOf(bob)).toMatchObject({ [run]: 'running' })
  expect(await statesOf(ann)).toEqual({ 'report/every/sales': 'waiting', [run]: 'running' })
})

test('[TA25] with an arbiter, one side of a cut does the run', async () => {
  const fleet = fleetAt('2026-03-30T06:59:47Z', memoryArbiter())
  const nodes = [await fleet.open(), await fleet.open()] as const
  const { world, report } = reportOf(nodes[0])
  await world.every(weekdays, berlin, report, 'sales')
  await nodes[1].synced()
  fleet.cut()
  hurry(fleet)
  const stop = new AbortController()
  const other = reportOf(nodes[1]).report
  const taking = [report, other].map((one) => one.next({ waitMs: 30_000, signal: stop.signal }))
  await Promise.race(taking)
  // The other node has its own task of the run by now, and asks the arbiter.
  await sleep(3_000)
  stop.abort()
  const taken = await Promise.all(taking)
  expect(taken.filter((attempt) => attempt !== undefined)).toHaveLength(1)
  fleet.join()
})

test('[TA26] after a pause the last missed run is done, or all, or none', async () => {
  const fleet = fleetAt('2026-03-30T08:00Z')
  const node = await fleet.open()
  const { world, report } = reportOf(node)
  for (const missed of ['last', 'all', 'none'] as const) {
    await world.every(weekdays, { ...berlin, missed }, report, missed)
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
    'report/every/last/2026-04-02T07:00Z': 'dropped',
    'report/every/last/2026-04-03T07:00Z': 'ready',
  })
})

test('[TA27] the program with the highest version sets the schedule, and somebody can end it', async () => {
  const node = await fleetAt('2026-03-30T08:00Z').open()
  const [old, now] = [reportOf(node, 1), reportOf(node, 2)]
  const next = async () => (await node.space('fleet').tasks.get('report/every/sales'))?.waitsUntil
  await old.world.every(weekdays, berlin, old.report, 'sales')
  await expect(old.world.every('0 8 * * *', berlin, old.report, 'sales')).rejects.toThrow('raise the version')
  await now.world.every('0 8 * * *', berlin, now.report, 'sales')
  await old.world.every(weekdays, berlin, old.report, 'sales')
  expect(await next()).toBe(Date.parse('2026-03-31T06:00Z'))
  await node.space('fleet').tasks.answer('report/every/sales', 'drop')
  await now.world.every('0 8 * * *', berlin, now.report, 'sales')
  expect(await next()).toBeUndefined()
})

test('[TA25] a schedule is no step of a workflow', async () => {
  const { tasks } = (await fleetAt('2026-03-30T06:59:57Z').open()).space('fleet')
  const workflow = await tasks.begin('close/1', { input: 1 })
  const step = { for: { id: 'close/1', attempt: workflow?.attempt ?? '' } }
  await expect(tasks.add('report/1', { input: 1, every: { cron: weekdays } }, step)).rejects.toThrow('is a schedule')
})
