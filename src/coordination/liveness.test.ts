import { expect, test } from 'vitest'
import type { NodeId } from '../wire/frame-types.ts'
import { Liveness } from './liveness.ts'
import { firstLinkTimeoutMs, probeTimeoutMs } from './timing.ts'

const [first, second] = ['first', 'second'] as [NodeId, NodeId]

/** Both peers are members, as they are from their hello on, before their links can be used. */
function started(more: object = {}): Liveness {
  const members = [first, second].map((node) => ({ node, state: 'alive', address: node, ...more }))
  const membership = {
    members: () => members.values(),
    member: (node: NodeId) => members.find((each) => each.node === node),
  }
  const context = { node: 'self', links: { peer: () => undefined }, membership }
  return new Liveness(context as unknown as ConstructorParameters<typeof Liveness>[0], () => undefined)
}

function isSilentAt(liveness: Liveness, node: NodeId, nowMs: number): boolean {
  liveness.timer(nowMs)
  return liveness.isSilent(node)
}

test('[OW11] a node that has just started waits for its first link to be usable, but not for ever', () => {
  const liveness = started()
  liveness.check(first, 0)
  expect(isSilentAt(liveness, first, firstLinkTimeoutMs - 1)).toBe(false)
  expect(isSilentAt(liveness, first, firstLinkTimeoutMs)).toBe(true)
})

test('[OW11] the other peers have the usual time to answer from the first link on', () => {
  const liveness = started()
  liveness.check(second, 0)
  liveness.linked(first, 700)
  expect(isSilentAt(liveness, second, 700 + probeTimeoutMs - 1)).toBe(false)
  expect(isSilentAt(liveness, second, 700 + probeTimeoutMs)).toBe(true)
})

test('[OW2] a later link gives no peer more time', () => {
  const liveness = started()
  liveness.linked(first, 0)
  liveness.check(second, 5_000)
  liveness.linked(first, 5_200)
  expect(isSilentAt(liveness, second, 5_000 + probeTimeoutMs)).toBe(true)
})

test('a silent leaf without a link is not pinged for ever', () => {
  const liveness = started({ address: '' })
  liveness.check(first, 0)
  for (let nowMs = 0; nowMs < 10_000; nowMs += 100) liveness.timer(nowMs)
  expect(liveness.wakeAt).toBe(Infinity)
})
