/** Snapshot transfers of entries that are much larger than a step. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { set } from '../crdt/types/set.ts'
import { CellPacker } from './row-scan.ts'

const limits = { stepCells: 100, cellBytes: 2000, bootstrapSiblings: 20 }

function pair(seed = 1): [Fleet, Member, Member] {
  const fleet = new Fleet({ members: 2, limits, seed })
  fleet.linkAll()
  const [a, b] = fleet.members as readonly [Member, Member]
  return [fleet, a, b]
}

function elements(from: number, to: number): string[] {
  return Array.from({ length: to - from }, (_, at) => `element ${from + at} `.padEnd(100, '.'))
}

/** Runs the fleet until it rests, and returns by how much one step raised the count at most. */
function largestStep(fleet: Fleet, count: () => number): number {
  let largest = 0
  for (let before = count(); fleet.step(); before = count()) largest = Math.max(largest, count() - before)
  return largest
}

test('[AE5] the sender reads a large entry in bounded steps', () => {
  const [fleet, a, b] = pair()
  a.write('large', set, 'add', { values: elements(0, 2000) })
  const packed = vi.spyOn(CellPacker.prototype, 'add')
  onTestFinished(() => packed.mockRestore())
  fleet.sendDigest(a, b)
  expect(largestStep(fleet, () => packed.mock.calls.length)).toBeLessThan(2 * limits.stepCells)
  expect(packed.mock.calls.length).toBeGreaterThanOrEqual(2000)
  expect(differences(fleet)).toEqual([])
})
