import { expect, test } from 'vitest'
import { MapRows, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'
import { buildIndexes } from '../../../packages/testing/sim/node-driver.ts'
import { prng } from '../../base/prng.ts'
import type { Value } from '../../base/encoding/value.ts'
import { requireOperation, typeOf } from '../../crdt/types/all-types.ts'
import { register } from '../../crdt/types/register.ts'
import { encodeIndexValue } from './index-value-codec.ts'
import type { Replica } from '../replica.ts'
import { table, tableRange } from '../rows/row-keys.ts'
import { fromFixedPoint, type IndexDefinition, type SecondaryIndex } from './secondary-index.ts'
import type { IndexObserver } from './space-indexes.ts'
import type { Space } from '../space.ts'
import { firstSeed, sized } from '../../../test/support/random-runs.ts'

const byValue: IndexDefinition = {
  signature: 'by value',
  prefix: 'k-',
  partOf: () => '',
  terms: (entry) => {
    const { value } = register.read(entry.cells(register.id))
    return value === undefined ? [] : [{ value, amount: 0.1 }]
  },
}

const ignore = (): void => undefined
const observer: IndexObserver = {
  indexed: ignore,
  entryRemoved: ignore,
  built: ignore,
  scanNeeded: ignore,
  hasBacklog: false,
}

class Node {
  readonly rows: MapRows
  readonly replica: Replica
  readonly space: Space

  /** Without definitions it behaves as a version that has no indexes. */
  constructor(rows: MapRows, definitions?: readonly IndexDefinition[]) {
    this.rows = rows
    this.replica = openReplica(rows)
    this.space = this.replica.open('s')
    if (definitions !== undefined) this.space.indexes.define(definitions, observer)
  }

  get index(): SecondaryIndex {
    return this.space.indexes.find(byValue.signature) as SecondaryIndex
  }

  write(key: string, value: Value | undefined): void {
    this.replica.transact(this.space, { nowMs: 1, agent: 'a', reason: undefined }, (change) => {
      if (value === undefined) change.delete(this.space.entry(key), typeOf)
      else change.run(this.space.entry(key), register, requireOperation(register, 'set'), { value })
    })
  }

  keysOf(value: Value): string[] {
    return Array.from(this.index.postings(value), ([key]) => key).sort()
  }

  build(): void {
    buildIndexes(this.space, (range) => this.rows.list(range))
  }

  commit(): MapRows {
    commit(this.replica, this.rows)
    return this.rows
  }
}

test('encoded values sort as the values do, and none is a prefix of another', () => {
  const numbers = [-1e300, -2, -1.5, -1e-300, 0, 1e-300, 1, 2, 256, 1e300]
  const strings = ['', '\u0000', '\u0000a', 'a', 'a\u0000', 'a\u0001', 'ab', '\uffff', '😀']
  const arrays = [[], [null], [1], [1, 'a'], [1, 'b'], [2], ['a'], ['a', 1], ['a\u0000']]
  const sorted: Value[] = [
    null,
    false,
    true,
    ...numbers,
    ...strings,
    Uint8Array.of(0),
    Uint8Array.of(255),
    ...arrays,
    { a: 1 },
  ]
  const encoded = sorted.map(encodeIndexValue)
  expect(encoded.toSorted()).toEqual(encoded)
  expect(encoded.filter((a, at) => encoded.some((b, other) => at !== other && b.startsWith(a)))).toEqual([])
})

test('[M30] the index agrees with the entries through unstored batches and crashes', () => {
  const random = prng(firstSeed + 6)
  let node = new Node(new MapRows(), [byValue])
  let model = new Map<string, number>()
  let stored = new Map(model)
  for (let step = 0; step < sized(400, 1_500); step++) {
    const key = `k-${random.below(20)}`
    const value = random.chance(0.25) ? undefined : random.below(4)
    node.write(key, value)
    if (value === undefined) model.delete(key)
    else model.set(key, value)
    if (random.chance(0.1)) {
      node.commit()
      stored = new Map(model)
    } else if (random.chance(0.03)) {
      node = new Node(node.rows, [byValue])
      model = new Map(stored)
    }
    const sought = random.below(4)
    const keys = [...model].flatMap(([name, held]) => (held === sought ? [name] : [])).sort()
    expect([node.keysOf(sought), node.index.count(sought)]).toEqual([keys, keys.length])
    expect(fromFixedPoint(node.index.sum(sought))).toBe(keys.length / 10)
  }
  const inRange = [...model.values()].filter((value) => value >= 1 && value <= 2)
  expect(node.commit().list(node.index.range(1, 2))).toHaveLength(inRange.length)
  for (const key of model.keys()) node.write(key, undefined)
  expect(node.commit().list(tableRange(table.index))).toHaveLength(1)
})

test('[M30] a lookup sees a batch that is taken and not yet stored', () => {
  const node = new Node(new MapRows(), [byValue])
  node.write('k-1', 1)
  node.replica.takeBatch(new MapRows())
  node.write('k-2', 1)
  expect(node.keysOf(1)).toEqual(['k-1', 'k-2'])
})

test('[M30] a change writes the same few rows however many entries share the value', () => {
  const node = new Node(new MapRows(), [byValue])
  for (let at = 0; at < 2_000; at++) node.write(`k-${at}`, 'parent')
  node.commit()
  node.write('k-1000', undefined)
  const batch = new MapRows()
  node.replica.takeBatch(batch)
  const rows = batch.list(tableRange(table.index))
  expect(rows.reduce((sum, [key, value]) => sum + key.length + value.length, 0)).toBeLessThan(400)
  expect(node.index.count('parent')).toBe(1_999)
})

test('[M30] a build continues after a crash, and includes what is written meanwhile', () => {
  const old = new Node(new MapRows())
  for (const key of ['k-1', 'k-2', 'k-3', 'other']) old.write(key, 1)
  const first = new Node(old.commit(), [byValue])
  first.space.indexes.nextScan()?.visit('k-1')
  first.write('k-0', 1)
  first.write('k-3', 2)
  const second = new Node(first.commit(), [byValue])
  expect([second.index.isBuilt, second.space.indexes.nextScan()?.after]).toEqual([false, 'k-1'])
  second.build()
  expect([second.index.isBuilt, second.keysOf(1)]).toEqual([true, ['k-0', 'k-1', 'k-2']])
  expect(new Node(second.commit(), [byValue]).space.indexes.nextScan()).toBeUndefined()
})

test('[M30] an index is rebuilt if a version without indexes has written in between', () => {
  const first = new Node(new MapRows(), [byValue])
  first.write('k-1', 1)
  const old = new Node(first.commit())
  old.write('k-1', undefined)
  old.write('k-2', 1)
  const second = new Node(old.commit(), [byValue])
  expect([second.index.isBuilt, second.keysOf(1)]).toEqual([false, []])
  second.build()
  expect(second.keysOf(1)).toEqual(['k-2'])
  const obsolete = second.space.indexes.obsolete()
  expect(obsolete && second.commit().list(obsolete.rows)).toHaveLength(3)
})

test('an index with a missing row is rebuilt, and the write succeeds', () => {
  const node = new Node(new MapRows(), [byValue])
  node.write('k-1', 1)
  for (const [key] of node.commit().list(node.index.range(1, 1))) node.rows.del(key)
  node.write('k-2', 1)
  node.build()
  expect(node.keysOf(1)).toEqual(['k-1', 'k-2'])
})

test('a space without indexes has no index rows', () => {
  const node = new Node(new MapRows(), [])
  node.write('k-1', 1)
  expect(node.commit().list(tableRange(table.index))).toEqual([])
})
