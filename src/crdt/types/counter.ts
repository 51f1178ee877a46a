/**
 * The counter: a PN-counter (Shapiro et al., 2011), exact for integers up to 2^53 - 1. Each origin has its own cell,
 * which holds the total that the origin has added (`plus`) and the total that it has subtracted (`minus`). The
 * counter's value is the sum of `plus - minus` over all origins. A cell's path is the origin's 16 bytes, and its value
 * is `[plus, minus, absorbed]`.
 *
 * `absorbed` is empty except in counters that Skein 0.2 wrote to. After a restart, that version removed the cells of
 * the node's earlier origins, and copied each into the new cell's `absorbed` list as `[origin, seq, plus, minus]`. One
 * origin's totals can therefore appear in several places. Readers count only the copy with the highest sequence number,
 * so nothing is counted twice or lost.
 *
 * Deleting a counter does not reliably reset it. A concurrent increment rewrites its origin's running totals, which
 * restores everything that this origin had added.
 */
import { binaryString, fromBinaryString, toHex } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { appended } from '../../base/collections/short-lists.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import type { Path, Siblings } from '../cell-model-and-merge.ts'
import { nodeOf, originBytes, readOrigin, writeOrigin, type OriginId } from '../version-vector.ts'
import type { Cells, CrdtType } from '../crdt-type-interface.ts'
import { integerArgument } from './argument-validators.ts'

/** The totals of one origin as of one sequence number. */
interface Tally {
  readonly origin: OriginId
  /**
   * The sequence number of the delta that wrote these totals. If a different origin wrote them during a repair, it is
   * 0, which ranks them below any totals that `origin` wrote itself.
   */
  readonly seq: number
  readonly plus: number
  readonly minus: number
}

interface Totals extends Tally {
  readonly absorbed: readonly Tally[]
}

const max = Number.MAX_SAFE_INTEGER
const pathHead = '\xc4\x10'

const writer = new Writer()
/** Caches that map origins to cell paths and back. They can hold all origins of a space. */
const paths = new Map<OriginId, Path>()
const origins = new Map<Path, OriginId>()

export function counterPath(origin: OriginId): Path {
  let path = paths.get(origin)
  if (path === undefined) {
    writer.begin()
    writeOrigin(writer, origin)
    path = binaryString(writer.finish())
    remember(path, origin)
  }
  return path
}

function originOf(path: Path): OriginId | undefined {
  let origin = origins.get(path)
  if (origin === undefined && path.length === pathHead.length + originBytes && path.startsWith(pathHead)) {
    origin = toHex(fromBinaryString(path.slice(pathHead.length))) as OriginId
    remember(path, origin)
  }
  return origin
}

function remember(path: Path, origin: OriginId): void {
  if (paths.size >= limits.frameOrigins) {
    paths.clear()
    origins.clear()
  }
  paths.set(origin, path)
  origins.set(path, origin)
}

function encode(plus: number, minus: number, absorbed: readonly Tally[]): Uint8Array {
  writer.begin()
  writer.array(3)
  writer.number(plus)
  writer.number(minus)
  writer.array(absorbed.length)
  for (const record of absorbed) {
    writer.array(4)
    writeOrigin(writer, record.origin)
    writer.number(record.seq)
    writer.number(record.plus)
    writer.number(record.minus)
  }
  return writer.finish()
}

/**
 * Decodes a counter cell, or throws `malformed`. `absorbed` is a list, written by Skein 0.2, of the totals that the
 * same node had before it restarted. A record in it for another node is invalid.
 */
function decode(bytes: Uint8Array, origin: OriginId, seq: number): Totals {
  const reader = new Reader(bytes)
  if (reader.array() !== 3) reader.fail('a counter cell must have three parts')
  const plus = reader.uint()
  const minus = reader.uint()
  const absorbed: Tally[] = []
  for (let left = reader.array(); left > 0; left--) {
    if (reader.array() !== 4) reader.fail('a counter record must have four parts')
    const record = { origin: readOrigin(reader), seq: reader.uint(), plus: reader.uint(), minus: reader.uint() }
    if (nodeOf(record.origin) !== nodeOf(origin)) reader.fail('counter record belongs to another node')
    absorbed.push(record)
  }
  reader.finish()
  return { origin, seq, plus, minus, absorbed }
}

