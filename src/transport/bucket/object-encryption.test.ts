import { expect, test } from 'vitest'
import { decodeBucketObject } from './peer/object-format.ts'
import { Seal } from './object-encryption.ts'

/** An object of the log, as the first version wrote it. Objects live for years: never write it anew. */
const written =
  'U0tCMVnGj/VZGA2AnkCBMs19Fazf39OZfI+IBOWBR3I5IjtvTWEL1KcPHWje7x5zYdo/yN9fpBjVSUC9MGjiqnL3PQ5YZcHj23+CIb0DHNkJKh' +
  '7gi5qujI33MgAczSjBhjc5H6VOAnx5dayv4kghVAe9XLffXj/SVZP5YRhSujwRH9Vv7X7tZqU4W8P6MTI5Rl50XKKAHDaSckdhQPTqNoVWx2d3' +
  'zdhEiGVKj0emGUx8GtaKSkfQfFCMVgTmvklCoy+jOA=='
const name = '12345678/log/000000001'
const [first, second] = [5, 6].map((byte) => new Uint8Array(32).fill(byte)) as [Uint8Array, Uint8Array]

test('[BU7] an object of the first version is readable', () => {
  const frames = decodeBucketObject(new Seal([first]).open(name, Buffer.from(written, 'base64')) as Uint8Array)
  const [space, origin] = ['5b5b8febcf4c51e7', '0123456789abcdef0000000000000001']
  expect(frames).toMatchObject([
    { kind: 'tombstones', spaces: [{ name: 'old', generation: 2 }] },
    { kind: 'spaces', spaces: [{ id: space, name: 'work', generation: 1 }] },
    { kind: 'snapshot-begin', space, session: 7, heads: [{ origin, seq: 3, time: 1_800_000_000_000 }], count: 1 },
    { kind: 'snapshot-chunk', space, session: 7, seq: 1, cells: Uint8Array.of(1, 2, 3), last: true },
    { kind: 'deltas', space, runs: [{ origin, seq: 4, bodies: [Uint8Array.of(9, 8, 7)] }] },
  ])
})

test('a fleet can change its key, and objects are bound to their names', () => {
  const object = Buffer.from(written, 'base64')
  expect(new Seal([second, first]).open(name, object)).toBeInstanceOf(Uint8Array)
  expect(new Seal([second]).open(name, object)).toMatch('no key of this fleet')
  expect(new Seal([first]).open('12345678/log/000000002', object)).toMatch('no key of this fleet')
  expect(new Seal([]).open(name, object)).toMatch('no fleet key')
  expect(new Seal([first]).open(name, Buffer.from('rubbish'))).toBe('it is not encrypted')
})
