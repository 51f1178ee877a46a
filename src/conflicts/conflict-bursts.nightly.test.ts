/** Thousands of conflicts at once, as after a long partition. */
import { expect, test } from 'vitest'
import { record } from '../crdt/types/record.ts'
import { TestCluster, write } from '../../test/support/machine/machine.test-kit.ts'
import { conflictsOf } from './protocol.ts'

test('a burst of conflicts opens on both nodes, and neither writes anything about them', () => {
  const count = 4_000
  const cluster = new TestCluster()
  cluster.add()
  cluster.partition(1)
  cluster.add()
  for (const at of cluster.machines.keys())
    for (let key = 0; key < count; key++) write(cluster, at, `k-${key}`, record, 'set', { fields: { status: at } })
  cluster.isSlow = true
  cluster.heal(1)
  cluster.advanceMs(30_000)
  for (const machine of cluster.machines) {
    const conflicts = conflictsOf(machine)
    const { replica } = machine
    const space = replica.open('s')
    expect(conflicts.of(space).pending).toBe(0)
    expect([...conflicts.openLabels()]).toHaveLength(count)
    expect([...space.vector.values()]).toEqual([count, count])
  }
})
