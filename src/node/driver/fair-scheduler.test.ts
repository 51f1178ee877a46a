import { setImmediate as nextIteration } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { FairScheduler } from './fair-scheduler.ts'

/** Only `work` advances the clock, so that a host pause is not charged to any caller. */
let nowMs = 0
vi.spyOn(performance, 'now').mockImplementation(() => nowMs)
let processorMs = 0
vi.spyOn(process, 'cpuUsage').mockImplementation((before) => ({
  user: 1000 * processorMs - (before?.user ?? 0),
  system: 0,
}))

/** `waitedMs` is further time for which the process does not run. */
function work(forMs: number, waitedMs: number = 0): void {
  processorMs += forMs
  nowMs += forMs + waitedMs
}

test.for([
  { host: 'an idle host', waitedMs: 0, expected: 11 },
  { host: 'a host that gives the node a tenth of a core', waitedMs: 9, expected: 11 },
  { host: 'a host whose disk blocks each of them', waitedMs: 100, expected: 2 },
])('on $host, $expected requests of 1 ms share a tick, and so a commit', async ({ waitedMs, expected }) => {
  const scheduler = new FairScheduler()
  await scheduler.enter('writer')
  let requests = 0
  for (; scheduler.tryContinue('writer'); requests++) work(1, waitedMs)
  expect(requests).toBe(expected)
})

test('a caller with many requests does not delay another one', async () => {
  const scheduler = new FairScheduler()
  const order: string[] = []
  const enter = async (caller: string, forMs: number): Promise<void> => {
    await scheduler.enter(caller)
    order.push(caller)
    work(forMs)
  }
  const greedy = Array.from({ length: 8 }, () => enter('greedy', 25))
  await Promise.all(Array.from({ length: 3 }, () => enter('modest', 1)))
  // The greedy caller is descheduled after each long step.
  expect(order.filter((caller) => caller === 'greedy').length).toBeLessThan(4)
  await Promise.all(greedy)
  expect(order).toHaveLength(11)
})

test.for([
  { iterationMs: 0, expected: ['modest', 'greedy'] },
  { iterationMs: 20, expected: ['greedy', 'modest'] },
])(
  'after a long step, eight iterations of $iterationMs ms give the order $expected',
  async ({ iterationMs, expected }) => {
    const scheduler = new FairScheduler()
    const order: string[] = []
    const enter = (caller: string): Promise<void> => scheduler.enter(caller).then(() => void order.push(caller))
    await scheduler.enter('greedy')
    work(50)
    const greedy = enter('greedy')
    // The eighth of several new connections is accepted this late.
    for (let iteration = 0; iteration < 8; iteration++) {
      await nextIteration()
      work(iterationMs)
    }
    await Promise.all([greedy, enter('modest')])
    expect(order).toEqual(expected)
  },
)

test('the waiters of one caller resume in FIFO order, with event loop ticks in between', async () => {
  const scheduler = new FairScheduler()
  const order: number[] = []
  let ticks = 0
  const tick = (): void => void (ticks++, (next = setImmediate(tick)))
  let next = setImmediate(tick)
  await Promise.all(
    Array.from({ length: 10 }, async (_, at) => {
      await scheduler.enter()
      order.push(at)
      work(12)
    }),
  )
  clearImmediate(next)
  expect(order).toEqual(Array.from({ length: 10 }, (_, at) => at))
  expect(ticks).toBeGreaterThan(7)
})

test('the waiting caller that has used the least time runs next', async () => {
  const scheduler = new FairScheduler()
  for (let at = 0; at < 3; at++) {
    await scheduler.enter('greedy')
    work(30)
  }
  const order: string[] = []
  const enter = (caller: string): Promise<void> => scheduler.enter(caller).then(() => void order.push(caller))
  await Promise.all([enter('greedy'), enter('greedy'), enter('modest')])
  expect(order).toEqual(['modest', 'greedy', 'greedy'])
})

test("the node's own work is scheduled like that of any caller", async () => {
  const scheduler = new FairScheduler()
  const order: string[] = []
  const enter = async (caller?: string): Promise<void> => {
    await scheduler.enter(caller)
    order.push(caller ?? 'node')
    work(12)
  }
  await Promise.all([...Array.from({ length: 6 }, () => enter()), enter('ada'), enter('ada')])
  expect(order.slice(0, 5).filter((caller) => caller === 'ada')).toHaveLength(2)
})

test('a caller is charged for deferred work, and a long step is reported with its operation', async () => {
  const long: unknown[] = []
  const scheduler = new FairScheduler(({ caller, operation }) => void long.push([caller, operation]))
  await scheduler.enter('writer')
  scheduler.label('transact')
  await new Promise<void>((resolve) => {
    scheduler.defer(() => {
      work(60)
      resolve()
    })
  })
  const order: string[] = []
  const enter = (caller: string): Promise<void> => scheduler.enter(caller).then(() => void order.push(caller))
  await Promise.all([enter('other'), enter('writer'), enter('writer'), enter('other')])
  expect(order).toEqual(['other', 'other', 'writer', 'writer'])
  expect(long).toEqual([['writer', 'transact']])
})
