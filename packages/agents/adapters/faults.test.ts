// @module-tag nightly
import { test } from 'vitest'
import { openNode } from '../../../src/open/open.ts'
import { fakeDocker } from '../fakes/docker.ts'
import type { Fault, FaultOptions } from '../fakes/fake-server.ts'
import { docker } from './index.ts'
import { createWorker } from '../../worker/index.ts'

test.concurrent.for<[fault: Fault, options?: FaultOptions]>([
  ['lost-response'],
  ['stale-reads', { lateMs: 1_500 }],
  ['lost-write'],
  ['empty', { times: 3 }],
  ['truncated', { on: 'writes' }],
  ['rate-limited', { on: 'writes' }],
  ['server-error', { on: 'writes' }],
])('a container is created once despite the fault %s', async ([fault, options], { expect }) => {
  await using host = await fakeDocker()
  const node = await openNode({ memory: true, agent: 'ops' })
  const worker = createWorker(node.space('shop'))
  const reconciler = worker.reconciler('container', {
    adapters: { docker: docker({ url: host.url }) },
    repair: ['missing', 'unlinked', 'different'],
    everyMs: 100,
    graceMs: 0,
  })
  const stop = new AbortController()
  host.fail(fault, options)
  await reconciler.setDesired('t-1', { image: 'assistant:1' })
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  try {
    await expect.poll(() => host.state.containers.length).toBe(1)
    await expect.poll(async () => (await reconciler.plan()).differences).toEqual([])
    const before = host.requests.length
    await expect.poll(() => host.requests.length).toBeGreaterThan(before + 10)
    expect(host.state.containers).toHaveLength(1)
  } finally {
    stop.abort()
    await working
    await node.close()
  }
})
