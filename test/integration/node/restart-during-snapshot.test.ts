import { cluster } from '@skein/testing/cluster'
import { expect, test, vi } from 'vitest'
import { SnapshotApplier } from '../../../src/anti-entropy/snapshot-apply.ts'

test('a node that stopped while it merged a snapshot starts again, and finishes the merge', async () => {
  await using fleet = await cluster(2, { node: { log: { retentionMs: 0, retentionBytes: 0 } } })
  const [a, b] = fleet.nodes
  a.space('board').register('first').set(0)
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  for (let card = 0; card < 10; card++) a.space('board').register(`card/${card}`).set(card)
  await a.prune()
  {
    using _paused = vi.spyOn(SnapshotApplier.prototype, 'step').mockReturnValue()
    await fleet.heal()
    await expect.poll(() => b.replica.open('board').snapshotMerge !== undefined, { timeout: 30_000 }).toBe(true)
    await fleet.stop(1)
  }
  const restarted = await fleet.restart(1)
  await fleet.converged()
  expect(restarted.space('board').register('card/9').get().value).toBe(9)
})
