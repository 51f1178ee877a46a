import { describe, expect, test } from 'vitest'
import type { SpaceId } from '../wire/frame-types.ts'
import { nodeId, originOf, space } from '../../test/support/gossip/fleet.test-kit.ts'
import { PeerQueue } from './delta-send-queue.ts'

const other = '00000000000000bb' as SpaceId
const a = originOf(nodeId(1))
const b = originOf(nodeId(2))
const all = (): boolean => true

describe('PeerQueue', () => {
  test('[G18] a delta is ready at once while the link is idle; on a busy link deltas are batched', () => {
    const queue = new PeerQueue()
    expect(queue.ready).toBe(false)
    queue.push(space, { origin: a, seq: 1 }, 100)
    expect(queue.ready).toBe(true)
    expect(queue.take(all)).toEqual([{ space, runs: [{ origin: a, seq: 1, count: 1 }] }])
    queue.sent(100)
    queue.push(space, { origin: a, seq: 2 }, 100)
    queue.push(space, { origin: a, seq: 3 }, 100)
    queue.push(space, { origin: b, seq: 7 }, 100)
    expect(queue.ready).toBe(false)
    queue.drained()
    expect(queue.ready).toBe(true)
    const runs = [
      { origin: a, seq: 2, count: 2 },
      { origin: b, seq: 7, count: 1 },
    ]
    expect(queue.take(all)).toEqual([{ space, runs }])
    queue.drained()
    expect(queue.ready).toBe(false)
    expect(queue.heldBytes).toBe(0)
  })

  test('other frames also make the link busy', () => {
    const queue = new PeerQueue()
    queue.sent(10)
    queue.push(space, { origin: a, seq: 1 }, 100)
    expect(queue.ready).toBe(false)
  })

  test('[G18] a delta may bypass the queue only if nothing waits and the link is free; its bytes count until they have left', () => {
    const queue = new PeerQueue(1_000)
    expect(queue.isFreeFor(space)).toBe(true)
    queue.sent(900)
    expect(queue.isFreeFor(space)).toBe(false)
    queue.push(space, { origin: a, seq: 2 }, 10)
    queue.push(space, { origin: a, seq: 3 }, 10)
    queue.drained()
    expect(queue.isFreeFor(space)).toBe(false)
    expect(queue.takeOverflowed()).toEqual([space])
    expect(queue.isFreeFor(space)).toBe(true)
    queue.push(space, { origin: a, seq: 4 }, 10)
    expect(queue.isFreeFor(space)).toBe(false)
  })

  test('[G22] spaces take turns, and one that is not accepted holds up no other', () => {
    const queue = new PeerQueue()
    for (let seq = 1; seq <= 3; seq++) queue.push(space, { origin: a, seq }, 10)
    for (let seq = 1; seq <= 3; seq++) queue.push(other, { origin: a, seq }, 10)
    const next = (accepts: (id: SpaceId) => boolean): SpaceId[] => queue.take(accepts, 10).map((batch) => batch.space)
    expect([next(all), next(all), next((id) => id === other), next(all)]).toEqual([[space], [other], [other], [space]])
  })

  test('a flush is limited in size but has at least one delta', () => {
    const queue = new PeerQueue()
    for (let seq = 1; seq <= 5; seq++) queue.push(space, { origin: a, seq }, 400)
    expect(queue.take(all, 1000)).toEqual([{ space, runs: [{ origin: a, seq: 1, count: 2 }] }])
    expect(queue.take(all, 1)).toEqual([{ space, runs: [{ origin: a, seq: 3, count: 1 }] }])
    expect(queue.take(all)).toEqual([{ space, runs: [{ origin: a, seq: 4, count: 2 }] }])
  })

  test('[G17] a queue that exceeds its limit drops its largest space, and names it to catch up', () => {
    const queue = new PeerQueue(10_000)
    queue.push(other, { origin: b, seq: 1 }, 100)
    let max = 0
    for (let seq = 1; seq <= 100_000; seq++) {
      queue.push(space, { origin: a, seq }, 100)
      max = Math.max(max, queue.heldBytes)
    }
    expect(max).toBeLessThanOrEqual(10_000)
    expect(queue.take(all)).toEqual([{ space: other, runs: [{ origin: b, seq: 1, count: 1 }] }])
    expect(queue.heldBytes).toBe(0)
    expect(queue.ready).toBe(true)
    expect(queue.takeOverflowed()).toEqual([space])
    expect(queue.isEmpty).toBe(true)
    queue.push(space, { origin: a, seq: 100_001 }, 100)
    expect(queue.take(all)).toEqual([{ space, runs: [{ origin: a, seq: 100_001, count: 1 }] }])
  })

  test('[G17] bytes in flight count towards the limit', () => {
    const queue = new PeerQueue(10_000)
    const push = (from: number, count: number): void => {
      for (let seq = from; seq < from + count; seq++) queue.push(space, { origin: a, seq }, 936)
    }
    push(1, 5)
    queue.take(all)
    queue.sent(5 * 936)
    push(6, 5)
    expect(queue.takeOverflowed()).toEqual([])
    push(11, 1)
    expect(queue.takeOverflowed()).toEqual([space])
    queue.drained()
    // Some room is reserved for the catch-up.
    push(12, 9)
    expect(queue.takeOverflowed()).toEqual([])
    push(21, 1)
    expect(queue.takeOverflowed()).toEqual([space])
  })

  test('an empty queue takes a delta of any size', () => {
    const queue = new PeerQueue(1000)
    queue.push(space, { origin: a, seq: 1 }, 5000)
    expect(queue.takeOverflowed()).toEqual([])
    expect(queue.take(all, 10)).toHaveLength(1)
  })
})
