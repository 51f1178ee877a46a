import { expect, test } from 'vitest'
import { DiskRoom } from './disk-room.ts'

/** Its reserve is 250 bytes. */
const totalBytes = 1_000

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
  room.measured(900, totalBytes, 0)
  room.measured(200, totalBytes, 1)
  expect(room.localBytes).toBe(-50)
})
