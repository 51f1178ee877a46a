import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openNode, type SkeinNode } from '../../../src/index.ts'

async function openHost(): Promise<SkeinNode> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-names-'))
  const host = await openNode({ dir, listen: 'ws://127.0.0.1:0' })
  onTestFinished(async () => {
    await host.close()
    await rm(dir, { recursive: true })
  })
  return host
}

const openJob = (host: SkeinNode): Promise<SkeinNode> =>
  openNode({ memory: true, join: host.status().addresses, listen: [], joinTimeoutMs: 30_000 })

test('[R23] diskless nodes that join a host one after another continue one origin', async () => {
  const host = await openHost()
  for (let count = 0; count < 4; count++) {
    await using job = await openJob(host)
    await job.space('shop').counter('jobs').incr().reached({ peers: 1 })
    await job.close()
    await vi.waitUntil(() => host.machine.links.count === 0, 30_000)
  }
  expect(host.space('shop').counter('jobs').get().value).toBe(4)
  expect(host.replica.find('shop')?.vector.size).toBe(1)
})

test('a host can request the budget rights that a diskless node holds under its name', async () => {
  const host = await openHost()
  await using job = await openJob(host)
  expect(job.replica.origin).not.toBe(job.replica.ownOrigin)
  await job.space('shop').budget('tokens').grant(10).reached({ peers: 1 })
  await vi.waitFor(() => host.space('shop').budget('tokens').spend(1), 30_000)
})
