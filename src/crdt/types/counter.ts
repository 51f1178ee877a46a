/**
 * The counter: a multi-writer PN-counter (Shapiro et al., 2011), exact for integers up to 2^53 - 1. Each origin has one
 * cell, addressed by the origin's 16 bytes. It holds [plus, minus, absorbed]: the running totals of that origin alone,
 * and separate records [origin, seq, plus, minus] for earlier epochs of the same node.
 *
 * Version 0.2 wrote such records to replace the cells of earlier epochs, and one origin may have several. For each
 * origin, readers count only the record with the highest seq, the live cell included, so nothing is counted twice or
 * lost.
 *
 * Deletion is not a reliable reset: a concurrent increment restores everything that its writer had added.
 */
import { binaryString, fromBinaryString, toHex } from '../../base/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { appended } from '../../base/short-lists.ts'
import { Reader, Writer } from '../../base/msgpack.ts'
import type { Path, Siblings } from '../merge-cell.ts'
import { nodeOf, originBytes, readOrigin, writeOrigin, type OriginId } from '../dot.ts'
import type { Cells, CrdtType } from '../type.ts'
import { integerArgument } from './arguments.ts'

/** The totals of one origin as of one sequence number. */
interface Tally {
  readonly origin: OriginId
  /**
   * The sequence of the sibling. 0 if another origin wrote it (a repair), so that the origin's own totals take
   * precedence.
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
/**
 * Caches of the mapping between origins and paths. Like that of `originToBytes`, large enough for all origins of a
 * space.
 */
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
 * Decodes a counter cell, throwing `malformed` for any other shape. Records of other nodes are invalid, because a node
 * absorbs only its own epochs.
 */
function decode(bytes: Uint8Array, origin: OriginId, seq: number): Totals {
  const reader = new Reader(bytes)
  if (reader.array() !== 3) reader.fail('a counter cell has three parts')
  const plus = reader.uint()
  const minus = reader.uint()
  const absorbed: Tally[] = []
  for (let left = reader.array(); left > 0; left--) {
    if (reader.array() !== 4) reader.fail('a record has four parts')
    const record = { origin: readOrigin(reader), seq: reader.uint(), plus: reader.uint(), minus: reader.uint() }
    if (nodeOf(record.origin) !== nodeOf(origin)) reader.fail('a record of another node')
    absorbed.push(record)
  }
  reader.finish()
  return { origin, seq, plus, minus, absorbed }
}

/** Decodes the valid siblings of a cell. There is only one unless the origin has forked. */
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

/** Keeps the totals with the highest sequence for each origin. */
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

  /** The totals of all other origins, in an order that does not depend on arrival. */
  recordsExcept(origin: OriginId): readonly Tally[] {
    return [...this.#tallies.values()]
      .filter((tally) => tally.origin !== origin)
      .sort((a, b) => (a.origin < b.origin ? -1 : 1))
  }

  /** Exact, as long as the sum itself is a safe integer. */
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

/** Adds all cells to `count`, and returns the content of the cell of `own`. */
function collect(count: LatestTotals, cells: Cells, own?: OriginId): readonly Totals[] {
  const ownPath = own && counterPath(own)
  let live: readonly Totals[] = []
  for (const [path, siblings] of cells.all()) {
    // Usually this is the only cell, and the lookup would cost more than reading it.
    const origin = path === ownPath ? own : originOf(path)
    if (origin === undefined) continue
    const cell = totalsOf(origin, siblings)
    count.takeAll(cell)
    if (origin === own) live = cell
  }
  return live
}

function overflow(by: number): SkeinError {
  return new SkeinError('counter_overflow', `adding ${by} would exceed the exact integers`, { by })
}

export const counter: CrdtType<number> = {
  id: 3,
  name: 'counter',
  countsByOrigin: true,
  merge: 'the sum of what every writer added, each origin counted once',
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
        // If a clone of this node absorbed our cell, its record has our latest totals.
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
