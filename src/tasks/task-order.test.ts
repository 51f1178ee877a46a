import { expect, test } from 'vitest'
import { ReadyQueue } from './ready-queue.ts'
import { TaskOrder } from './task-order.ts'
import { WorkerPace } from './worker-pace.ts'

const attemptsPerMinute = { ann: 100, bob: 100, slow: 4, producer: 0 }

/** Returns the tasks that a node takes while it neither hears from the others nor suspects them. */
function takenUnseen(node: string, count: number): readonly string[] {
  const pace = new WorkerPace()
  const queues = Object.entries(attemptsPerMinute).map(([owner, attempts]) => {
    for (let at = 0; at < attempts; at++) pace.note('fix', owner, `earlier-${at}`, 'ended', 0)
    const queue = new ReadyQueue({ name: 'fix', version: 0, priority: 2, owner })
    const firstMs = owner === 'slow' ? 0 : 10
    for (let at = 0; at < 200; at++) queue.tasks.set(`${owner}-${at}`, firstMs + at)
    return queue
  })
  const shares = { ownerOf: () => node, contactWith: () => 'reachable' as const }
  return Array.from({ length: count }, () => {
    const key = new TaskOrder({ node, shares, pace, reserved: new Set() }, queues, 59_000).next(false) ?? ''
    for (const { tasks } of queues) tasks.delete(key)
    return key
  })
}

test('[TA10] in an outage that no node has detected, the oldest tasks of all shares are taken, and none twice', () => {
  const taken = [...takenUnseen('ann', 50), ...takenUnseen('bob', 50), ...takenUnseen('slow', 4)]
  expect(new Set(taken).size).toBe(taken.length)
  const oldest = Object.keys(attemptsPerMinute).flatMap((owner) =>
    Array.from({ length: 10 }, (_, at) => `${owner}-${at}`),
  )
  expect(oldest.filter((key) => !taken.includes(key))).toEqual([])
})
