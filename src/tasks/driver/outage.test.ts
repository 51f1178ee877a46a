// @module-tag nightly
/** How whole nodes share a backlog through an outage, in virtual time. */
import { afterEach, beforeAll, beforeEach, expect, test, vi } from 'vitest'
import { MemoryNetwork } from '../../../packages/testing/cluster/memory-network.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openComposed } from '../../open/features.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { openNode } from '../../open/open.ts'
import { taskMetrics } from '../operations/task-metrics.ts'
import { TaskIndex } from '../task-index.ts'
import { taskRow } from '../views.ts'

vi.mock('node:timers/promises', async (original) => ({
  ...(await original()),
  setTimeout: (ms: number) => new Promise((resolve) => setTimeout(resolve, ms)),
}))

const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms)

/** Lets time pass until the promise settles. */
async function settled<T>(promise: Promise<T>): Promise<T> {
  const pending = Symbol('pending')
  while ((await Promise.race([promise, Promise.resolve(pending)])) === pending) await pass(10)
  return promise
}

class Fleet {
  readonly nodes: SkeinNode[] = []
  /** The id of the task of each run, in the order of their starts. */
  readonly runs: string[] = []
  readonly #network = new MemoryNetwork()
  readonly #stop = new AbortController()
  #idCount = 0

