/** Workers on simulated nodes share a queue, and are judged by their ledger of starts. */
import { expect, test } from 'vitest'
import type { NewTask } from '../../../src/tasks/task-spec.ts'
import { simulateTurn } from '../../../packages/testing/sim/conditional-writes.ts'
import { completeScenario, type ScenarioSpec } from '../../../packages/testing/sim/scenario-defaults.ts'
import { runScenario } from '../../../packages/testing/sim/simulation.ts'
import { sample, sized } from '../../support/random-runs.ts'
import type { DispatcherDriver } from '../dispatcher-driver.ts'
import { taskOf } from '../entries.ts'
import { TaskFleet } from './task-fleet.ts'

/** By then, the nodes have met and their dispatchers have caught up. */
const startMs = 12_000
const leaseMs = 3_000

interface Start {
  readonly id: string
  readonly node: number
  readonly atMs: number
}

function range(length: number, from = 0): number[] {
  return Array.from({ length }, (_, at) => from + at)
}

/** Calls `script` at `startMs`, and lets the fleet run for `forMs`. */
function simulate(
  spec: ScenarioSpec,
  forMs: number,
  script: (...drivers: [DispatcherDriver, ...DispatcherDriver[]]) => void,
): void {
  const { violations } = runScenario(completeScenario({ actions: [], faultsMs: startMs + forMs, ...spec }), {
    checkers: [
      (context) => {
        const fleet = new TaskFleet(context)
        context.plan(startMs - 4_000, () => fleet.start())
        context.plan(startMs, () => script(...(fleet.drivers as [DispatcherDriver])))
        return fleet
      },
    ],
  })
  expect(violations).toEqual([])
}

function add(driver: DispatcherDriver, id: string, task: NewTask = { input: null }): void {
  driver.perform(driver.dispatcher.add(driver.writing('planner'), id, task, {}))
}

/** Runs one worker. The first attempt at a task whose id ends in `fails` or `dies` does so. */
function work(driver: DispatcherDriver, workMs: number, ledger: Start[]): void {
  const { dispatcher, host, stage } = driver
  const space = driver.writing(`worker-${host.index}`)
  const again = (): void => work(driver, workMs, ledger)
  driver.perform(dispatcher.next(space, ['fix'], { waitMs: 5_000, leaseMs }), (task) => {
    if (task === undefined) return again()
    const { id, attempt, fence } = task
    ledger.push({ id, node: host.index, atMs: stage.context.now - startMs })
    if (fence === 1 && id.endsWith('dies')) return again()
    const outcome = fence === 1 && id.endsWith('fails') ? { error: 'by design' } : { result: null }
    driver.after(workMs, () => driver.perform(dispatcher.finish(space, id, attempt, outcome), again))
  })
}

/** Half of the tasks trickle in while workers are idle, and the rest arrive as a backlog. */
function expectOneStartEach(hosts: number, jobs: number, roundTripMs: number, tasks: number): void {
  const leaves = range(jobs, hosts)
  const latencyMs = [Math.ceil(0.4 * roundTripMs), roundTripMs / 2] as const
  const ids = range(tasks).map((at) => `fix/${at}-${['fails', 'dies'][at % 10] ?? 'succeeds'}`)
  const ledger: Start[] = []
  const spec = { seed: roundTripMs, nodes: hosts + jobs, leaves, diskless: leaves, latencyMs }
  simulate(spec, 20_000 + 150 * tasks, (...drivers) => {
    for (const driver of drivers) work(driver, 50, ledger)
    for (const [at, id] of ids.entries()) {
      const planner = drivers[at % drivers.length] as DispatcherDriver
      planner.after(100 * Math.min(at, tasks / 2), () => add(planner, id))
    }
  })
  const expected = ids.flatMap((id) => (id.endsWith('succeeds') ? [id] : [id, id]))
  expect(ledger.map(({ id }) => id).sort()).toEqual(expected.sort())
  expect(ledger.some(({ node }) => leaves.includes(node))).toBe(true)
}

test('[OW18] distant hosts and jobs start each task once, and once more after a failure or an expired lease', () => {
  expectOneStartEach(3, 3, 300, 20)
})

const roundTripsMs = sample([300, 2, 30, 80, 150], 1)

test.for(roundTripsMs)('[OW18] so do 3 hosts and 6 jobs, %i ms apart', { tags: 'nightly' }, (ms) => {
  expectOneStartEach(3, 6, ms, sized(60, 400))
})

test.for(roundTripsMs)('[OW18] so do 36 hosts and 4 jobs, %i ms apart', { tags: 'nightly' }, (ms) => {
  expectOneStartEach(36, 4, ms, sized(40, 400))
})

