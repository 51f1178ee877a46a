import { expect, test } from 'vitest'
import { FaultyStore } from '../../../test/support/store/faulty.test-kit.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { openComposed } from '../../open/features.ts'
import { dispatchersTicked } from '../../../test/support/node/tasks/ticks.test-kit.ts'

test('[TA6] a worker gets a task only once its attempt is stored', async () => {
  const store = new FaultyStore(openMemoryStore())
  await using node = await openComposed({
    store,
    agent: 'ann',
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    node: 'aaaaaaaaaaaaaaaa',
    randomId: () => 'bbbbbbbbbbbbbbbb',
    now: Date.now,
  })
  const { tasks } = node.space('shop')
  await tasks.add('refund/1', { input: 1, effect: { idempotencyWindowMs: 86_400_000 } })
  store.holdWrites()
  let isTaken = false
  const taking = tasks.next(['refund']).then((taken) => {
    isTaken = true
    return taken
  })
  await expect.poll(() => tasks.get('refund/1')).toMatchObject({ state: 'running' })
  await expect.poll(() => store.heldWrites).toBeGreaterThan(0)
  // A tick takes longer than the dispatcher waits for competing attempts.
  await dispatchersTicked()
  expect(isTaken).toBe(false)
  store.release()
  expect(await taking).toMatchObject({ id: 'refund/1' })
})