  async join(count: number, aheadMs = 0): Promise<void> {
    for (let left = count; left > 0; left--) {
      const index = this.nodes.length
      const opening = openComposed({
        store: openMemoryStore(),
        agent: `agent-${index}`,
        durability: 'memory',
        retention: { retentionMs: 1e12, retentionBytes: 1e12 },
        cacheBytes: 1e7,
        randomId: () => digestOf(this.#idCount++).slice(0, 16),
        now: () => Date.now() + aheadMs,
        network: {
          transports: [this.#network.transport({ address: `memory:${index}` })],
          join: this.nodes.map((_, other) => `memory:${other}`),
          zone: '',
          fleet: 'f1ee7f1ee7f1ee70',
          holds: () => true,
        },
      })
      this.nodes.push(await settled(opening))
      await pass(2_000)
      await settled(this.space(index).tasks.next(['other']))
    }
  }

  space(index: number) {
    return (this.nodes[index] as SkeinNode).space('repo')
  }

  async add(prefix: string, count: number, settings: object = {}): Promise<void> {
    const add = (_: unknown, at: number) => this.space(0).tasks.add(`fix/${prefix}${at}`, { input: at, ...settings })
    await settled(Promise.all(Array.from({ length: count }, add)))
    await pass(1_000)
  }

  /** Starts a worker that needs `durationMs` for each task. */
  work(index: number, durationMs: number): void {
    const { signal } = this.#stop
    const loop = async (): Promise<void> => {
      while (!signal.aborted) {
        const task = await this.space(index).tasks.next(['fix'], { waitMs: 5_000, signal })
        if (task === undefined) continue
        this.runs.push(task.id)
        await new Promise((resolve) => setTimeout(resolve, durationMs))
        await this.space(index)
          .tasks.finish(task.id, task.attempt, { result: index })
          .catch(() => undefined)
      }
    }
    loop().catch(() => undefined)
  }

  /** `sides` has the side of each node. Without any, the network is healed. */
  partition(...sides: readonly number[]): void {
    for (const from of this.nodes.keys()) {
      for (const to of this.nodes.keys())
        this.#network.set(from, to, { partition: sides[from] === sides[to] ? 'none' : 'blackhole' })
    }
  }

  get repeated(): readonly string[] {
    return this.runs.filter((id, at) => this.runs.indexOf(id) < at)
  }

  async close(): Promise<void> {
    this.#stop.abort()
    this.partition()
    await settled(Promise.allSettled(this.nodes.map((node) => node.close())))
  }
}

let fleet: Fleet

// Nodes load modules on first use, and virtual time must not race ahead meanwhile.
beforeAll(async () => {
  await using node = await openNode({ memory: true })
  await node.space('repo').tasks.list()
})

beforeEach(() => {
  vi.useFakeTimers({
    toFake: [
      'setTimeout',
      'clearTimeout',
      'setInterval',
      'clearInterval',
      'setImmediate',
      'clearImmediate',
      'Date',
      'performance',
    ],
  })
  fleet = new Fleet()
})

afterEach(async () => {
  await fleet.close()
  vi.useRealTimers()
})

test.each([
  ['two', [0, 1, 1]],
  ['three', [0, 1, 2]],
])(
  '[TA10] with a backlog on %s sides, a 30 s outage repeats only tasks that were in flight',

  async (_, sides) => {
    await fleet.join(3)
    await fleet.add('early-', 120)
    // These become ready when each side has declared the others dead.
    await fleet.add('urgent-', 15, { priority: 0, notBefore: Date.now() + 27_000 })
    await fleet.add('late-', 60)
    for (const index of sides.keys()) fleet.work(index, 1_000)
    await pass(2_500)
    const inFlight = fleet.runs.slice(-sides.length)
    fleet.partition(...sides)
    await pass(22_000)
    expect([...(fleet.nodes[0] as SkeinNode).machine.membership.members()].map(({ state }) => state)).toEqual([
      'dead',
      'dead',
    ])
    await pass(8_000)
    expect(fleet.runs.length).toBeGreaterThan(70)
    fleet.partition()
    await pass(50_000)
    expect(new Set(fleet.runs).size).toBe(195)
    expect(fleet.repeated.filter((id) => !inFlight.includes(id))).toEqual([])
  },
)

/** Adds tasks each second, whose ids begin with that second. */
async function produce(seconds: number, perSecond: number): Promise<void> {
  for (let second = 0; second < seconds; second++) await fleet.add(`${second}-`, perSecond)
}

/** Returns how many tasks have begun of those that `produce` added in its first seconds. */
function runsOfFirst(seconds: number): number {
  return new Set(fleet.runs.filter((id) => Number.parseInt(id.slice('fix/'.length)) < seconds)).size
}

/** Cuts the network for 30 s, and returns the tasks that began twice although they were not in flight. */
async function repeatsOfOutage(sides: readonly number[]): Promise<readonly string[]> {
  const inFlight = fleet.runs.slice(-sides.length)
  const runsBefore = fleet.runs.length
  fleet.partition(...sides)
  await pass(30_000)
  expect(fleet.runs.length - runsBefore).toBeGreaterThan(25)
  fleet.partition()
  await pass(5_000)
  return fleet.repeated.filter((id) => !inFlight.includes(id))
}

test('[TA10] under a growing backlog, the share of a node without workers is taken in order', async () => {
  await fleet.join(2)
  fleet.work(1, 250)
  await produce(8, 10)
  expect(runsOfFirst(2)).toBe(20)
})

test('[TA10] so it is in a backlog that was there before the workers', async () => {
  await fleet.join(2)
  await produce(10, 10)
  fleet.work(1, 1_000)
  await pass(30_000)
  expect(runsOfFirst(2)).toBe(20)
})

test.each([[[0, 0, 1]], [[0, 1, 2]]])(
  '[TA10] two hosts divide the share of a producer, and repeat none of it on the sides %j',

  async (sides) => {
    await fleet.join(3)
    for (const index of [1, 2]) fleet.work(index, 1_000)
    await produce(35, 6)
    expect(runsOfFirst(8)).toBe(48)
    expect(await repeatsOfOutage(sides)).toEqual([])
  },
)

test('[TA10] a slow host keeps only what it will reach within a minute, and an outage repeats none of that', async () => {
  await fleet.join(3)
  fleet.work(1, 700)
  fleet.work(2, 10_000)
  await produce(70, 4)
  expect(runsOfFirst(20)).toBeGreaterThanOrEqual(80 - 7)
  expect(await repeatsOfOutage([0, 0, 1])).toEqual([])
})

test('[TA10] a node that has been dead for five minutes gets no share of new tasks', async () => {
  await fleet.join(2)
  await fleet.add('first', 1)
  fleet.partition(0, 1)
  await pass(330_000)
  fleet.work(0, 250)
  await produce(8, 10)
  expect(runsOfFirst(2)).toBe(20)
})

test('[TA10] a side that has finished its share takes the other share from its end', async () => {
  await fleet.join(2)
  await fleet.add('', 100)
  fleet.partition(0, 1)
  fleet.work(0, 400)
  fleet.work(1, 2_000)
  await pass(30_000)
  expect(fleet.runs.length).toBeGreaterThan(75)
  expect(fleet.repeated).toEqual([])
})

test('[TA10] so it does after more than five minutes', async () => {
  await fleet.join(2)
  await fleet.add('', 100)
  fleet.partition(0, 1)
  fleet.work(0, 6_000)
  fleet.work(1, 25_000)
  await pass(420_000)
  expect(fleet.runs.length).toBeGreaterThan(75)
  expect(fleet.repeated).toEqual([])
})

test('[TA10] a node that joins gets its share of the tasks that were ready before', async () => {
  await fleet.join(1)
  await fleet.add('', 60)
  await fleet.join(1)
  await pass(1_000)
  fleet.partition(0, 1)
  for (const index of [0, 1]) fleet.work(index, 1_000)
  await pass(15_000)
  expect(fleet.runs.length).toBeGreaterThan(20)
  expect(fleet.repeated).toEqual([])
})

test("[TA10] the urgent tasks of a dead node's share wait for under a minute, not for the backlog", async () => {
  await fleet.join(2)
  await fleet.add('', 100)
  await fleet.add('urgent-', 8, { priority: 0 })
  fleet.partition(0, 1)
  await pass(20_000)
  fleet.work(0, 2_000)
  const urgentRuns = () => fleet.runs.filter((id) => id.includes('urgent')).length
  await pass(14_000)
  expect(urgentRuns()).toBeLessThan(8)
  await pass(26_000)
  expect(urgentRuns()).toBe(8)
})

test('a finished task that is still indexed as ready, as during a snapshot merge, is picked only once', async () => {
  await fleet.join(2)
  await fleet.add('', 1)
  const unindexed = vi.spyOn(TaskIndex.prototype, 'changed').mockReturnValue()
  const { tasks } = fleet.space(0)
  const task = await settled(tasks.next(['fix']))
  await settled(tasks.finish('fix/0', task?.attempt ?? '', { result: 0 }))
  await pass(1_000)
  unindexed.mockRestore()

  const { reserve } = TaskIndex.prototype as { reserve: (key: string) => boolean }
  let picks = 0
  using _counted = vi.spyOn(TaskIndex.prototype, 'reserve').mockImplementation(function (this: TaskIndex, key) {
    if (++picks > 10) throw new Error('the dispatcher keeps picking the task')
    return reserve.call(this, key)
  })
  expect(await settled(fleet.space(1).tasks.next(['fix']))).toBeUndefined()
  expect(picks).toBe(1)
})

const repeatedTasks = (node: SkeinNode) => taskMetrics.find(({ name }) => name === 'repeated_tasks')?.read(node)

test.each([0, 5_000])(
  '[TA7] a task that both sides finish says so, and its result agrees with its writes, at a skew of %i ms',
  async (skewMs) => {
    await fleet.join(1)
    await fleet.join(1, skewMs)
    await fleet.add('', 8)
    fleet.partition(0, 1)
    const take = (side: number, id: string) => fleet.space(side).tasks.next(['fix'], { id })
    const ids = Array.from({ length: 8 }, (_, at) => `fix/${at}`)
    const taken = await settled(Promise.all(ids.map((id) => Promise.all([take(0, id), take(1, id)]))))
    for (const [at, id] of ids.entries()) {
      for (const side of [at % 2, 1 - (at % 2)]) {
        const attempt = taken[at]?.[side]?.attempt ?? ''
        void fleet.space(side).tasks.finish(id, attempt, { result: side }, (tx) => tx.record(id).set({ side }))
        // Half of the tasks end in the same millisecond on both sides.
        await pass(at < 4 ? 0 : 10)
      }
    }
    fleet.partition()
    await pass(3_000)
    for (const node of fleet.nodes) {
      const space = node.space('repo')
      const { tasks } = await settled(space.tasks.list())
      expect(tasks.map(({ result }) => ({ side: result }))).toEqual(ids.map((id) => space.record(id).get().value))
      for (const task of tasks) {
        const summary = `It ran 2 times. The result is from agent-${Number(task.result)}.`
        expect(taskRow('repo', task)).toMatchObject({ state: { label: 'Done, repeated' }, summary })
        expect(new Set(task.attempts.map(({ result }) => result))).toEqual(new Set([0, 1]))
      }
      expect(repeatedTasks(node)).toEqual([[{ name: 'fix' }, 8]])
    }
  },
)

test('[TA7] a lost attempt counts as a run, and a failed one does not', async () => {
  await fleet.join(1)
  await fleet.add('', 2, { leaseMs: 2_000 })
  const { tasks } = fleet.space(0)
  await settled(tasks.next(['fix']))
  const failing = await settled(tasks.next(['fix']))
  await settled(tasks.finish('fix/1', failing?.attempt ?? '', { error: 'no' }))
  fleet.work(0, 10)
  await pass(5_000)
  const listed = (await settled(tasks.list())).tasks
  expect(listed.map(({ state, runs }) => [state, runs])).toEqual([
    ['done', 2],
    ['done', undefined],
  ])
  expect(fleet.nodes.map(repeatedTasks)).toEqual([[[{ name: 'fix' }, 1]]])
})
