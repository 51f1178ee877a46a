import { describe, expect, test } from 'vitest'
import { lanes } from '../base/encoding/murmur-hash.ts'
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import { cellKey } from '../crdt/change-set.ts'
import type { Sibling } from '../crdt/cell-model-and-merge.ts'
import { originId } from '../crdt/version-vector.ts'
import { MapRows } from '../../test/support/replica/rows.test-kit.ts'
import { spaceRange, table } from './rows/row-keys.ts'
import { MerkleTree, digestSibling, leafCount, leafOf, writeSum } from './merkle-tree.ts'

const sibling: Sibling = {
  origin: originId('00112233445566778899aabbccddeeff'),
  seq: 7,
  time: 3_686_400_000_000_000,
  agent: 'agent-7',
  value: Uint8Array.of(1),
  expires: 0,
}

function digestOf(key: string, type: number, path: string, one: Sibling): string {
  digestSibling(key, cellKey(type, path), one)
  return [...lanes].map((lane) => lane.toString(16).padStart(8, '0')).join('')
}

/** The same tree after a restart. */
function opened(before: MerkleTree, rows: MapRows): MerkleTree {
  before.flush(rows)
  const root = new Writer()
  root.begin()
  writeSum(root, before.root)
  const after = new MerkleTree(0, rows)
  after.load(new Reader(root.finish()))
  return after
}

describe('the digest', () => {
  test('[C4.21] a key or a dot outside the digest cancels out: everything that a reader sees is inside', () => {
    const base = digestOf('key', 1, '\xc0', sibling)
    const others = [
      digestOf('kez', 1, '\xc0', sibling),
      digestOf('key', 2, '\xc0', sibling),
      digestOf('key', 1, '\xc2', sibling),
      digestOf('key', 1, '\xc0', { ...sibling, origin: originId('00112233445566778899aabbccddeefe') }),
      digestOf('key', 1, '\xc0', { ...sibling, seq: 8 }),
      digestOf('key', 1, '\xc0', { ...sibling, time: sibling.time + 1 }),
      digestOf('key', 1, '\xc0', { ...sibling, agent: 'agent-8' }),
      digestOf('key', 1, '\xc0', { ...sibling, value: Uint8Array.of(2) }),
      digestOf('key', 1, '\xc0', { ...sibling, expires: 1 }),
    ]
    expect(new Set([base, ...others]).size).toBe(others.length + 1)
    expect(digestOf('key', 1, '\xc0', { ...sibling })).toBe(base)
  })

  test('is the same in every version, because it is part of the protocol', () => {
    expect(digestOf('key', 1, '\xc0', sibling)).toMatchInlineSnapshot(`"c8436051f0dde759e1d8241e2898fe3c"`)
    expect([leafOf('key'), leafOf('schlüssel'), leafOf('😀')]).toMatchInlineSnapshot(`
      [
        61789,
        52404,
        3582,
      ]
    `)
  })
})

