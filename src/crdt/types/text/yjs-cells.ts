/**
 * The bytes in the cells of a text. A cell holds one of three things:
 *
 * - A Yjs update.
 * - A *fragment* of an update that is too large for one cell. The fragments of one update may span several deltas,
 *   and have no effect until all are present.
 * - A *table* of authors, which a compaction writes for the cells that it replaces.
 *
 * The last two begin with an empty update. No valid update has further bytes after that, so a writer cannot submit
 * them.
 */
import { concatBytes, toHex, utf8 } from '../../../base/encoding/bytes.ts'
import { BoundedReader, catchRejection, rejectBytes } from '../../../base/encoding/bounded-reader.ts'
import { limits } from '../../../base/limits.ts'
import type { Range } from './clock-ranges.ts'
import { binOf, maxCompactedCellBytes, type CellSource } from '../../type-helpers/materialized-document.ts'
import { sha256 } from '../../type-helpers/sha256.ts'
import { UpdateSource, type Flaw } from './yjs-apply-updates.ts'
import type { Claim } from './yjs-authors.ts'
import { checkUpdate, type Update } from './yjs-check.ts'
import { uints } from './yjs-encode.ts'

const tableTag = 1
const fragmentTag = 2
const digestBytes = 32
/** The size of the largest update that fits in one cell, after the header of a MessagePack byte string. */
const maxUpdateBytes = limits.valueBytes - 5
/** A range takes up to 16 bytes, so a claim with this many fits in a cell. */
const maxRangesPerClaim = 4096

interface Fragment {
  /** The SHA-256 hash of the whole update, which identifies the fragments that belong together. */
  readonly digest: string
  readonly index: number
  readonly count: number
  readonly bytes: Uint8Array
}

interface Content {
  readonly source?: UpdateSource
  readonly fragment?: Fragment
  readonly table?: readonly Claim[]
}

export class TextCell implements CellSource {
  readonly bytes: Uint8Array
  readonly fragment: Fragment | undefined
  readonly table: readonly Claim[] | undefined
  /** The update. All its fragments share it, once `joinFragments` has found them. A table has none. */
  source: UpdateSource | undefined

  constructor(bytes: Uint8Array, { source, fragment, table }: Content) {
    this.bytes = bytes
    this.source = source
    this.fragment = fragment
    this.table = table
  }

  get flaw(): Flaw | undefined {
    return this.source?.flaw
  }
}

/** Parses untrusted bytes. Returns undefined if they are invalid. */
export function parseCell(bytes: Uint8Array): TextCell | undefined {
  const isUpdate = bytes.length <= 2 || bytes[0] !== 0 || bytes[1] !== 0
  const parsed = isUpdate ? checkUpdate(bytes) : catchRejection(() => readTagged(new BoundedReader(bytes, 2)))
  if ('rejection' in parsed) return undefined
  return new TextCell(bytes, 'sections' in parsed ? { source: new UpdateSource(parsed) } : parsed)
}

function readTagged(reader: BoundedReader): Content {
  const tag = reader.byte()
  if (tag === fragmentTag) {
    const digest = toHex(reader.view(digestBytes))
    const index = reader.uint()
    const count = reader.uint()
    if (index >= count) rejectBytes('fragment index exceeds the count')
    return { fragment: { digest, index, count, bytes: reader.view(reader.end - reader.at) } }
  }
  if (tag !== tableTag) rejectBytes('unknown tag')
  const table: Claim[] = []
  while (!reader.done) table.push(readClaim(reader))
  return { table }
}

function readClaim(reader: BoundedReader): Claim {
  const client = reader.uint()
  const time = reader.uint()
  const agent = reader.string()
  const ranges: Range[] = []
  for (let left = reader.count(2); left > 0; left--) {
    const previous = ranges.at(-1)?.end ?? -1
    const clock = reader.uint()
    const end = reader.uint()
    if (clock <= previous || end <= clock) rejectBytes('ranges are not ascending')
    ranges.push({ clock, end })
  }
  if (ranges.length === 0) rejectBytes('empty claim')
  return { client, agent, time, ranges }
}

