/**
 * Reads all entries of a space from one store snapshot, page by page. Such a pass is called a scan. The code that
 * starts a scan supplies a visitor, which may compute Merkle digests, pack cells for a peer, or collect keys. The
 * node's driver does the actual reading, one page per request. A page is visited in steps of bounded size, which may
 * end within a large entry.
 *
 * Entries are always decoded from the snapshot's rows, never taken from the cache, because a scan verifies what is on
 * disk.
 */
import { isBusy, SkeinError } from '../base/errors.ts'
import type { Row, RowReader } from '../base/row-interfaces.ts'
import type { EncodedSibling } from '../crdt/encoded-sibling.ts'
import type { ReadonlyVector, Vector } from '../crdt/version-vector.ts'
import { SnapshotWriter } from '../crdt/canonical-snapshot.ts'
import type { LeafRanges } from '../replica/snapshots/snapshot-merge.ts'
import { stepCost } from '../replica/snapshots/step-cost.ts'
import { StoredEntry } from '../replica/entries/entry.ts'
import { assertIntact } from '../replica/rows/assert-intact.ts'
import { entryKeyOf } from '../replica/rows/row-keys.ts'
import type { Space } from '../replica/space.ts'
import { addDigest, digestEncoded, keyHash, leafCount, leafOfRow, readSum, type Sum } from '../replica/merkle-tree.ts'
import type { ScannedTable, SyncLimits, SyncOutput } from './outputs-and-limits.ts'

/** Receives the entries of a scan in key order. */
interface Visitor {
  /** If set, only the entries of the Merkle leaves that it accepts are decoded and visited. */
  wants?(leaf: number): boolean
  /**
   * Called for each part of an entry, with its live siblings in snapshot order. A small entry is one part, and a large
   * one has a part for each of its chunks. No cell spans two parts.
   */
  entry(entry: StoredEntry, siblings: readonly EncodedSibling[], isFirstPart: boolean, isLastPart: boolean): void
  /** If set, it is called for an entry that cannot be read, even after some of its parts, and the scan goes on. */
  unreadable?(key: string): void
  /** Called after each step. `done` is true for the last one. */
  page(done: boolean, nowMs: number): void
  /**
   * If set, the visitor requests each step itself by calling `Scans.more`. Otherwise the next step is requested
   * automatically.
   */
  readonly isPaced?: true
  /** A result makes the next step shorter than usual, with a pause before it. */
  pace?(): SyncLimits['gentlePace'] | undefined
  /** Called if the scan ends early because rows are corrupt. */
  failed(reason: string): void
  /** Called if the scan ends early because the store was reopened. The rows are intact, and a new scan can read them. */
  interrupted(): void
}

/** Receives the rows of another table than that of the entries. A row whose checksum is wrong is empty. */
interface RowVisitor extends Pick<Visitor, 'page' | 'failed' | 'interrupted' | 'pace'> {
  row(key: Uint8Array, row: Uint8Array): void
}

interface ActiveScan {
  readonly space: Space
  readonly visitor: Visitor
  /** The page that is being visited, and the index of its first row that has not been visited completely. */
  page: { readonly rows: readonly Row[]; readonly isLast: boolean; at: number } | undefined
  /** If the entry of that row has been visited in part: the entry, and the cell name at which its next part begins. */
  rest: { readonly entry: StoredEntry; readonly from: string } | undefined
}

export class Scans {
  readonly #outputs: SyncOutput[]
  readonly #running = new Map<number, ActiveScan>()
  readonly #rowScans = new Map<number, RowVisitor>()
  readonly #stepCells: number
  #next = 1

  constructor(outputs: SyncOutput[], stepCells: number) {
    this.#stepCells = stepCells
    this.#outputs = outputs
  }

  /** Starts a scan on a snapshot of the store taken now, and returns its id. */
  start(space: Space, visitor: Visitor): number {
    const scan = this.#next++
    this.#running.set(scan, { space, visitor, page: undefined, rest: undefined })
    this.#outputs.push({ kind: 'scan', scan, space: space.number, rows: 'entry' })
    if (visitor.isPaced !== true) this.more(scan)
    return scan
  }

  /** Like `start`, but passes on the rows of a table as they are. */
  startRows(space: Space, rows: ScannedTable, visitor: RowVisitor): number {
    const scan = this.#next++
    this.#rowScans.set(scan, visitor)
    this.#outputs.push({ kind: 'scan', scan, space: space.number, rows })
    this.more(scan)
    return scan
  }