describe('the tree', () => {
  test('takes memory only for leaves in use, and finds each of them', () => {
    const before = process.memoryUsage().arrayBuffers
    const small = Array.from({ length: 200 }, (_, space) => {
      const tree = new MerkleTree(space, new MapRows())
      tree.touch(leafCount - 1)
      return tree
    })
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(small.length * 10_000)
    const tree = new MerkleTree(0, new MapRows())
    const sumOf = (leaf: number): Uint32Array => Uint32Array.of(leaf, 1, 2, 3, 4)
    // An odd step visits all leaves, neighbours far apart.
    const leaves = Array.from({ length: leafCount }, (_, i) => (i * 40_503) % leafCount)
    for (const leaf of leaves) tree.shift(leaf, sumOf(leaf))
    expect(leaves.filter((leaf) => tree.leaf(leaf)[0] !== leaf)).toEqual([])
  })

  test('sums are additive: neither order nor intermediate states change them, and duplicates do not cancel', () => {
    const rows = new MapRows()
    const [one, two] = [new MerkleTree(0, rows), new MerkleTree(0, rows)]
    const at = (i: number): Sibling => ({ ...sibling, seq: i + 1 })
    for (let i = 0; i < 500; i++) {
      digestSibling(`k${i}`, '\x01\xc0', at(i))
      one.add(leafOf(`k${i}`))
    }
    for (let i = 499; i >= 0; i--) {
      for (const step of ['add', 'subtract', 'add'] as const) {
        digestSibling(`k${i}`, '\x01\xc0', at(i))
        two[step](leafOf(`k${i}`))
      }
    }
    expect([...one.root]).toEqual([...two.root])
    expect(one.root[4]).toBe(500)
    digestSibling('k0', '\x01\xc0', at(0))
    two.add(leafOf('k0'))
    digestSibling('k0', '\x01\xc0', at(0))
    two.add(leafOf('k0'))
    expect([...two.root.subarray(0, 4)]).not.toEqual([...one.root.subarray(0, 4)])
  })

  test('keys spread over the leaves', () => {
    const used = new Set(Array.from({ length: 20_000 }, (_, i) => leafOf(`task-${i}`)))
    // Of n balls in m bins, m (1 - e^(-n / m)) bins are hit on average.
    const expected = leafCount * (1 - Math.exp(-20_000 / leafCount))
    expect(Math.abs(used.size - expected)).toBeLessThan(0.02 * expected)
  })

  test('rows that were loaded in order are not read again, and earlier changes stay', () => {
    const rows = new MapRows()
    const add = (tree: MerkleTree, from: number, to: number): void => {
      for (let i = from; i < to; i++) {
        digestSibling(`k${i}`, '\x01\xc0', { ...sibling, seq: i + 1 })
        tree.add(leafOf(`k${i}`))
      }
    }
    const before = new MerkleTree(0, rows)
    add(before, 0, 500)
    const after = opened(before, rows)
    add(after, 500, 700)
    const leafRows = rows.list(spaceRange(table.leaf, 0))
    for (const [key, row] of leafRows) after.loadLeaf(key, row)
    expect(after.wasInitiallyEmpty(leafOf('k1000'))).toBe(false)
    after.markRowsComplete()
    rows.get = () => expect.fail('a row is read')
    add(after, 700, 2000)
    add(before, 500, 2000)
    // Whether it was used before or after all rows were loaded.
    for (const key of ['k600', 'k1000', 'k5000']) expect(after.wasInitiallyEmpty(leafOf(key)), key).toBe(true)
    expect(after.wasInitiallyEmpty(leafOf('k1'))).toBe(false)
    for (let leaf = 0; leaf < leafCount; leaf++) expect(after.leaf(leaf)).toEqual(before.leaf(leaf))
    expect(after.root).toEqual(before.root)
  })

  test('a leaf without a row was empty, unless a row is missing', () => {
    const rows = new MapRows()
    const before = new MerkleTree(0, rows)
    for (const key of ['k1', 'k2']) {
      digestSibling(key, '\x01\xc0', sibling)
      before.add(leafOf(key))
    }
    const after = opened(before, rows)
    const [lost, [key, row]] = rows.list(spaceRange(table.leaf, 0)) as [unknown, [Uint8Array, Uint8Array]]
    expect(lost).toBeDefined()
    after.loadLeaf(key, row)
    after.markRowsComplete()
    expect(after.wasInitiallyEmpty(leafOf('k3'))).toBe(false)
  })

  test('a corrupt row leaves its leaf unread', () => {
    const rows = new MapRows()
    const before = new MerkleTree(0, rows)
    digestSibling('k', '\x01\xc0', sibling)
    before.add(leafOf('k'))
    const after = opened(before, rows)
    const [[key]] = rows.list(spaceRange(table.leaf, 0)) as [[Uint8Array, Uint8Array]]
    expect(() => after.loadLeaf(key, Uint8Array.of(1, 2))).toThrow()
    expect(after.leaf(leafOf('k'))).toEqual(before.leaf(leafOf('k')))
  })
})
