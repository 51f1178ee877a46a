/** A rate limit that is changed, in the code of a worker or by an operator. */
import { expect, test, vi } from 'vitest'
import { createWorker } from '../../../packages/worker/index.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openMemoryStore } from '../../store/memory-store.ts'

const newFleet = () => new Fleet('2026-03-30T08:00Z', { network: new MemoryNetwork(), openStore: openMemoryStore })

/** No reservation expires during a test. */
const perMs = 3_600_000

const limitOf = (node: SkeinNode) => node.space('shop').record('rate/mail')
const rightsOf = (node: SkeinNode) => node.space('shop').budget('.skein/rate/mail').get().value

let mails = 0

/** Adds `count` tasks, and starts them until the limit refuses. Returns how many have started. */
async function start(node: SkeinNode, count: number, waitMs = 0): Promise<number> {
  const { tasks } = node.space('shop')
  for (let started = 0; started < count; started++) {
    const id = `mail/${++mails}`
    await tasks.add(id, { input: null })
    if ((await tasks.next(['mail'], { id, waitMs })) === undefined) return started
  }
  return count
}

/** Runs one task in a release of the worker. */
function release(node: SkeinNode, version: number, limit: number): Promise<unknown> {
  const worker = createWorker(node.space('shop'))
  return worker.task('mail', { key: String, version, rate: { limit, perMs }, run: () => null })(++mails)
}

test('[TA28] every node that knows a lowered limit keeps it, even in a partition', async () => {
  const fleet = newFleet()
  const nodes = [await fleet.open(), await fleet.open(), await fleet.open()] as const
  await limitOf(nodes[0]).set({ limit: 30, perMs }).durable
  for (const node of nodes) {
    await node.synced()
    expect(await start(node, 1, 20_000)).toBe(1)
  }
  await limitOf(nodes[0]).set({ limit: 5 }).durable
  for (const node of nodes) await node.synced()
  fleet.partition()
  const started = await Promise.all(nodes.map((node) => start(node, 6, 3_000)))
  expect(started.reduce((sum, count) => sum + count)).toBeLessThanOrEqual(5)
  fleet.heal()
})

test('[TA28] a node does not reuse the rights of expired attempts beyond a lowered limit', async () => {
  const fleet = newFleet()
  const node = await fleet.open()
  await limitOf(node).set({ limit: 3, perMs }).durable
  expect(await start(node, 2)).toBe(2)
  await limitOf(node).set({ perMs: 1_000 }).durable
  expect(await start(node, 1)).toBe(1)
  await limitOf(node).set({ limit: 2, perMs }).durable
  fleet.nowMs += 1_000
  expect(await start(node, 1)).toBe(0)
})

test('[TA28] a limit of 0 starts nothing, and raising it again starts what it allows', async () => {
  const node = await newFleet().open()
  await limitOf(node).set({ limit: 5, perMs }).durable
  expect(await start(node, 1)).toBe(1)
  await limitOf(node).set({ limit: 0 }).durable
  expect(await start(node, 1)).toBe(0)
  await limitOf(node).set({ limit: 3 }).durable
  expect(await start(node, 2, 20_000)).toBe(2)
  expect(rightsOf(node)).toMatchObject({ held: 3, available: 0 })
})

test('[TA28] a worker that changes its limit must raise its version, and an older one is warned', async () => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
  const node = await newFleet().open()
  await release(node, 1, 20)
  await expect(release(node, 1, 10)).rejects.toThrow("increase the task's version")
  const worker = createWorker(node.space('shop'))
  worker.task('mail', { version: 1, rate: { limit: 10, perMs }, run: () => null })
  await expect(worker.work()).rejects.toMatchObject({ code: 'idempotency_conflict' })

  // An operator's limit is no change of the code.
  await limitOf(node).set({ limit: 50 }).durable
  await release(node, 1, 20)
  expect(limitOf(node).get().value).toMatchObject({ limit: 50 })

  await release(node, 2, 10)
  expect(warn).not.toHaveBeenCalled()
  await release(node, 1, 20)
  expect(limitOf(node).get().value).toMatchObject({ limit: 10 })
  expect(warn).toHaveBeenCalledWith(expect.stringContaining('which is 10 per'), 'SkeinWarning', 'rate_not_in_force')
})

test('[TA28] a limit that 0.11 has stored cannot be told from an edited one until a worker confirms it', async () => {
  using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
  const node = await newFleet().open()
  await release(node, 0, 20)
  await limitOf(node).set({ limit: 30, perMs, version: 1 }).durable
  await release(node, 1, 10)
  expect(warn).toHaveBeenCalledOnce()
  await release(node, 1, 30)
  await expect(release(node, 1, 10)).rejects.toThrow("increase the task's version")
})
