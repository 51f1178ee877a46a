/** A node commits only what its peers can decode. */
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/index.ts'
import { limits } from '../../base/limits.ts'
import { withTtl } from './transaction.ts'

test('[R64] a write that peers could not decode is refused, and changes nothing', async () => {
  await using fleet = await cluster(2)
  const [space, remote] = [fleet.nodes[0].space('s'), fleet.nodes[1].space('s')]
  space.text('notes').insert(0, 'kept')
  space.doc('plan').set(['kept'], 1)
  const vector = new Map(fleet.nodes[0].replica.open('s').vector)

  // Texts and docs edit their cached documents before the delta is made.
  const write = (): unknown =>
    space.atomically((tx) => {
      tx.text('notes').insert(0, 'refused ')
      tx.doc('plan').set(['refused'], 1)
      withTtl(tx, 1000.5).record('card').set({ title: 'refused' })
    })
  expect(write).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  expect(write).toThrow('other nodes could not decode it')
  expect(fleet.nodes[0].replica.open('s').vector).toEqual(vector)

  space.text('notes').insert(4, ' and later')
  space.doc('plan').set(['later'], 2)
  await fleet.converged()
  for (const replica of [space, remote]) {
    expect(replica.text('notes').get().value).toBe('kept and later')
    expect(replica.doc('plan').get().value).toEqual({ kept: 1, later: 2 })
    expect(replica.has('card')).toBe(false)
  }
})

test('[R64] a lifetime beyond the limit becomes the longest one', async () => {
  await using fleet = await cluster(2)
  const [node, peer] = fleet.nodes
  node.space('s').atomically((tx) => withTtl(tx, Number.MAX_SAFE_INTEGER).register('fact').set(1))
  await fleet.converged()
  const [sibling] = peer.replica
    .open('s')
    .entry('fact')
    .siblings()
    .filter(({ expires }) => expires > 0)
  expect(((sibling?.expires ?? 0) - peer.now()) / limits.ttlMs).toBeCloseTo(1)
})
