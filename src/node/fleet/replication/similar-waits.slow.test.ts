/** What it costs when many callers wait for a member that does not answer. */
import { afterEach, expect, test, vi } from 'vitest'
import { cluster } from '../../../../packages/testing/cluster/index.ts'
import { Links } from '../../machine/links.ts'

const writes = 200
const retryIntervalMs = 300

afterEach(() => void vi.useRealTimers())

/** Returns a fleet whose node 2 is cut off, once node 1 has confirmed the writes that wait for both. */
async function stalledFleet() {
  const fleet = await cluster(3)
  const [writer] = fleet.nodes
  const counter = writer.space('s').counter('n')
  await counter.incr(1).reached()
  await fleet.partition([2])
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  const reached = Array.from({ length: writes }, () => counter.incr(1).reached({ timeoutMs: 60_000 }))
  await counter.incr(1).reached({ peers: 1 })
  return {
    fleet,
    writer,
    counter,
    async [Symbol.asyncDispose]() {
      await fleet.heal()
      try {
        await Promise.all(reached)
      } finally {
        await fleet.close()
      }
    },
  }
}

test('waiting writes repeat only a few requests, and none to members that have confirmed', async () => {
  await using stalled = await stalledFleet()
  const { fleet } = stalled
  const send = vi.spyOn(Links.prototype, 'send')
  vi.advanceTimersByTime(3 * retryIntervalMs)
  const asked = send.mock.calls.filter(([, { kind }]) => kind === 'stored-request').map(([node]) => node)
  expect(new Set(asked)).toEqual(new Set([fleet.nodes[2].id]))
  expect(asked.length).toBeLessThan(writes / 4)
})

test('the confirmations of later writes do not make the node examine every waiting write again', async () => {
  await using stalled = await stalledFleet()
  const holds = vi.spyOn(stalled.writer.machine.replicaSets, 'holds')
  for (let write = 0; write < 5; write++) await stalled.counter.incr(1).reached({ peers: 1 })
  expect(holds.mock.calls.length).toBeLessThan(writes)
})

test('concurrent calls of `synced` repeat only a few pings, and all succeed once the member is back', async () => {
  await using fleet = await cluster(3)
  const [node] = fleet.nodes
  await node.space('s').counter('n').incr(1).reached()
  await fleet.partition([2])
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  const synced = Array.from({ length: 100 }, () => node.synced({ timeoutMs: 60_000 }))
  const feed = vi.spyOn(node.driver, 'feed')
  vi.advanceTimersByTime(3 * retryIntervalMs)
  const pings = feed.mock.calls.filter(([{ kind }]) => kind === 'ping').length
  await fleet.heal()
  await Promise.all(synced)
  expect(pings).toBeGreaterThan(0)
  expect(pings).toBeLessThan(50)
})
