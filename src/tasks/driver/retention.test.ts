/**
 * Finished tasks are deleted after 30 days, and those with a receipt after years. A wrong clock must not delete them
 * early.
 */
import { randomBytes } from 'node:crypto'
import { expect, onTestFinished, test, vi } from 'vitest'
import { keyOfTask } from '../../base/reserved-keys.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openComposed } from '../../open/features.ts'
import { dispatchersTicked } from '../../../test/support/node/tasks/ticks.test-kit.ts'
import { TaskDispatcher } from '../dispatcher/task-dispatcher.ts'

const dayMs = 86_400_000
const clock = vi.hoisted(() => ({ passedMs: 0 }))
vi.mock('../../node/driver/suspend-aware-clock.ts', () => ({ monotonicMs: () => performance.now() + clock.passedMs }))

interface Host {
  readonly node: SkeinNode
  /** How far its wall clock is ahead. */
  aheadMs: number
}

async function open(network: MemoryNetwork, address: string, join: readonly string[] = []): Promise<Host> {
  const host = { aheadMs: 0 }
  const node = await openComposed({
    store: openMemoryStore(),
    agent: 'ann',
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    randomId: () => randomBytes(8).toString('hex'),
    now: () => Date.now() + host.aheadMs,
    network: {
      transports: [network.transport({ address })],
      join,
      zone: '',
      fleet: 'f1ee7f1ee7f1ee70',
      holds: () => true,
    },
  })
  onTestFinished(() => node.close())
  return Object.assign(host, { node })
}

async function finish({ node }: Host, id: string, receipt?: string): Promise<void> {
  const { tasks } = node.space('shop')
  await tasks.add(id, { input: 9, ...(receipt && { effect: {} }) })
  const taken = await tasks.next([id.slice(0, id.indexOf('/'))])
  await tasks.finish(id, taken?.attempt ?? '', { result: null, ...(receipt && { receipt }) })
}

/**
 * Advances time so that the node rescans its tasks and then deletes the expired ones. `between` runs between the two.
 */
async function aDayLater(between: () => void = () => undefined): Promise<void> {
  using scansBegun = vi.spyOn(TaskDispatcher.prototype, 'load')
  using scansEnded = vi.spyOn(TaskDispatcher.prototype, 'hasLoaded')
  clock.passedMs += dayMs + 1
  await dispatchersTicked()
  await expect.poll(() => scansEnded.mock.calls.length).toBeGreaterThanOrEqual(scansBegun.mock.calls.length)
  between()
  clock.passedMs += 61_000
  await dispatchersTicked()
}

const isKnown = async ({ node }: Host, id = 'report/9'): Promise<boolean> =>
  (await node.space('shop').tasks.get(id)) !== undefined

test(
  '[TA19] a clock that jumps 40 days ahead briefly deletes no task, whereas 40 real days delete those without a receipt',
  { tags: 'nightly' },
  async () => {
    const host = await open(new MemoryNetwork(), 'memory:a')
    await finish(host, 'report/9')
    await finish(host, 'refund/9', 're_1')
    host.aheadMs = 40 * dayMs
    await aDayLater(() => (host.aheadMs = 0))
    expect(await isKnown(host)).toBe(true)
    host.aheadMs = 40 * dayMs
    await aDayLater()
    const isDeleted = async (): Promise<boolean> => {
      // The node waits a minute after the scan, and the scan may take a while.
      clock.passedMs += 61_000
      return !(await isKnown(host))
    }
    await expect.poll(isDeleted).toBe(true)
    expect(await isKnown(host, 'refund/9')).toBe(true)
  },
)

test(
  '[TA19] a node deletes no task if its peers contradict its clock or are unreachable',
  { tags: 'nightly' },
  async () => {
    const network = new MemoryNetwork()
    const right = await open(network, 'memory:right')
    await finish(right, 'report/9')
    const wrong = await open(network, 'memory:wrong', ['memory:right'])
    await wrong.node.synced({ peers: 1 })
    expect(await isKnown(wrong)).toBe(true)
    wrong.aheadMs = 40 * dayMs
    await aDayLater()
    expect(await isKnown(wrong)).toBe(true)
    await right.node.close()
    await aDayLater()
    expect(await isKnown(wrong)).toBe(true)
  },
)

test('[TA19] a task that a worker finished while its clock was 40 days behind is retained', async () => {
  const network = new MemoryNetwork()
  const host = await open(network, 'memory:a')
  await host.node.space('shop').register('k').set(1).durable
  host.aheadMs = -40 * dayMs
  await finish(host, 'report/9')
  host.aheadMs = 0
  await aDayLater()
  expect(await isKnown(host)).toBe(true)
})

test('a step that an operator kept is not undone once the dropped compensation has been deleted', async () => {
  const { node } = await open(new MemoryNetwork(), 'memory:a')
  const { tasks } = node.space('shop')
  await tasks.add('flow/1', { input: 1 })
  const flow = (await tasks.next(['flow']))!
  await tasks.add('label/1', { input: 1, effect: {}, undo: true }, { for: { id: flow.id, attempt: flow.attempt } })
  const label = (await tasks.next(['label']))!
  await tasks.finish(label.id, label.attempt, { result: null, receipt: 'l-1' })
  await tasks.decide(flow.id, 'drop')
  const compensation = (await tasks.next(['flow:undo']))!
  await tasks.decide(compensation.id, 'drop')
  await aDayLater()
  await node.space('shop').as({ allowReserved: true }).record(keyOfTask(compensation.id)).delete()
  await aDayLater()
  expect(await tasks.get(label.id)).toMatchObject({ state: 'done' })
})

test('[TA19] an effect that was undone is kept like one that stands, so that its idempotency key is not reused', async () => {
  const host = await open(new MemoryNetwork(), 'memory:a')
  const { tasks } = host.node.space('shop')
  await tasks.add('refund/9', { input: 9, effect: {}, undo: true })
  await finish(host, 'refund/9', 're_1')
  await tasks.decide('refund/9', 'undo')
  await finish(host, 'report/9')
  host.aheadMs = 40 * dayMs
  await aDayLater()
  await expect.poll(() => ((clock.passedMs += 61_000), isKnown(host))).toBe(false)
  expect(await isKnown(host, 'refund/9')).toBe(true)
})
