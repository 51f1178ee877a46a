/** Eviction in a fleet of five processes under load. test/integration/node/eviction.test.ts has the cases for CI. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import type { SkeinClient } from '../../packages/client/index.ts'
import { cluster } from '../../packages/testing/cluster/index.ts'

const writersPerNode = 4
const maxWritesPerWriter = 20_000
const timeoutMs = 60_000
const until = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { timeout: timeoutMs, interval: 50 })

/** Writes distinct keys until it is stopped. `stop` resolves with the keys that the node has acknowledged. */
function startWriting(client: SkeinClient, prefix: string): { stop(): Promise<string[]> } {
  const acknowledged: string[] = []
  let isStopped = false
  const writers = Array.from({ length: writersPerNode }, async (_, writer) => {
    for (let count = 0; count < maxWritesPerWriter; count++) {
      if (isStopped) return
      const key = `${prefix}/${writer}/${count}`
      await client.space('load').register(key).set(count).durable
      acknowledged.push(key)
    }
  })
  const done = Promise.all(writers)
  done.catch(() => undefined)
  return {
    async stop() {
      isStopped = true
      await done
      return acknowledged
    },
  }
}

async function readinessOf(url: string): Promise<unknown> {
  return (await fetch(`${url}/readyz`)).json()
}

async function keysOn(client: SkeinClient): Promise<Set<string>> {
  return new Set(await Array.fromAsync(client.space('load').entries(), ({ key }) => key))
}

test.for(['ws', 'libp2p'] as const)(
  '[K23] in a fleet of five under load with one member offline, an eviction stops the node and loses no write, over %s',
  { timeout: 300_000 },
  async (transport, { annotate }) => {
    await using fleet = await cluster(5, { processes: true, transport })
    const evicted = fleet.nodes[4]
    const others = fleet.nodes.slice(0, 3)
    const origins = async (): Promise<string[]> =>
      Promise.all(others.map(async (client) => (await client.call('status', {})).origin))
    const originsBefore = await origins()
    const offlineLoad = startWriting(fleet.nodes[3], 'offline')
    const loads = others.map((client, index) => startWriting(client, `node-${index}`))
    const evictedLoad = startWriting(evicted, 'evicted')
    await sleep(2_000)
    const acknowledged = await offlineLoad.stop()
    await fleet.kill(3)
    await sleep(1_000)

    const startedMs = performance.now()
    const evicting = fleet.nodes[0].call('evict', { nodes: ['node-4'], timeoutMs: 5_000 })
    await until(async () =>
      expect(await readinessOf(fleet.url(4))).toMatchObject({
        ready: false,
        peers: 0,
        membership: { state: 'evicted' },
      }),
    )
    await annotate(`the node was cut off and unready after ${Math.round(performance.now() - startedMs)} ms`)
    const status = await evicting
    expect([status.confirmed.length, status.pending]).toMatchObject([3, [{ name: 'node-3' }]])
    await expect(evictedLoad.stop()).rejects.toThrow()
    await expect(evicted.space('load').register('late/evicted').set(1)).rejects.toThrow('evicted')
    // The evicted node keeps dialling, and may be the first to reach the member that returns.
    await fleet.restart(3)
    await sleep(3_000)
    acknowledged.push(...(await Promise.all(loads.map((load) => load.stop()))).flat())
    await annotate(`${acknowledged.length} acknowledged writes`)

    for (const client of fleet.nodes.slice(0, 4)) {
      await client.call('synced', { wait: 'all', timeoutMs })
      const keys = await keysOn(client)
      expect(acknowledged.filter((key) => !keys.has(key))).toEqual([])
      expect((await client.call('joinTokenStatus', {})).pending).toEqual([])
    }
    expect(await readinessOf(fleet.url(4))).toMatchObject({ peers: 0 })
    await until(async () => expect(await fleet.nodes[1].call('verify', {})).toMatchObject({ equal: true }))
    expect(await origins()).toEqual(originsBefore)
  },
)

test('[K17] a rotation survives kill -9 of its initiator and of a member', { timeout: 300_000 }, async () => {
  await using fleet = await cluster(4, { processes: true })
  await fleet.delay(300)
  await fleet.nodes[0].call('evict', { nodes: ['node-3'], timeoutMs: 1 })
  await Promise.all([fleet.kill(0), fleet.kill(1)])
  await fleet.heal()
  await Promise.all([fleet.restart(0), fleet.restart(1)])
  for (const client of fleet.nodes.slice(0, 3)) {
    await until(async () => {
      const { confirmed, pending } = await client.call('joinTokenStatus', {})
      expect([confirmed.length, pending]).toEqual([3, []])
    })
  }
  await until(async () => expect(await readinessOf(fleet.url(3))).toMatchObject({ membership: { state: 'evicted' } }))
})
