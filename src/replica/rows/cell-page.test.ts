import { expect, test } from 'vitest'
import { utf8 } from '../../base/encoding/bytes.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { compareSiblings, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import { cellKey } from '../../crdt/change-set.ts'
import { originId, type OriginId } from '../../crdt/version-vector.ts'
import { StoredEntry } from '../entries/entry.ts'
import { InternTable, encodeOrigin } from './intern-table.ts'
import { CellPage } from './cell-page.ts'
import { table } from './row-keys.ts'
import { MapRows } from '../../../test/support/replica/rows.test-kit.ts'
import { fc } from '../../../test/support/fast-check.ts'
import { sized } from '../../../test/support/random-runs.ts'

const numbers = {
  origins: new InternTable<OriginId>(table.origin, encodeOrigin),
  agents: new InternTable<string>(table.agent, utf8),
}
const origins = ['a', 'b', 'c'].map((digit) => originId(digit.repeat(32)))

// Types of one and of two bytes, and paths that are prefixes of others.
const names = [1, 2, 200].flatMap((type) =>
  [null, 'a', 'ab', 'b', ['a'], ['a', 'b'], 7, 300].map((path) =>
    cellKey(type, String.fromCharCode(...encodeValue(path))),
  ),
)

const sibling: fc.Arbitrary<Sibling> = fc.record({
  origin: fc.constantFrom(...origins),
  seq: fc.integer({ min: 1, max: 2 ** 40 }),
  time: fc.integer({ min: 1, max: 2 ** 53 - 1 }),
  agent: fc.constantFrom('ada', 'cyd'),
  expires: fc.constantFrom(0, 0, 0, 2 ** 41),
  value: fc.oneof(fc.string({ maxLength: 200 }), fc.integer(), fc.constant(null)).map((value) => encodeValue(value)),
})

const siblings = fc.oneof(
  { weight: 9, arbitrary: fc.array(sibling, { maxLength: 3 }) },
  // A sibling count of more than one byte.
  { weight: 1, arbitrary: fc.array(sibling, { minLength: 130, maxLength: 140 }) },
)

const plain = (cells: Iterable<readonly Sibling[]>): unknown[] =>
  Array.from(cells, (cell) =>
    cell.map(({ origin, seq, time, agent, expires, value }) => [origin, seq, time, agent, expires, ...value]),
  )

test('a short page does not keep a long neighbour in memory', () => {
  const value = (length: number): Sibling => ({
    origin: originId('a'.repeat(32)),
    seq: 1,
    time: 1,
    agent: 'ada',
    expires: 0,
    value: encodeValue('x'.repeat(length)),
  })
  const long = new CellPage()
  const buffers = new Set<ArrayBufferLike>()
  for (let at = 0; at < 1_000; at++) {
    const short = new CellPage()
    short.setCell('\x01\xc0', [value(20)], numbers)
    long.setCell('\x01\xc0', [value(2_400)], numbers)
    buffers.add(short.bytes.buffer)
  }
  const heldBytes = [...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0)
  expect(heldBytes).toBeLessThan(100_000)
})

test('removing the cells of a long page one by one copies it only a few times', () => {
  const page = new CellPage()
  const paths = Array.from({ length: 100 }, (_, at) => cellKey(1, String.fromCharCode(...encodeValue(1000 + at))))
  for (const name of paths) {
    const value = encodeValue('x'.repeat(30))
    page.setCell(
      name,
      [{ origin: originId('a'.repeat(32)), seq: 1, time: 1, agent: 'ada', expires: 0, value }],
      numbers,
    )
  }
  const buffers = new Set<ArrayBufferLike>()
  for (const name of paths) {
    page.setCell(name, [], numbers)
    buffers.add(page.bytes.buffer)
  }
  expect(page.names()).toEqual([])
  expect(buffers.size).toBeLessThan(10)
})

test('cells that are written in order are appended without a copy', () => {
  const page = new CellPage()
  const places = new Set<number>()
  for (let at = 0; at < 10; at++) {
    const name = cellKey(1, String.fromCharCode(...encodeValue(at)))
    const sibling = {
      origin: originId('a'.repeat(32)),
      seq: 1,
      time: 1,
      agent: 'ada',
      expires: 0,
      value: encodeValue(at),
    }
    page.setCell(name, [sibling], numbers)
    places.add(page.bytes.byteOffset)
  }
  expect(page.names()).toHaveLength(10)
  expect(places.size).toBe(1)
})

test('[R5] a page holds the cells that were written to it, in order, also after it was split and joined', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.constantFrom(...names), siblings), { maxLength: 40 }), (changes) => {
      const page = new CellPage()
      const twin = new Map<string, readonly Sibling[]>()
      const views: [view: Uint8Array, copy: Uint8Array][] = []
      for (const [name, cell] of changes) {
        const inOrder = cell.toSorted(compareSiblings)
        page.setCell(name, inOrder, numbers)
        views.push([page.bytes, page.bytes.slice()])
        if (inOrder.length === 0) twin.delete(name)
        else twin.set(name, inOrder)

        const held = [...twin.keys()].sort((a, b) => (a < b ? -1 : 1))
        const cells = held.map((each) => twin.get(each) ?? [])
        expect(page.names()).toEqual(held)
        expect(plain(page.from('', numbers))).toEqual(plain(cells))
        expect(page.hasSingleValues).toBe(cells.every((cell) => cell.length <= 1))
        expect(plain([page.cell(name, numbers)])).toEqual(plain([inOrder]))
        const later = held.filter((each) => each >= name && each.charCodeAt(0) === name.charCodeAt(0))
        expect(plain(page.from(name, numbers))).toEqual(plain(later.map((each) => twin.get(each) ?? [])))

        const first = page.middle(name)
        expect(first === undefined).toBe(held.length < 2)
        if (first === undefined) continue
        const next = new CellPage()
        const before = page.bytes.slice()
        page.giveFrom(first, next)
        expect(page.names().length).toBeGreaterThan(0)
        expect(next.names()[0]).toBe(first)
        page.join(next)
        expect(page.bytes).toEqual(before)
      }
      for (const [view, copy] of views) expect(view).toEqual(copy)
    }),
    { numRuns: sized(60, 300) },
  )
})

test('once stored, an entry that was written cell by cell keeps only its last state in memory', () => {
  const owner = { ...numbers, number: 1, rows: new MapRows(), forget: () => {}, weigh: () => {} }
  const buffers = new Set<ArrayBufferLike>()
  let sizeBytes = 0
  for (let at = 0; at < 1_000; at++) {
    const entry = new StoredEntry(owner, `k-${at}`, at)
    for (const name of names.slice(0, 3)) {
      const value = encodeValue('x'.repeat(100))
      entry.set(name, [{ origin: originId('a'.repeat(32)), seq: 1, time: 1, agent: 'ada', expires: 0, value }])
    }
    entry.flush(owner.rows)
    buffers.add(entry.bytes.buffer)
    sizeBytes += entry.sizeBytes
  }
  const heldBytes = [...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0)
  expect(heldBytes).toBeLessThan(1.2 * sizeBytes)
})
