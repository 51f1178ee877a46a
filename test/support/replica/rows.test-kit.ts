/** A sorted map of rows, and an independent check of what they should add up to. */
import { binaryString, utf8 } from '../../../src/base/encoding/bytes.ts'
import { hash128, lanes } from '../../../src/base/encoding/murmur-hash.ts'
import { Reader } from '../../../src/base/encoding/msgpack.ts'
import type { Row, RowRange, RowReader, RowScanner, RowSink } from '../../../src/base/row-interfaces.ts'
import { cellKey } from '../../../src/crdt/change-set.ts'
import { noSiblings, type Path, type Siblings, type TypeId } from '../../../src/crdt/cell-model-and-merge.ts'
import { decodeDelta, extendsChain, startChain } from '../../../src/crdt/delta.ts'
import { versionOf } from '../../../src/crdt/entry-version.ts'
import { SiblingSummary } from '../../../src/crdt/sibling-summary.ts'
import { covers } from '../../../src/crdt/version-vector.ts'
import { encodeSnapshot } from '../../../src/crdt/canonical-snapshot.ts'
import { Replica, type ReplicaConfig } from '../../../src/replica/replica.ts'
import { entryKeyOf, spaceRange, table, tableRange, tablesToOpen } from '../../../src/replica/rows/row-keys.ts'
import type { Space } from '../../../src/replica/space.ts'
import { digestSibling, leafOf, readSum } from '../../../src/replica/merkle-tree.ts'

export class MapRows implements RowReader, RowSink, RowScanner {
  readonly rows: Map<string, Uint8Array> = new Map()

  get(key: Uint8Array): Uint8Array | undefined {
    return this.rows.get(binaryString(key))
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.rows.set(binaryString(key), value.slice())
  }

  del(key: Uint8Array): void {
    this.rows.delete(binaryString(key))
  }

  list({ gte, lt }: RowRange): Row[] {
    const [from, to] = [binaryString(gte), binaryString(lt)]
    const names = [...this.rows.keys()].filter((name) => name >= from && name < to)
    return names
      .sort()
      .map((name) => [Uint8Array.from(name, (unit) => unit.charCodeAt(0)), this.rows.get(name) as Uint8Array])
  }

  async *range(range: RowRange): AsyncIterable<readonly Row[]> {
    yield this.list(range)
  }

  clone(): MapRows {
    const copy = new MapRows()
    for (const [key, value] of this.rows) copy.rows.set(key, value)
    return copy
  }
}

export class CountedRows extends MapRows {
  reads = 0
  readBytes = 0
  writtenBytes = 0

  override get(key: Uint8Array): Uint8Array | undefined {
    const row = super.get(key)
    this.reads++
    this.readBytes += row?.length ?? 0
    return row
  }

  override put(key: Uint8Array, value: Uint8Array): void {
    this.writtenBytes += key.length + value.length
    super.put(key, value)
  }

  override del(key: Uint8Array): void {
    this.writtenBytes += key.length
    super.del(key)
  }
}

/** The key of a local row that no part of the node knows. */
export function unknownLocalKey(name: string): Uint8Array {
  return Uint8Array.of(table.local, ...utf8(name))
}

export function commit(replica: Replica, rows: RowSink): void {
  const batch = replica.takeBatch(rows)
  if (batch > 0) replica.stored(batch)
}

let incarnations = 0

export function openReplica(
  rows: MapRows,
  node: string = 'aaaaaaaaaaaaaaaa',
  more: Partial<ReplicaConfig> = {},
): Replica {
  const replica = new Replica({
    node,
    epoch: (++incarnations).toString(16).padStart(16, '0'),
    rows,
    cacheBytes: 1_000_000,
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    ...more,
  })
  for (const each of tablesToOpen) {
    for (const [key, value] of rows.list(tableRange(each))) replica.load(key, value)
  }
  return replica
}

/** Every live cell of a space, read from committed rows alone. */
export function cellsOf(rows: MapRows, space: Space): (readonly [string, TypeId, Path, Siblings])[] {
  const cells: (readonly [string, TypeId, Path, Siblings])[] = []
  for (const [rowKey, row] of rows.list(spaceRange(table.entry, space.number))) {
    const key = entryKeyOf(rowKey)
    const entry = space.entries.fromRow(key, row)
    for (const type of entry.storedTypes) {
      for (const [path, siblings] of entry.cells(type).all()) cells.push([key, type, path, siblings])
    }
  }
  return cells
}

