/**
 * The counter: a PN-counter (Shapiro et al., 2011), exact for integers up to 2^53 - 1. Each origin has its own cell,
 * which holds the total that the origin has added (`plus`) and the total that it has subtracted (`minus`). The
 * counter's value is the sum of `plus - minus` over all origins. A cell's path is the origin's 16 bytes, and its value
 * is `[plus, minus]`.
 *
 * Deleting a counter does not reliably reset it. A concurrent increment rewrites its origin's running totals, which
 * restores everything that this origin had added.
 */
import { binaryString, fromBinaryString, toHex } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import type { Path, Siblings } from '../cell-model-and-merge.ts'
import { originBytes, writeOrigin, type OriginId } from '../version-vector.ts'
import type { Cells, CrdtType } from '../crdt-type-interface.ts'
import { integerArgument } from '../argument-validators.ts'

/** The totals of one origin. */
interface Totals {
  readonly plus: number
  readonly minus: number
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

function encode(plus: number, minus: number): Uint8Array {
  writer.begin()
  writer.array(2)
  writer.number(plus)
  writer.number(minus)
  return writer.finish()
}

/** Decodes a counter cell. Returns undefined for invalid content from a faulty peer. */
export function decodeTotals(bytes: Uint8Array): Totals | undefined {
  try {
    const reader = new Reader(bytes)
    if (reader.array() !== 2) return undefined
    const totals = { plus: reader.uint(), minus: reader.uint() }
    reader.finish()
    return totals
  } catch {
    return undefined
  }
}

/**
 * Returns the latest valid totals in the cell of `origin`. A cell normally has one sibling. It has several only after a
 * fork, in which two copies of a node wrote under the same origin. Totals that a different origin wrote during a repair
 * rank below any that `origin` wrote itself.
 */
function totalsOf(origin: OriginId, siblings: Siblings): Totals | undefined {
  let latest: Totals | undefined
  let latestSeq = 0
  for (const sibling of siblings) {
    const seq = sibling.origin === origin ? sibling.seq : 0
    const totals = seq >= latestSeq ? decodeTotals(sibling.value) : undefined
    if (totals === undefined) continue
    latest = totals
    latestSeq = seq
  }
  return latest
}

/** Returns the totals of each origin. `own` is the origin that is about to write, if any. */
function collect(cells: Cells, own?: OriginId): ReadonlyMap<OriginId, Totals> {
  const ownPath = own && counterPath(own)
  const byOrigin = new Map<OriginId, Totals>()
  for (const [path, siblings] of cells.all()) {
    // Compare with this origin's own path first. It is usually the only cell, and `originOf` would cost more than
    // reading the cell.
    const origin = path === ownPath ? own : originOf(path)
    if (origin === undefined) continue
    const totals = totalsOf(origin, siblings)
    if (totals !== undefined) byOrigin.set(origin, totals)
  }
  return byOrigin
}

/** Returns the counter's value. It is exact as long as the result is a safe integer, even if partial sums are not. */
function sumOf(byOrigin: ReadonlyMap<OriginId, Totals>): number {
  let sum = 0
  for (const { plus, minus } of byOrigin.values()) {
    sum += plus - minus
    if (!Number.isSafeInteger(sum)) return longSumOf(byOrigin)
  }
  return sum
}

function longSumOf(byOrigin: ReadonlyMap<OriginId, Totals>): number {
  let sum = 0n
  for (const { plus, minus } of byOrigin.values()) sum += BigInt(plus) - BigInt(minus)
  return Number(sum)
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
      result: 'total',
      run(cells, change, args) {
        const by = integerArgument(args, 'by')
        const { origin } = change
        const byOrigin = collect(cells, origin)
        const sum = sumOf(byOrigin) + by
        if (by === 0) return sum
        const own = byOrigin.get(origin)
        const plus = (own?.plus ?? 0) + (by > 0 ? by : 0)
        const minus = (own?.minus ?? 0) + (by < 0 ? -by : 0)
        if (plus > max || minus > max || !Number.isSafeInteger(sum)) throw overflow(by)
        change.putBytes(counterPath(origin), encode(plus, minus))
        return sum
      },
    },
  },
  read(cells) {
    const sum = sumOf(collect(cells))
    return { value: Math.min(Math.max(sum, -max), max), concurrent: [] }
  },
  isContested: () => false,
}