  #rowPage(scan: number, visitor: RowVisitor, rows: readonly Row[], isLast: boolean, nowMs: number): void {
    for (const [key, row] of rows) visitor.row(key, row)
    if (isLast) this.end(scan)
    else this.more(scan)
    visitor.page(isLast, nowMs)
  }

  more(scan: number): void {
    const pauseMs = this.#visitorOf(scan)?.pace?.()?.pauseMs
    const hasRows = this.#running.get(scan)?.page !== undefined
    this.#outputs.push({ kind: 'more', scan, ...(hasRows && { withoutRows: true }), ...(pauseMs && { pauseMs }) })
  }

  end(scan: number): void {
    if (this.#running.delete(scan) || this.#rowScans.delete(scan)) this.#outputs.push({ kind: 'end-scan', scan })
  }

  page(scan: number, rows: readonly Row[], isLast: boolean, snapshot: RowReader, nowMs: number): void {
    // The last page ends the scan before the visitor handles it, and the visitor's own reads may still fail then.
    const visitor = this.#visitorOf(scan)
    try {
      this.#visit(scan, rows, isLast, snapshot, nowMs)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.fail(scan, error, visitor)
    }
  }

  #visitorOf(scan: number): Visitor | RowVisitor | undefined {
    return this.#running.get(scan)?.visitor ?? this.#rowScans.get(scan)
  }

  #visit(scan: number, rows: readonly Row[], isLast: boolean, snapshot: RowReader, nowMs: number): void {
    const rowVisitor = this.#rowScans.get(scan)
    if (rowVisitor !== undefined) return this.#rowPage(scan, rowVisitor, rows, isLast, nowMs)
    const running = this.#running.get(scan)
    if (running === undefined) return
    const { space, visitor } = running
    const { number, origins, agents } = space
    const owner = { number, rows: snapshot, origins, agents, forget: () => {}, weigh: () => {} }
    const page = (running.page ??= { rows, isLast, at: 0 })
    for (let left = visitor.pace?.()?.stepCells ?? this.#stepCells; left > 0 && page.at < page.rows.length;) {
      const [key, bytes] = page.rows[page.at] as Row
      const { rest } = running
      const name = rest?.entry.key ?? entryKeyOf(key)
      const hash = rest?.entry.hash ?? keyHash(name)
      if (visitor.wants?.(hash >>> 16) === false) {
        page.at++
        continue
      }
      const entry = rest?.entry ?? new StoredEntry(owner, name, hash)
      const siblings: EncodedSibling[] = []
      try {
        assertIntact(bytes.length > 0, 'the checksum of a row is wrong')
        if (rest === undefined) entry.decode(bytes)
        const { page: part, end } = entry.chunkAt(rest?.from ?? '')
        // Decode all of the part's siblings now, so that corrupt rows fail here rather than inside the visitor.
        part.eachSibling(name, owner, (sibling) => siblings.push(sibling))
        left -= stepCost(siblings.length, part.sizeBytes)
        running.rest = end === undefined ? undefined : { entry, from: end }
      } catch (error) {
        if (visitor.unreadable !== undefined && !isBusy(error)) {
          running.rest = undefined
          page.at++
          visitor.unreadable(name)
          continue
        }
        const message = `cannot read an entry: ${error instanceof Error ? error.message : String(error)}`
        return this.fail(scan, isBusy(error) ? error : new SkeinError('store_corrupt', message))
      }
      if (running.rest === undefined) page.at++
      visitor.entry(entry, siblings, rest === undefined, running.rest === undefined)
      if (!this.#running.has(scan)) return
    }
    if (page.at === page.rows.length) running.page = undefined
    const done = page.isLast && running.page === undefined
    if (done) this.end(scan)
    visitor.page(done, nowMs)
    if (visitor.isPaced !== true && this.#running.has(scan)) this.more(scan)
  }

  fail(scan: number, error: SkeinError, visitor: Visitor | RowVisitor | undefined = this.#visitorOf(scan)): void {
    this.end(scan)
    if (error.code === 'busy') visitor?.interrupted()
    else visitor?.failed(error.message)
  }
}

const width = 5
const rowSum: Sum = new Uint32Array(width)

export function addSiblings(sum: Sum, siblings: readonly EncodedSibling[]): void {
  for (const sibling of siblings) {
    digestEncoded(sibling)
    addDigest(sum, 0, 1)
  }
}

/** The leaves and root of a Merkle tree, recomputed from cells or read from the rows of the leaves. */
export class MerkleSums {
  readonly root: Sum = new Uint32Array(width)
  readonly #leaves = new Uint32Array(width * leafCount)

  addSum(leaf: number, sum: Sum): void {
    for (let i = 0; i < width; i++) {
      this.#leaves[width * leaf + i] = (this.#leaves[width * leaf + i] as number) + (sum[i] as number)
      this.root[i] = (this.root[i] as number) + (sum[i] as number)
    }
  }