/**
 * Decodes the valid siblings of a counter cell. A cell normally has one sibling. It has several only after a fork, in
 * which two copies of a node wrote under the same origin.
 */
function totalsOf(origin: OriginId, siblings: Siblings): readonly Totals[] {
  let totals: Totals[] = []
  for (const sibling of siblings) {
    try {
      totals = appended(totals, decode(sibling.value, origin, sibling.origin === origin ? sibling.seq : 0))
    } catch {
      // Skip invalid content from a faulty peer.
    }
  }
  return totals
}

/** For each origin, keeps the totals with the highest sequence number. */
class LatestTotals {
  readonly #tallies = new Map<OriginId, Tally>()

  takeAll(cell: readonly Totals[]): void {
    for (const totals of cell) for (const tally of [totals, ...totals.absorbed]) this.#take(tally)
  }

  #take(tally: Tally): void {
    if (tally.seq >= (this.#tallies.get(tally.origin)?.seq ?? 0)) this.#tallies.set(tally.origin, tally)
  }

  of(origin: OriginId): Tally | undefined {
    return this.#tallies.get(origin)
  }

  /**
   * Returns the totals of all origins except `origin`, sorted by origin so that the order is the same on every replica.
   */
  recordsExcept(origin: OriginId): readonly Tally[] {
    return [...this.#tallies.values()]
      .filter((tally) => tally.origin !== origin)
      .sort((a, b) => (a.origin < b.origin ? -1 : 1))
  }

  /** Returns the counter's value. It is exact as long as the result is a safe integer, even if partial sums are not. */
  sum(): number {
    let sum = 0
    for (const { plus, minus } of this.#tallies.values()) {
      const next = sum + (plus - minus)
      if (!Number.isSafeInteger(next)) return this.#longSum()
      sum = next
    }
    return sum
  }

  #longSum(): number {
    let sum = 0n
    for (const { plus, minus } of this.#tallies.values()) sum += BigInt(plus) - BigInt(minus)
    return Number(sum)
  }
}

/**
 * Adds the totals in all cells to `count`. Returns the decoded siblings of the cell that belongs to the origin `own`.
 */
function collect(count: LatestTotals, cells: Cells, own?: OriginId): readonly Totals[] {
  const ownPath = own && counterPath(own)
  let live: readonly Totals[] = []
  for (const [path, siblings] of cells.all()) {
    // Compare with this origin's own path first. It is usually the only cell, and `originOf` would cost more than
    // reading the cell.
    const origin = path === ownPath ? own : originOf(path)
    if (origin === undefined) continue
    const cell = totalsOf(origin, siblings)
    count.takeAll(cell)
    if (origin === own) live = cell
  }
  return live
}

function overflow(by: number): SkeinError {
  return new SkeinError('out_of_range', `adding ${by} would exceed the safe integer range`, { by })
}

export const counter: CrdtType<number> = {
  id: 3,
  name: 'counter',
  countsByOrigin: true,
  merge: 'the sum of the increments of all origins, each counted once',
  operations: {
    incr: {
      parameters: ['by'],
      run(cells, change, args) {
        const by = integerArgument(args, 'by')
        if (by === 0) return
        const { origin } = change
        const count = new LatestTotals()
        const live = collect(count, cells, origin)
        const sum = count.sum() + by
        // Look up this origin's totals in `count`, which covers all cells. The origin's own cell may be missing,
        // because a clone of this node running Skein 0.2 may have moved the totals into the `absorbed` list of its own
        // cell.
        const own = count.of(origin)
        const plus = (own?.plus ?? 0) + (by > 0 ? by : 0)
        const minus = (own?.minus ?? 0) + (by < 0 ? -by : 0)
        if (plus > max || minus > max || !Number.isSafeInteger(sum)) throw overflow(by)
        const absorbed = new LatestTotals()
        absorbed.takeAll(live)
        change.putBytes(counterPath(origin), encode(plus, minus, absorbed.recordsExcept(origin)))
      },
    },
  },
  read(cells) {
    const count = new LatestTotals()
    collect(count, cells)
    const sum = count.sum()
    return { value: Math.min(Math.max(sum, -max), max), concurrent: [] }
  },
  isContested: () => false,
}
