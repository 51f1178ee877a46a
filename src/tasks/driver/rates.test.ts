import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { createWorker } from '../../../packages/worker/index.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../open/open.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'

const fleetAt = (start: string) => new Fleet(start, { network: new MemoryNetwork(), openStore: openMemoryStore })

const rate = { limit: 6, perMs: 1_500 }
/** A window that is longer than a node's startup. */
const killed = { limit: 3, perMs: 6_000 }

/** Starts tasks as fast as the rate limit allows, until the signal aborts. */
function work(node: SkeinNode, signal: AbortSignal): Promise<void> {
  const worker = createWorker(node.space('shop'))
  worker.task('pay', { key: String, run: () => null, rate })
  return worker.work({ concurrency: 4, signal })
}

/** Returns the start times of all attempts, on the test's shared clock. */
async function begun(node: SkeinNode): Promise<readonly number[]> {
  const { tasks } = await node.space('shop').tasks.list({ limit: 1_000 })
  return tasks.flatMap(({ attempts }) => attempts.map(({ at }) => at)).sort((a, b) => a - b)
}

function maxWithin(times: readonly number[], ms: number): number {
  return Math.max(...times.map((from) => times.filter((at) => at >= from && at < from + ms - 5).length))
}

test("[TA28] the fleet reaches a task's rate limit but never exceeds it, even during a partition", async () => {
  const fleet = fleetAt('2026-03-30T08:00Z')
  const nodes = [await fleet.open(), await fleet.open()]
  const [ann, bob] = nodes as [SkeinNode, SkeinNode]
  for (let at = 0; at < 80; at++) await ann.space('shop').tasks.add(`pay/${at}`, { input: at })
  await bob.synced()
  const stop = new AbortController()
  const working = nodes.map((node) => work(node, stop.signal))
  await expect.poll(async () => (await begun(ann)).length).toBeGreaterThan(2 * rate.limit)
  // A busy machine may need more windows to fill one.
  await expect.poll(async () => maxWithin(await begun(ann), rate.perMs)).toBeGreaterThanOrEqual(rate.limit)
  const summary = async () => (await ann.space('shop').tasks.list({ state: 'waiting' })).tasks[0]?.summary
  await expect.poll(summary).toBe('Postponed: the fleet-wide rate limit is 6 attempts per 1.5 s.')
  fleet.partition()
  const counted = async (): Promise<number> => (await begun(ann)).length + (await begun(bob)).length
  const before = await counted()
  await expect.poll(counted).toBeGreaterThanOrEqual(before + 2 * rate.limit)
  fleet.heal()
  await ann.synced()
  const healed = (await begun(ann)).length
  await expect.poll(async () => (await begun(ann)).length).toBeGreaterThanOrEqual(healed + rate.limit)
  stop.abort()
  await Promise.all(working)
  await ann.synced()
  const times = await begun(ann)
  expect(maxWithin(times, rate.perMs)).toBe(rate.limit)
})

/** Embeds a node, starts as many tasks as the limit allows, and prints a line. */
const program = `
import { openNode } from '${new URL('../../open/open.ts', import.meta.url).href}'

const node = await openNode({ dir: process.argv[1], agent: 'ann' })
const space = node.space('shop')
await space.record('rate/pay').set(${JSON.stringify(killed)}).durable
for (let at = 0; at < 9; at++) await space.tasks.add('pay/' + at, { input: at })
while ((await space.tasks.next(['pay'])) !== undefined);
console.log('full')
setInterval(() => undefined, 1_000)
`

test('[TA28] a node that was killed still respects the limit after its restart', async () => {
  await using folder = await temporaryDir()
  const args = ['--input-type=module', '--eval', program, '--', folder.path('data')]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  await once(child.stdout, 'data')
  child.kill('SIGKILL')
  await once(child, 'exit')
  const node = await openNode({ dir: folder.path('data'), agent: 'ann' })
  onTestFinished(() => node.close())
  const { tasks } = node.space('shop')
  for (let count = 0; count < killed.limit; count++) {
    expect(await tasks.next(['pay'], { waitMs: 15_000 })).toBeDefined()
  }
  const times = await begun(node)
  expect(times).toHaveLength(2 * killed.limit)
  expect(maxWithin(times, killed.perMs)).toBe(killed.limit)
})

test('[TA28] a node that restarts alone does not grant itself rights that other nodes hold', async () => {
  await using folder = await temporaryDir()
  const bob = await openNode({ dir: folder.path('bob'), listen: 'ws://127.0.0.1:0' })
  const open = (join: readonly string[]) => openNode({ dir: folder.path('data'), agent: 'ann', join })
  const before = await open(bob.status().addresses)
  // No reservation expires during the test.
  await before.space('shop').record('rate/pay').set({ limit: killed.limit, perMs: 3_600_000 }).durable
  for (let at = 0; at < 9; at++) await before.space('shop').tasks.add(`pay/${at}`, { input: at })
  expect(await before.space('shop').tasks.next(['pay'], { waitMs: 15_000 })).toBeDefined()
  await bob.synced()
  // Closing hands the node's rights to the other node.
  await before.close()
  await bob.close()
  const after = await open([])
  onTestFinished(() => after.close())
  expect(await after.space('shop').tasks.next(['pay'], { waitMs: 1_000 })).toBeUndefined()
  expect(after.space('shop').budget('.skein/rate/pay').get().value.granted).toBe(killed.limit)
})