/** Reports whether a cell is a fragment that has not been joined with the others of its update. */
export function isLoose({ fragment, source }: TextCell): boolean {
  return fragment !== undefined && source === undefined
}

/** Gives each complete set of fragments among `cells` its update. */
export function joinFragments(cells: readonly TextCell[]): void {
  const loose = cells.filter(isLoose)
  for (const group of Map.groupBy(loose, ({ fragment }) => fragment?.digest).values()) {
    const fragments = group.flatMap(({ fragment }) => fragment ?? [])
    const parts = new Map(fragments.map(({ index, bytes }) => [index, bytes]))
    if (fragments.some(({ count }) => count !== parts.size)) continue
    const update = checkUpdate(concatBytes([...parts].sort(([a], [b]) => a - b).map(([, bytes]) => bytes)))
    if ('rejection' in update) continue
    const source = new UpdateSource(update)
    for (const cell of group) cell.source = source
  }
}

/** Returns the distinct updates of these cells. */
export function sourcesOf(cells: readonly TextCell[]): UpdateSource[] {
  return [...new Set(cells.flatMap(({ source }) => source ?? []))]
}

/** Parses the encoded values of some cells of one text, such as those that a delta wrote, and omits invalid ones. */
export function cellsIn(values: readonly Uint8Array[]): TextCell[] {
  const cells = values.flatMap((value) => parseCell(binOf(value) ?? new Uint8Array(0)) ?? [])
  joinFragments(cells)
  return cells
}

/** Returns the complete updates in the encoded values of some cells of one text. */
export function updatesIn(values: readonly Uint8Array[]): Update[] {
  return sourcesOf(cellsIn(values)).map(({ update }) => update)
}

/** Returns the cells that store an update: one, or its fragments. */
export function updateCells(source: UpdateSource): TextCell[] {
  const { bytes } = source
  if (bytes.length <= maxUpdateBytes) return [new TextCell(bytes, { source })]
  const digest = sha256(bytes)
  // Fragments of equal size are all too large to become part of a segment, which would separate them.
  const count = Math.ceil(bytes.length / maxCompactedCellBytes)
  const size = Math.ceil(bytes.length / count)
  return Array.from({ length: count }, (_, index) => {
    const part = bytes.subarray(index * size, (index + 1) * size)
    const encoded = concatBytes([Uint8Array.of(0, 0, fragmentTag), digest, uints([index, count]), part])
    return new TextCell(encoded, { source })
  })
}

/** Returns the cells that store these claims. */
export function tableCells(claims: readonly Claim[]): TextCell[] {
  const tables: { readonly claims: Claim[]; readonly parts: Uint8Array[]; sizeBytes: number }[] = []
  for (const claim of claims.flatMap(splitClaim)) {
    const part = encodeClaim(claim)
    let table = tables.at(-1)
    if (table === undefined || table.sizeBytes + part.length > maxCompactedCellBytes) {
      tables.push((table = { claims: [], parts: [Uint8Array.of(0, 0, tableTag)], sizeBytes: 0 }))
    }
    table.claims.push(claim)
    table.parts.push(part)
    table.sizeBytes += part.length
  }
  return tables.map((table) => new TextCell(concatBytes(table.parts), { table: table.claims }))
}

function splitClaim(claim: Claim): Claim[] {
  return Array.from({ length: Math.ceil(claim.ranges.length / maxRangesPerClaim) }, (_, at) => ({
    ...claim,
    ranges: claim.ranges.slice(at * maxRangesPerClaim, (at + 1) * maxRangesPerClaim),
  }))
}

function encodeClaim({ client, time, agent, ranges }: Claim): Uint8Array {
  const name = utf8(agent)
  const bounds = ranges.flatMap(({ clock, end }) => [clock, end])
  return concatBytes([uints([client, time, name.length]), name, uints([ranges.length, ...bounds])])
}