// One of the three is the home.
test.each([0, 1, 2])('[OW18] the loss of node %i delays taking a task no longer than a conditional write', (lost) => {
  const ledger: Start[] = []
  let writtenMs = NaN
  const actions = [{ kind: 'freeze', node: lost, at: startMs + 990 }] as const
  simulate({ latencyMs: [15, 15], actions }, 5_000, (...drivers) => {
    const driver = drivers[(lost + 1) % drivers.length] as DispatcherDriver
    const { context } = driver.stage
    add(driver, 'fix/1')
    driver.after(1_000, () => {
      work(driver, 0, ledger)
      const update = { operations: [], versions: undefined, announced: ['card'], agent: 'ann' }
      simulateTurn(context, driver.host, driver.space, update, () => {
        writtenMs = context.now - startMs
        return false
      })
    })
  })
  // The simulated driver polls every 20 ms for the attempt to be stored.
  expect(ledger[0]?.atMs).toBeLessThanOrEqual(writtenMs + 20)
})

/** Returns the time that a worker needs for each empty task of a backlog. Storing its start and end takes 40 ms. */
function msPerTask(nodes: number, workers: readonly number[], roundTripMs: number): number {
  const [tasks, intervalMs] = [90, 250]
  const filledMs = tasks * intervalMs + 1_000
  const ledger: Start[] = []
  simulate({ nodes, latencyMs: [roundTripMs / 2, roundTripMs / 2] }, filledMs + 5_000, (...drivers) => {
    // A backlog that has grown slowly is in the same order on all nodes.
    for (const at of range(tasks)) drivers[0].after(at * intervalMs, () => add(drivers[0], `fix/${at}`))
    for (const driver of drivers.filter((_, at) => workers.includes(at)))
      driver.after(filledMs, () => work(driver, 0, ledger))
  })
  expect(ledger).toHaveLength(tasks)
  return (((ledger.at(-1)?.atMs ?? NaN) - filledMs) * workers.length) / tasks
}

test('quick workers do not wait a round trip for each task', { tags: 'nightly' }, () => {
  expect(Math.max(msPerTask(2, [0], 60), msPerTask(2, [1], 60))).toBeLessThan(50)
})

test('workers that serve the shares of other nodes do not keep racing for the same task', { tags: 'nightly' }, () => {
  expect(msPerTask(8, [4, 5, 6, 7], 10)).toBeLessThan(80)
})

test('[TA3] a worker does not get a task if a rival that had no turn holds it once the attempt is stored', () => {
  const ledger: Start[] = []
  simulate({ nodes: 1 }, 1_000, (driver) => {
    add(driver, 'fix/1')
    work(driver, 0, ledger)
    const start = [{ by: 'rival', at: driver.host.nowMs, leaseMs }]
    driver.transact('rival', (tx) => tx.record('.skein/task/fix/1').set({ attempts: { '1-zz': { start } } }))
  })
  expect(ledger).toEqual([])
})

test.each([
  ['an effect without an idempotency key', 'mail/1', { effect: {} }],
  ['a system task', 'skein:sweep/1', {}],
  ['a system effect with an idempotency key', 'skein:repair/1', { effect: { idempotencyWindowMs: 60_000 } }],
])('[TA3] %s reaches its worker only once all nodes have the attempt', (_, id, settings) => {
  let attempts: (number | undefined)[] = []
  simulate({ latencyMs: [100, 100] }, 3_000, (...drivers) => {
    const [driver] = drivers
    const begin = driver.dispatcher.begin(driver.writing('ann'), id, { input: null, ...settings }, {})
    driver.perform(begin, () => {
      attempts = drivers.map(({ space }) => taskOf(space, `.skein/task/${id}`)?.attempts.length)
    })
  })
  expect(attempts).toEqual([1, 1, 1])
})

test('[TA20] tasks that cannot be paid for take no turn, and so do not hold up those behind them', () => {
  for (const node of [0, 1]) {
    const ledger: Start[] = []
    simulate({ nodes: 2, latencyMs: [50, 50] }, 2_000, (...drivers) => {
      const driver = drivers[node] as DispatcherDriver
      const unpaid = { input: null, priority: 0, spend: { budget: 'empty', amount: 1 } }
      for (const at of range(30)) add(driver, `fix/${at}`, unpaid)
      add(driver, 'fix/free')
      driver.after(1_000, () => work(driver, 0, ledger))
    })
    expect(ledger.map(({ id }) => id)).toEqual(['fix/free'])
  }
})
