import { expect, test } from 'vitest'
import { DiskRoom } from './disk-room.ts'

/** Its reserve is 250 bytes. */
const totalBytes = 500

test.each([
  [80, 40],
  [200, 64],
  [512, 128],
  [500_000, 256],
])('a disk of %i MiB has a reserve of %i', (total, reserve) => {
  const room = new DiskRoom(() => 0)
  room.measured(0, total * 2 ** 20, 0)
  expect(room.reserveBytes).toBe(reserve * 2 ** 20)
})

test('changes count before they are stored, so that a burst cannot pass the reserve', () => {
  const room = new DiskRoom(() => 60)
  room.measured(300, totalBytes, 0)
  expect(room.localBytes).toBe(-10)
})

test('a brief drop of the free space stops no write, unless writes caused it or it lasts', () => {
  const room = new DiskRoom(() => 0)
  room.measured(300, totalBytes, 0)
  room.stored(20)
  room.measured(200, totalBytes, 1_000)
  expect(room.localBytes).toBe(30)
  room.measured(200, totalBytes, 10_000)
  expect(room.localBytes).toBe(-50)
})

test('a drop that is too large for a compaction counts at once', () => {
  const room = new DiskRoom(() => 0)
  room.measured(490, totalBytes, 0)
  room.measured(200, totalBytes, 1)
  expect(room.localBytes).toBe(-50)
})