export function snapshotOf(rows: MapRows, space: Space): Uint8Array {
  return encodeSnapshot(space.vector, cellsOf(rows, space))
}

/** The differences between what the directories of large entries record and their cells. */
function summaryFaults(rows: MapRows, space: Space): string[] {
  const describe = ({ last, heads, digest }: SiblingSummary): string =>
    [last?.origin, last?.seq, last?.time, last?.agent, versionOf(heads), digest].join(' ')
  return rows.list(spaceRange(table.entry, space.number)).flatMap(([rowKey, row]) => {
    const entry = space.entries.fromRow(entryKeyOf(rowKey), row)
    return (entry.isChunked ? entry.storedTypes : []).flatMap((type) => {
      const cells = [...entry.cells(type).all()]
      const expected = new SiblingSummary()
      for (const [path, siblings] of cells) expected.addCell(cellKey(type, path), siblings)
      const isRight =
        entry.count(type) === cells.length && describe(entry.latest(type) as SiblingSummary) === describe(expected)
      return isRight ? [] : [`the summary of ${entry.key} is not that of its cells`]
    })
  })
}

/** The errors in a space whose changes are all committed. */
export function faults(rows: MapRows, space: Space): string[] {
  const found = summaryFaults(rows, space)
  const sums = new Map<number, Uint32Array>()
  const root = new Uint32Array(5)
  const keys = new Set<string>()
  for (const [key, type, path, siblings] of cellsOf(rows, space)) {
    keys.add(key)
    if (siblings === noSiblings || siblings.length === 0) found.push(`${key} holds an empty cell`)
    const leaf = leafOf(key)
    let sum = sums.get(leaf)
    if (sum === undefined) sums.set(leaf, (sum = new Uint32Array(5)))
    for (const sibling of siblings) {
      if (!covers(space.vector, sibling)) found.push(`${key} holds a dot beyond the vector`)
      digestSibling(key, cellKey(type, path), sibling)
      for (const into of [sum, root]) {
        for (let i = 0; i < 4; i++) into[i] = (into[i] as number) + (lanes[i] as number)
        into[4] = (into[4] as number) + 1
      }
    }
  }
  if (root.some((lane, i) => lane !== space.tree.root[i])) found.push('the root is not the sum of the cells')
  if (keys.size !== space.entries.count)
    found.push(`${space.entries.count} entries are counted, ${keys.size} are there`)
  const leaves = rows.list(spaceRange(table.leaf, space.number))
  if (leaves.length !== sums.size) found.push(`${leaves.length} leaf rows for ${sums.size} leaves`)
  for (const [key, row] of leaves) {
    const leaf = ((key.at(-2) as number) << 8) | (key.at(-1) as number)
    const sum = new Uint32Array(5)
    readSum(row, sum)
    if (sum.some((lane, i) => lane !== sums.get(leaf)?.[i])) found.push(`leaf ${leaf} is not the sum of its cells`)
  }
  for (const log of space.logs.values()) {
    const chain = startChain(space.name, space.generation, log.origin)
    let isKnown = log.floor === 1
    for (let seq = log.floor; seq <= log.seq; seq++) {
      const entry = log.entryOrRemainder(seq)
      if (entry === undefined) {
        found.push(`the log of ${log.origin} lacks ${seq}`)
        continue
      }
      if (!isKnown) continue
      if (entry.isPurged) {
        if (!extendsChain(decodeDelta(log.origin, seq, entry.body), chain))
          found.push(`what is left of ${log.origin}-${seq} has another link`)
        isKnown = false
      }
      hash128(entry.body, 0, entry.body.length, ...([...chain] as [number, number, number, number]))
      chain.set(lanes)
    }
    if (isKnown && chain.some((lane, i) => lane !== log.chain[i])) found.push(`the chain of ${log.origin} is off`)
    if (space.vector.get(log.origin) !== log.seq) found.push(`the vector does not follow the log of ${log.origin}`)
  }
  return found
}

/** The keys of the rows of a table, to count what is left. */
export function rowsIn(rows: MapRows, tableByte: number): number {
  return rows.list(tableRange(tableByte)).length
}

export function bodyOf(space: Space, origin: string, seq: number): Uint8Array {
  for (const log of space.logs.values()) {
    if (log.origin !== origin) continue
    const entry = log.entry(seq)
    if (entry !== undefined) return new Reader(entry.body).bytes.slice()
  }
  throw new Error(`no delta ${origin}-${seq}`)
}
