/** How a node shares its steps between a backlog of conflicts and everything else. */
import { expect, test } from 'vitest'
import { TestCluster, write } from '../../test/support/machine/machine.test-kit.ts'
import { record } from '../crdt/types/record.ts'
import type { Machine } from '../node/machine/machine.ts'
import { ConflictProtocol, conflictsOf } from './protocol.ts'

class NotifyingCluster extends TestCluster {
  protected override attachProtocols(machine: Machine): void {
    const capabilities = { targets: 1, resolvers: new Set<string>(), actions: new Set<string>() }
    machine.attach((context) => new ConflictProtocol(context, { capabilities }))
  }
}

const count = 100

const spaces = ['first', 'second']

/** Two nodes have written the same entries of each space, and their partition has just ended. */
function healed(): TestCluster {
  const cluster = new NotifyingCluster()
  const first = cluster.add()
  for (const space of spaces) write(cluster, 0, 'created', record, 'set', { fields: { by: 0 } }, { space })
  const second = cluster.add()
  cluster.advanceMs(5_000)
  cluster.partition(1)
  for (const at of [first, second].keys()) {
    for (const space of spaces)
      for (let key = 0; key < count; key++) write(cluster, at, `k-${key}`, record, 'set', { fields: { at } }, { space })
  }
  cluster.heal(1)
  return cluster
}

function countClaims({ outputs }: TestCluster): number {
  const work = outputs.flatMap(({ output }) =>
    output.kind === 'event' && output.event.kind === 'conflict-work' ? output.event.event : [],
  )
  return work.filter(({ kind }) => kind === 'job').length
}

/** Makes the first node evaluate all its conflicts again. Returns how many each space has left. */
function backlogOf(cluster: TestCluster): () => number[] {
  const machine = cluster.machines[0] as Machine
  const conflicts = spaces.map((name) => conflictsOf(machine).of(machine.replica.open(name)))
  cluster.advanceMs(15_000)
  for (const { index } of conflicts) index.rows.rulesChanged()
  cluster.feed(0, { kind: 'local' })
  return () => conflicts.map(({ pending }) => pending)
}

test('[M136] the step after a write claims no notifications, and a timer claims only a few', () => {
  const cluster = healed()
  for (let steps = 0; steps < 300 && countClaims(cluster) === 0; steps++) cluster.advanceMs(100)
  const claimed = countClaims(cluster)
  expect(claimed).toBeGreaterThan(0)
  expect(claimed).toBeLessThanOrEqual(10)
  for (let writes = 0; writes < 10; writes++) for (const at of [0, 1]) cluster.feed(at, { kind: 'local' })
  expect(countClaims(cluster)).toBe(claimed)
  cluster.advanceMs(15_000)
  expect(countClaims(cluster)).toBe(spaces.length * count)
})

test('[M136] only timers evaluate a backlog, a slice of one space at a time', () => {
  const cluster = healed()
  const left = backlogOf(cluster)
  for (let writes = 0; writes < 10; writes++) cluster.feed(0, { kind: 'local' })
  expect(left()).toEqual([75, 75])
  cluster.feed(0, { kind: 'timer' })
  expect(left().toSorted((a, b) => a - b)).toEqual([50, 75])
  cluster.feed(0, { kind: 'timer' })
  expect(left()).toEqual([50, 50])
})

test('[M136] a backlog gives way to a bulk transfer, but does not stop for it', () => {
  const cluster = healed()
  const left = backlogOf(cluster)
  for (let elapsedMs = 0; elapsedMs < 200; elapsedMs += 10) {
    ;(cluster.machines[0] as Machine).catchUpProgress.steps++
    cluster.advanceMs(10, 10)
  }
  expect(left()).toEqual([50, 50])
  cluster.advanceMs(500, 10)
  expect(left()).toEqual([0, 0])
})
