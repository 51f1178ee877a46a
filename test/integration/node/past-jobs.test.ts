/** What hosts wait for when jobs come and go, and whose deletions they follow. */
import { expect, test, vi } from 'vitest'
import { backup, openNode, restore, SkeinError } from '../../../src/index.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

const listen = 'ws://127.0.0.1:0'
const timeoutMs = 20_000

test('[FL15] a host does not wait for a killed job', async () => {
  await using folder = await temporaryDir()
  await using host = await openNode({ dir: folder.path('host'), listen })
  const join = host.status().addresses
  await using other = await openNode({ dir: folder.path('other'), join })
  const job = await openNode({ memory: true, join, listen: [], observer: {} })
  // The job stops responding, and does not announce its departure.
  job.replica.fail(new SkeinError('closed', 'killed'))
  expect(await host.space('shop').counter('n').incr().reached({ timeoutMs })).toEqual([other.id])
  await job.close().catch(() => undefined)
  await host.synced({ timeoutMs })
})

test('[FL17] a space that was deleted in a restored backup stays in the fleet when that node joins', async () => {
  await using folder = await temporaryDir()
  await using host = await openNode({ dir: folder.path('host'), listen, observer: {} })
  await using job = await openNode({ memory: true, join: host.status().addresses, listen: [], observer: {} })
  await job.space('shop').counter('n').incr().reached({ timeoutMs })
  const dir = folder.path('restored')
  await backup(host, folder.path('backup'))
  await restore(folder.path('backup'), dir)
  {
    await using detached = await openNode({ dir })
    await detached.deleteSpace('shop')
  }
  const space = host.replica.open('shop')
  await using joined = await openNode({ dir, join: host.status().addresses, joinTimeoutMs: 0, observer: {} })
  await vi.waitUntil(() => space.deleted || host.fleet.nameCollisions(space).length > 0, timeoutMs)
  expect(space.deleted).toBe(false)
  expect(host.fleet.nameCollisions(space)).toEqual([joined.id])
})
