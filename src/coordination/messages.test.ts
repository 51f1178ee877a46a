import { expect, test } from 'vitest'
import { set, TestCluster } from '../../test/support/machine/machine.test-kit.ts'
import { originId } from '../crdt/version-vector.ts'
import { listDots, maxDots } from './messages.ts'

test('a version vector that is too long for a message keeps an old host that still writes, and omits a past job', () => {
  const cluster = new TestCluster()
  const { replica } = cluster.add()
  set(cluster, 0, 'k', 1)
  const space = replica.open('s')
  const vector = new Map(space.vector)
  for (let job = 0; job < maxDots; job++) {
    const origin = originId(`${job}`.padStart(32, 'a'))
    vector.set(origin, 1)
    space.history.log(origin).time = job
  }
  const dots = listDots(space, vector)
  expect(dots).toHaveLength(maxDots)
  expect(dots).toContainEqual({ origin: replica.origin, seq: 1 })
})