  /** Adds a leaf from its row. An unreadable row gives it a sum that no cells have. */
  addRow(key: Uint8Array, row: Uint8Array): void {
    if (row.length > 0) readSum(row, rowSum)
    else rowSum.set([1, 0, 0, 0, 0])
    this.addSum(leafOfRow(key), rowSum)
  }

  leavesThatDiffer(other: MerkleSums): Set<number> {
    const [mine, theirs] = [this.#leaves, other.#leaves]
    const leaves = new Set<number>()
    for (let at = 0; at < mine.length; at++) if (mine[at] !== theirs[at]) leaves.add(Math.floor(at / width))
    return leaves
  }

  /** Returns the combined digest of the leaves from `from` up to, but excluding, `to`. */
  between(from: number, to: number): Sum {
    const sum = new Uint32Array(width)
    for (let at = width * from; at < width * to; at++)
      sum[at % width] = (sum[at % width] as number) + (this.#leaves[at] as number)
    return sum
  }

  leaf(leaf: number): Sum {
    return this.#leaves.subarray(width * leaf, width * leaf + width)
  }

  /**
   * Combines adjacent leaves into `rangeCount` ranges and returns the first 8 bytes of each range's digest, the form in
   * which a `snapshot-request` frame carries them.
   */
  rangeSums(rangeCount: number): Uint8Array {
    const bytes = new Uint8Array(8 * rangeCount)
    const view = new DataView(bytes.buffer)
    const leavesPerRange = leafCount / rangeCount
    for (let range = 0; range < rangeCount; range++) {
      let high = 0
      let low = 0
      for (let leaf = range * leavesPerRange; leaf < (range + 1) * leavesPerRange; leaf++) {
        high = (high + (this.#leaves[width * leaf] as number)) >>> 0
        low = (low + (this.#leaves[width * leaf + 1] as number)) >>> 0
      }
      view.setUint32(8 * range, high)
      view.setUint32(8 * range + 4, low)
    }
    return bytes
  }

  /** Returns the combined digest of all leaves in the given ranges. */
  within(ranges: LeafRanges): Sum {
    const sum = new Uint32Array(width)
    for (let leaf = 0; leaf < leafCount; leaf++) {
      if (ranges.has(leaf))
        for (let i = 0; i < width; i++) sum[i] = (sum[i] as number) + (this.#leaves[width * leaf + i] as number)
    }
    return sum
  }
}

/**
 * Returns how many leaf ranges to compare, so that each range holds a few cells. More ranges mean more digests to send;
 * fewer ranges mean more unchanged cells sent along with each difference.
 */
export function leafRangeCount(siblings: number): number {
  return siblings <= 2048 ? 256 : siblings <= 131_072 ? 4096 : leafCount
}

/** Returns the leaf ranges whose digests differ, as the bitmap of a `snapshot-begin` frame. */
export function differingRanges(mine: Uint8Array, theirs: Uint8Array): Uint8Array {
  const rangeCount = mine.length / 8
  const bits = new Uint8Array(rangeCount / 8)
  for (let range = 0; range < rangeCount; range++) {
    for (let i = 8 * range; i < 8 * range + 8; i++) {
      if (mine[i] === theirs[i]) continue
      bits[range >> 3] = (bits[range >> 3] as number) | (1 << (range & 7))
      break
    }
  }
  return bits
}

/** Packs siblings, in snapshot order, into chunks of about `maxBytes`. */
export class CellPacker {
  readonly #vector: ReadonlyVector
  readonly #maxBytes: number
  #writer = new SnapshotWriter()
  #sizeBytes = 0
  siblings = 0
  readonly chunks: Uint8Array[] = []

  constructor(vector: ReadonlyVector, maxBytes: number) {
    this.#vector = vector
    this.#maxBytes = maxBytes
  }

  add(sibling: EncodedSibling): void {
    const sizeBytes = this.#writer.maxBytesOf(sibling)
    if (this.#sizeBytes > 0 && this.#sizeBytes + sizeBytes > this.#maxBytes) {
      this.flush()
      return this.add(sibling)
    }
    this.#sizeBytes += sizeBytes
    this.siblings++
    this.#writer.add(sibling)
  }

  /** Ends the current chunk, if it holds anything. */
  flush(): void {
    if (this.#sizeBytes === 0) return
    const vector: Vector = new Map()
    for (const origin of this.#writer.origins) vector.set(origin, this.#vector.get(origin) as number)
    this.chunks.push(this.#writer.finish(vector))
    this.#writer = new SnapshotWriter(this.#sizeBytes)
    this.#sizeBytes = 0
  }
}
