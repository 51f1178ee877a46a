import { expect, test } from 'vitest'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { register } from '../crdt/types/register.ts'
import type { SnapshotChunk } from '../wire/frame-types.ts'
import type { CatchUpEstimate } from './catch-up-progress.ts'
import type { SyncLimits } from './outputs-and-limits.ts'

function pair(entries: number, limits: Partial<SyncLimits> = {}): [Fleet, Member, Member] {
  const small = { cellBytes: 900, chunkBytes: 900, windowBytes: 3000, bootstrapLogBytes: 0, stepCells: 10 }
  const fleet = new Fleet({ members: 2, limits: { ...small, ...limits } })
  const [a, b] = fleet.members as readonly [Member, Member]
  for (let i = 0; i < entries; i++) a.write(`k${i}`, register, 'set', { value: 'x'.repeat(50) })
  fleet.linkAll()
  fleet.sendDigest(a, b)
  return [fleet, a, b]
}

test("[AE30] the sender's scan, each chunk and each step of the merge count as progress", () => {
  const [fleet, , b] = pair(200)
  const { progress } = b.sync
  fleet.commits = false
  fleet.pass(3500)
  expect([progress.steps, fleet.frames('snapshot-chunk')]).toEqual([3, []])
  fleet.commits = true
  while (b.space.snapshotMerge === undefined) fleet.step()
  const beforeMerge = progress.steps
  expect(beforeMerge).toBeGreaterThanOrEqual(3 + fleet.frames('snapshot-chunk').length)
  fleet.settle()
  expect(progress.steps - beforeMerge).toBeGreaterThan(10)
  expect(differences(fleet)).toEqual([])
})

test('[AE30] a long delta exchange counts as progress, and live writes do not', () => {
  const [fleet, a, b] = pair(200, { bootstrapLogBytes: Infinity })
  fleet.settle()
  const { steps } = b.sync.progress
  expect(steps).toBeGreaterThan(10)
  a.write('k1', register, 'set', { value: 'live' })
  fleet.pass(5000)
  expect([b.read('k1', register), b.sync.progress.steps]).toEqual(['live', steps])
})

test('[AE30] a snapshot that fails again and again stops counting as progress', () => {
  const [fleet, , b] = pair(200)
  fleet.filter = ({ frame }) => {
    if (frame.kind === 'snapshot-begin') Object.assign(frame, { root: new Uint8Array(16) })
    return true
  }
  fleet.pass(20_000)
  const [{ steps }, failures] = [b.sync.progress, b.faults.length]
  fleet.pass(20_000)
  expect(b.faults.length).toBeGreaterThan(failures)
  expect(b.sync.progress.steps).toBe(steps)
})

test('[AE33] the estimate follows a transfer and its merge, and outlasts a cut and a restart', () => {
  const [fleet, a, b] = pair(200)
  const estimate = (): CatchUpEstimate => b.sync.progress.estimate([b.space])
  const chunks = (): SnapshotChunk[] => fleet.frames('snapshot-chunk') as SnapshotChunk[]
  const receiveChunks = (count: number): void => {
    for (let left = count; left > 0; left--) {
      fleet.nowMs += 500
      for (const before = chunks().length; chunks().length === before;) fleet.step()
    }
  }
  receiveChunks(10)
  const halfway = estimate()
  expect(halfway.receivedBytes).toBe(chunks().reduce((sum, { cells }) => sum + cells.length, 0))
  b.commit()
  b.restart()
  fleet.pass(60_000)
  expect(estimate()).toEqual({ receivedBytes: halfway.receivedBytes, totalBytes: halfway.totalBytes })
  fleet.link(a, b)
  while (b.space.snapshotMerge === undefined) fleet.step()
  const { receivedBytes, mergedPercent } = estimate()
  const chunksLeft = (chunks().at(-1) as SnapshotChunk).seq - 10
  expect(halfway.totalBytes / receivedBytes).toBeCloseTo(1, 1)
  expect(Math.abs((halfway.remainingMs ?? 0) / 500 - chunksLeft)).toBeLessThan(1)
  const percents = new Set([mergedPercent])
  while (fleet.step()) percents.add(estimate().mergedPercent)
  expect(percents.size).toBeGreaterThan(10)
  expect(estimate()).toEqual({ receivedBytes, totalBytes: receivedBytes })
})

test('[AE33] the bytes of a transfer that starts over no longer count', () => {
  const [fleet, a, b] = pair(200)
  while (fleet.frames('snapshot-chunk').length < 10) fleet.step()
  a.restart()
  fleet.link(a, b)
  fleet.settle()
  expect(b.sync.progress.estimate([b.space]).receivedBytes).toBe(0)
})

test('[AE30] scans for requests that are always refused stop counting as progress, until data arrives', () => {
  const [fleet, a, b] = pair(200)
  for (let i = 0; i < 20; i++) b.write(`own${i}`, register, 'set', { value: i })
  a.prune()
  fleet.filter = ({ frame }) => {
    if (frame.kind === 'snapshot-request') Object.assign(frame, { after: 'no such session' })
    return true
  }
  fleet.pass(8000)
  const [{ steps }, requests] = [b.sync.progress, fleet.frames('snapshot-request').length]
  fleet.pass(3000)
  expect(fleet.frames('snapshot-request').length).toBeGreaterThan(requests)
  expect(b.sync.progress.steps).toBe(steps)
  fleet.filter = () => true
  fleet.pass(3000)
  expect(b.sync.progress.steps - steps).toBeGreaterThan(fleet.frames('snapshot-chunk').length)
})

test('[AE30] waiting for a sender that serves others counts as progress', () => {
  const limits = { maxSnapshotSenders: 1, cellBytes: 900, chunkBytes: 900, windowBytes: 3000, bootstrapLogBytes: 0 }
  const fleet = new Fleet({ members: 3, limits })
  const [a, first, second] = fleet.members as readonly [Member, Member, Member]
  for (let i = 0; i < 2000; i++) a.write(`k${i}`, register, 'set', { value: 'x'.repeat(50) })
  fleet.link(a, first)
  fleet.sendDigest(a, first)
  const receiveChunk = (): void => {
    for (const before = fleet.frames('snapshot-chunk').length; fleet.frames('snapshot-chunk').length === before;)
      fleet.step()
  }
  receiveChunk()
  fleet.link(a, second)
  for (let attempt = 0; attempt < 6; attempt++) {
    const { steps } = second.sync.progress
    fleet.nowMs += 1000
    fleet.sendDigest(a, second)
    for (let chunk = 0; chunk < 20; chunk++) receiveChunk()
    expect([second.space.staging, second.space.entries.count]).toEqual([undefined, 0])
    expect(second.sync.progress.steps).toBeGreaterThan(steps)
  }
})
