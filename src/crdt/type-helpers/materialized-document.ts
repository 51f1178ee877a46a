/**
 * The base of the two document types, text and doc. Each cell of such an entry holds bytes that Yjs or Automerge
 * produced, on this node or elsewhere. To read or edit the entry, the cells are loaded into a Yjs or Automerge
 * instance, the *materialized document*, which is cached in `Cells.memo`. New cells are applied to it incrementally. It
 * is rebuilt when loaded content disappears from the cells through a snapshot, a deletion or a rollback.
 *
 * Every edit adds a cell, so writers periodically compact the entry: they replace its cells with a snapshot of the
 * document. If the document is too large for a snapshot, they merge several small cells into one larger cell, a
 * *segment*. A compaction supersedes exactly the cells that it contains, never a concurrent one.
 *
 * A cell with unreadable bytes is left out of the document, but compaction keeps the cell. Some cells are faulty only
 * in combination with others, and which of them is left out depends on the order in which they are applied. Such a
 * document is always rebuilt in path order, so that every replica gets the same result.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { Reader } from '../../base/encoding/msgpack.ts'
import { hasDot, noSiblings, sameDot, type Path, type Sibling, type Siblings } from '../cell-model-and-merge.ts'
import { compareDots, type Dot, type OriginId } from '../version-vector.ts'
import type { Cells, Change, MemoValue } from '../crdt-type-interface.ts'
import { copyForMemo } from './cell-helpers.ts'

/**
 * A document with at most this many cells is not compacted. A reader applies that many cells in about a millisecond.
 */
const minCellsToCompact = 64
/** Per-cell overhead in bytes: dot, time, agent and path. */
const cellOverhead = 64
/**
 * Maximum size of one compacted cell. It is below the limit on a cell's value, because the value needs a header, and
 * because merged cells can be larger than the sum of their parts.
 */
export const maxCompactedCellBytes: number = 200 * 1024
/** Maximum size of a snapshot, which may span several cells. Leaves room in the delta for its other writes. */
export const maxDocumentSnapshotBytes: number = 600 * 1024
/**
 * A write larger than this does not trigger compaction, because the write and the snapshot must fit in one delta. The
 * next write compacts instead.
 */
const maxBytesWithCompaction = limits.deltaBytes - maxDocumentSnapshotBytes - 64 * 1024
/** In a document too large for a snapshot, cells of at least this size are not compacted again. */
const segmentBytes = 100 * 1024
/**
 * The minimum fraction by which a writer raises its compaction threshold if another writer did the last compaction. The
 * last compactor thus goes first, and the writers do not all compact at once. The value leaves ample time for a
 * compaction to reach the other writers.
 */
const otherWriterDelay = 0.5
/**
 * A document with more unreadable cells than this is not compacted, because the delta that writes a snapshot must list
 * each unreadable cell in order to preserve it.
 */
const maxUnreadableCells = 1000
/**
 * The fixed memory overhead of a materialized document in bytes, excluding its cells and `memoryBytes`. Measured over
 * 4,000 one-line texts: 4.7 KB each.
 */
const documentWeight = 5000
/** The memory in bytes of the objects that describe one loaded cell, excluding its value. */
const cellWeight = 500

/** The parsed bytes of one cell. */
export interface CellSource {
  readonly bytes: Uint8Array
  /** The reason why part of the cell must be excluded from the document, if any. */
  readonly flaw: string | undefined
}

/** A sibling, in memory that later writes to the entry do not touch. */
interface CellCopy {
  readonly path: Path
  readonly dot: Dot
  readonly time: number
  readonly agent: string
  readonly value: Uint8Array
}

/** A sibling that has been loaded into the materialized document. */
export interface LoadedCell<S extends CellSource> extends CellCopy {
  /** Undefined if the bytes are invalid. */
  readonly source: S | undefined
}

interface CellDiff<S extends CellSource> {
  readonly fresh: readonly LoadedCell<S>[]
  /** Siblings that are loaded but no longer among the entry's cells. */
  readonly gone: readonly LoadedCell<S>[]
}

/**
 * What a writer may compact now. If `whole` is true, it may replace the entire document by a snapshot. Otherwise it may
 * merge the cells in `segment` into one cell.
 */
interface CompactionPlan<S extends CellSource> {
  readonly whole: boolean
  readonly segment: readonly LoadedCell<S>[]
}

export abstract class MaterializedDocument<S extends CellSource> implements MemoValue {
  /** The loaded siblings, by path. Concurrent writers may have used the same path. */
  readonly #loaded = new Map<Path, LoadedCell<S>[]>()
  #count = 0
  /** The total size of the loaded siblings' values. */
  #valueBytes = 0
  /** Whether a loaded cell has a flaw. */
  #hasFlaw = false
  /** The loaded cells that were waiting for other cells when they were last checked. */
  #waiting: readonly LoadedCell<S>[] = []
  /** The value of `Cells.version` when `follow` last brought the document up to date. */
  #version: number | undefined
  /** The cell count at which to consider compaction again. */
  #nextCompactionAt = 0
  /** The size of all cells, as `sizeOf` counts it, below which compaction is not considered again. */
  #nextCompactionBytes = 0
  /** The last delta in which this node compacted. */
  #lastCompaction: Dot | undefined = undefined
  /** True if the document may differ from the cells, and must be rebuilt before its next use. */
  #needsRebuild = false
  /** The remaining steps of a load that `load` has begun. The document must not be used before they have run. */
  #loading: Iterator<void> | undefined
  #loadedSteps = 0
  /** Whether an operation has started to modify the document. If that operation fails, the document is unusable. */
  touched = false
  /**
   * The number from which this node derives its author id (the Yjs client id or Automerge actor id) for local edits. It
   * is the sequence number of the delta that first used the id. Undefined until an id has been chosen.
   */
  protected since: number | undefined
  /** The key of the entry. */
  protected key = ''
  /** See `Cells.documentBytes`. */
  protected readonly documentBytes: number | undefined

  constructor(documentBytes?: number) {
    this.documentBytes = documentBytes
  }

  /**
   * The approximate memory in bytes, for the cache. The bytes of each cell count twice, because both the loaded cell
   * and the document hold them.
   */
  get weight(): number {
    return documentWeight + this.memoryBytes + cellWeight * this.#count + 2 * this.#valueBytes
  }

  /**
   * The memory of the Yjs or Automerge document in bytes. It is estimated from the content rather than the encoded
   * size, since a few bytes can create hundreds of thousands of objects.
   */
  abstract get memoryBytes(): number

  release(): void {}

  protected abstract reset(): void
  protected abstract check(bytes: Uint8Array): S | undefined
  /**
   * Applies new cells to the document. Returns false if the document must be rebuilt, because it is unusable or because
   * its content might depend on the order in which cells arrived.
   */
  protected abstract feed(fresh: readonly LoadedCell<S>[]): boolean
  /** Like `feed` for an empty document, but yields wherever the work may be interrupted. */
  protected *feedInSteps(all: readonly LoadedCell<S>[]): Generator<void, boolean, void> {
    yield
    return this.feed(all)
  }
  /**
   * Rebuilds the document from all cells. It must tolerate invalid content, and the result must depend only on the
   * cells and their order.
   */
  protected abstract reload(all: readonly LoadedCell<S>[]): void
  /**
   * Reports whether part of a cell cannot be applied yet, because it depends on content that is not in the document.
   */
  protected abstract waits(source: S): boolean
  /**
   * Reports whether the cells in `covering` contain all content of the cells in `others`. Both sets of cells are
   * already in the document.
   */
  protected abstract covers(covering: readonly LoadedCell<S>[], others: readonly LoadedCell<S>[]): boolean
  /** Reports whether this is the path of a compacted cell rather than an edit. */
  protected abstract isCompacted(path: Path): boolean
  /** Encodes the whole document. Returns undefined if the result is too large or would not load identically. */
  protected abstract snapshot(): readonly S[] | undefined
  /** Encodes the content of these readable cells in as few cells as possible. Returns none if it cannot. */
  protected abstract merged(segment: readonly LoadedCell<S>[]): readonly S[]
  /** Returns the cells of each large update whose content has since been deleted or overwritten, such as an old image. */
  protected hollow(_large: readonly LoadedCell<S>[]): LoadedCell<S>[][] {
    return []
  }

  /** The compaction threshold. With this many cells or fewer, compaction costs more than it saves. */
  protected get minCells(): number {
    return minCellsToCompact
  }

  /** How many times the size of the last snapshot the edits must have for the next one, with this many cells. */
  protected snapshotRatio(_cellCount: number): number {
    return 1
  }

  /**
   * Must be called before an operation modifies the document. Throws `too_large` if the expected growth, `grownBytes`,
   * is out of proportion to the size of the input, `inputBytes`. See `Change.mayHold`.
   */
  protected begin(change: Change, grownBytes: number, inputBytes: number, insertedBytes?: number): void {
    change.mayHold(this.memoryBytes + grownBytes, grownBytes, inputBytes, insertedBytes)
    this.touched = true
  }

  get isLoading(): boolean {
    return this.#loading !== undefined
  }

  /**
   * Implements `CrdtType.load` for a document that is new or loading. It loads the cells as they were at the first call,
   * and leaves later changes to `follow`.
   */
  load(cells: Cells, hasTime: () => boolean): number | undefined {
    this.#loading ??= this.#loadInSteps(cells)
    this.#continueLoading(hasTime)
    return this.isLoading ? this.#loadedSteps : undefined
  }

  #continueLoading(hasTime: () => boolean): void {
    while (this.#loading !== undefined) {
      this.#loadedSteps++
      if (this.#loading.next().done === true) this.#loading = undefined
      else if (!hasTime()) return
    }
  }

  /** If a cell is faulty or the document is too large, this only marks the document for a rebuild, which handles that. */
  *#loadInSteps(cells: Cells): Generator<void, void, void> {
    this.key = cells.key
    this.#version = cells.version
    try {
      const copies = [...cells.all()].flatMap(([path, siblings]) => siblings.map((sibling) => copyCell(path, sibling)))
      cells.countRebuild?.()
      for (const copy of copies) {
        this.#track(this.#parseCopy(copy))
        yield
      }
      const all = [...this.all()]
      const isApplied = yield* this.feedInSteps(all)
      if (!isApplied || this.#checkFlaws(all)) this.distrust()
    } catch {
      this.distrust()
    }
  }

  /** Brings the document up to date with the cells. Returns true if it had to be built from all of them. */
  follow(cells: Cells): boolean {
    if (this.#loading !== undefined) this.#continueLoading(() => true)
    this.touched = false
    this.key = cells.key
    const { version } = cells
    const before = this.#needsRebuild ? undefined : this.#version
    if (version !== undefined && version === before) return false
    const changed = before === undefined ? undefined : cells.changedSince?.(before)
    const isFirstUse = this.#version === undefined
    this.#version = version
    const { fresh, gone } =
      changed === undefined ? this.#diffCells(cells.all(), this.all()) : this.#diffPaths(cells, changed)
    if (!this.#needsRebuild && (gone.length === 0 || this.#mayBeCompacted(fresh, gone))) {
      if (fresh.length === 0) return false
      for (const cell of gone) this.#untrack(cell)
      for (const cell of fresh) this.#track(cell)
      const isApplied = this.feed(fresh) && !this.#checkFlaws(fresh)
      if (isApplied && (gone.length === 0 || this.covers(fresh, gone))) return isFirstUse
    }
    this.#rebuild(cells)
    return true
  }

  #diffPaths(cells: Cells, changed: readonly Path[]): CellDiff<S> {
    const paths = [...new Set(changed)].sort()
    return this.#diffCells(
      paths.map((path) => [path, cells.get(path)] as const),
      paths.flatMap((path) => this.#loaded.get(path) ?? []),
    )
  }

  #diffCells(cells: Iterable<readonly [Path, Siblings]>, loaded: Iterable<LoadedCell<S>>): CellDiff<S> {
    const fresh: LoadedCell<S>[] = []
    const gone = new Set(loaded)
    for (const [path, siblings] of cells) {
      const loadedAtPath = this.#loaded.get(path)
      for (const sibling of siblings) {
        const match = loadedAtPath?.find(({ dot }) => sameDot(dot, sibling))
        if (match !== undefined && equalBytes(match.value, sibling.value)) gone.delete(match)
        else fresh.push(this.#parseCell(path, sibling))
      }
    }
    return { fresh, gone: [...gone] }
  }

  /**
   * Reports whether the removed cells (`gone`) may have been compacted into the new cells (`fresh`) by another writer.
   * A compaction does not change the document's content, so the document may not need a rebuild.
   */
  #mayBeCompacted(fresh: readonly LoadedCell<S>[], gone: readonly LoadedCell<S>[]): boolean {
    return (
      fresh.some(({ path }) => this.isCompacted(path)) && gone.every((cell) => this.unreadReason(cell) === undefined)
    )
  }

  #rebuild(cells: Cells): void {
    this.#clear()
    this.#needsRebuild = false
    for (const [path, siblings] of cells.all())
      for (const sibling of siblings) this.#track(this.#parseCell(path, sibling))
    const all = [...this.all()]
    this.reload(all)
    this.#hasFlaw = false
    this.#waiting = []
    this.#checkFlaws(all)
  }

  #clear(): void {
    this.#loaded.clear()
    this.#count = 0
    this.#valueBytes = 0
    this.#nextCompactionAt = this.#nextCompactionBytes = 0
  }

  #parseCell(path: Path, sibling: Sibling): LoadedCell<S> {
    return this.#parseCopy(copyCell(path, sibling))
  }

  #parseCopy({ path, dot, time, agent, value }: CellCopy): LoadedCell<S> {
    const bytes = binOf(value)
    return { path, dot, time, agent, value, source: bytes === undefined ? undefined : this.check(bytes) }
  }

  #track(cell: LoadedCell<S>): void {
    const loadedAtPath = this.#loaded.get(cell.path)
    if (loadedAtPath === undefined) this.#loaded.set(cell.path, [cell])
    else loadedAtPath.push(cell)
    this.#count++
    this.#valueBytes += cell.value.length
  }

  #untrack(cell: LoadedCell<S>): void {
    const remaining = this.#loaded.get(cell.path)?.filter((other) => other !== cell) ?? []
    if (remaining.length === 0) this.#loaded.delete(cell.path)
    else this.#loaded.set(cell.path, remaining)
    this.#count--
    this.#valueBytes -= cell.value.length
    this.#nextCompactionAt = this.#nextCompactionBytes = 0
  }

  /** Forces a rebuild before the next use. */
  protected distrust(): void {
    this.#needsRebuild = true
  }

  *all(): Iterable<LoadedCell<S>> {
    for (const cells of this.#loaded.values()) yield* cells
  }

  /**
   * Reports whether any loaded cell has a flaw, now that `applied` have been applied. A flaw appears only while a cell
   * is applied, so only these cells and those that were waiting need to be examined.
   */
  #checkFlaws(applied: readonly LoadedCell<S>[]): boolean {
    const cells = this.#waiting.concat(applied)
    this.#hasFlaw ||= cells.some(isFlawed)
    this.#waiting = cells.filter((cell) => this.unreadReason(cell) === 'pending')
    return this.#hasFlaw
  }

  /** Whether some cell has a flaw, or waits for other cells. */
  get hasUnappliedCells(): boolean {
    return this.#hasFlaw || this.#waiting.length > 0
  }

  /**
   * Returns why a cell is not fully in the document, or undefined if it is. The reason is `malformed`, `pending`
   * (waiting for other cells), or the cell's `flaw`.
   */
  unreadReason({ source }: LoadedCell<S>): string | undefined {
    if (source === undefined) return 'malformed'
    return source.flaw ?? (this.waits(source) ? 'pending' : undefined)
  }

  /**
   * Writes a cell whose content is already in the document. A sibling that another writer put at the same path is
   * preserved.
   */
  protected write(change: Change, path: Path, source: S): void {
    const { origin, seq, time, agent } = change
    const value = copyForMemo(encodeValue(source.bytes))
    change.putBytes(path, value, noSiblings)
    const cell = { path, dot: { origin, seq }, time, agent, value, source }
    this.#track(cell)
    if (this.#checkFlaws([cell])) this.distrust()
  }

  /**
   * Returns a unique path for a new cell: [time, index]. If `isProof` is true, the path is [time, index, since], where
   * `since` identifies this node's author id (its Yjs client or Automerge actor). After a rebuild, the node reuses the
   * author id that it finds in such a path. Pass `isProof` only if the cell's presence proves that none of that
   * author's edits are missing, as for a snapshot.
   */
  protected nextPath(change: Change, isProof: boolean): number[] {
    const place = [change.time, change.nextIndex()]
    return isProof && this.since !== undefined ? [...place, this.since] : place
  }

  /**
   * Returns the number `since`, from which this node derives its author id (the Yjs client or Automerge actor) for
   * local edits. The previous number is reused if that is safe; see `#lastAuthor`. Otherwise a new author id starts,
   * and `since` is the sequence number of the current delta.
   *
   * `sinceOf` returns the `since` number recorded in a cell, if any. `isUsed` reports whether another writer already
   * uses the author id for a given number.
   */
  protected authorSince(
    { origin, seq }: Dot,
    sinceOf: (cell: LoadedCell<S>) => number | undefined,
    isUsed: (since: number) => boolean,
  ): number {
    this.since ??= this.#lastAuthor(origin, sinceOf)
    if (this.since === undefined) for (this.since = seq; isUsed(this.since);) this.since += 2 ** 32
    return this.since
  }

  /**
   * After a rebuild, finds the author id (the Yjs client or Automerge actor) that `origin` last used, and returns its
   * `since` number. Returns undefined if the id must not be reused.
   *
   * An author id may be reused only if all its edits are still in the document. It is enough to check that the origin's
   * newest cells with a `since` number are readable and agree on the number. The reason is that edits are lost only
   * when the entry is deleted, and a deletion removes those cells too. A snapshot replaces cells, but keeps their
   * edits.
   */
  #lastAuthor(origin: OriginId, sinceOf: (cell: LoadedCell<S>) => number | undefined): number | undefined {
    let newest: LoadedCell<S>[] = []
    for (const cell of this.all()) {
      const later = cell.dot.seq - (newest[0]?.dot.seq ?? 0)
      if (cell.dot.origin !== origin || later < 0 || sinceOf(cell) === undefined) continue
      if (later > 0) newest = []
      newest.push(cell)
    }
    const since = newest[0] && sinceOf(newest[0])
    const proves = (cell: LoadedCell<S>): boolean => sinceOf(cell) === since && this.unreadReason(cell) === undefined
    return newest.every(proves) ? since : undefined
  }

  /**
   * If compaction is due, supersedes older cells and returns the contents that the caller must write in their place.
   * `written` holds the edits that the current transaction is about to write.
   */
  protected compact(
    change: Change,
    written: readonly S[],
  ): { readonly compacted: readonly S[]; readonly isWhole: boolean } {
    const plan = this.#planCompaction(written, change)
    const whole = plan?.whole === true ? this.snapshot() : undefined
    if (whole !== undefined) {
      this.#supersede(change, (cell) => this.unreadReason(cell) === undefined)
      return { compacted: whole, isWhole: true }
    }
    if (plan === undefined || plan.segment.length === 0) return { compacted: [], isWhole: false }
    const compacted = this.merged(plan.segment)
    const sizeBytes = [...compacted, ...written].reduce((sum, { bytes }) => sum + bytes.length, change.stagedBytes)
    if (compacted.length === 0 || sizeBytes > limits.deltaBytes - segmentBytes) return { compacted: [], isWhole: false }
    const segment = new Set(plan.segment)
    this.#supersede(change, (cell) => segment.has(cell))
    return { compacted, isWhole: false }
  }

  /**
   * Decides whether to compact, and which cells.
   * - A compaction should cost less than the edits that it replaces. It is therefore due only when the edits since the
   *   last snapshot are numerous, and together larger than that snapshot.
   * - If the document is too large for a snapshot, small cells are merged into larger cells (segments) instead. A
   *   snapshot is tried again whenever the number of segments has doubled.
   * - A large write also merges the large cells of which little is left, so that replaced images do not pile up.
   * - If several writers compacted at once, each would write the whole document. The writer that compacted last
   *   therefore has the lowest threshold, and the others compact only if that writer appears to be gone.
   */
  #planCompaction(written: readonly S[], change: Dot): CompactionPlan<S> | undefined {
    // Compact at most once per delta. A delta carries its edits as well as its compaction, so a second compaction would
    // only repeat those edits.
    if (this.#lastCompaction !== undefined && sameDot(this.#lastCompaction, change)) return undefined
    const hollow = written.some(({ bytes }) => bytes.length >= segmentBytes) ? this.#hollowDeltas(change) : []
    if (hollow.length > 0) return { whole: false, segment: hollow }
    const count = this.#count + written.length
    if (this.#needsRebuild || count <= this.minCells || count < this.#nextCompactionAt) return undefined
    const added = written.reduce((sum, { bytes }) => sum + bytes.length + cellOverhead, 0)
    const totalBytes = this.#valueBytes + cellOverhead * this.#count + added
    if (totalBytes < this.#nextCompactionBytes) return undefined
    if (added > maxBytesWithCompaction || written.some((source) => this.waits(source))) return undefined
    const readable = [...this.all()].filter((cell) => this.unreadReason(cell) === undefined)
    if (this.#count - readable.length > maxUnreadableCells) return undefined
    // The largest cell and all large cells count as already compacted.
    let largest: LoadedCell<S> | undefined
    let last: LoadedCell<S> | undefined
    for (const cell of readable) {
      if (cell.value.length > (largest?.value.length ?? 0)) largest = cell
      if (this.isCompacted(cell.path)) last = newerCell(last, cell)
    }
    const wait = last === undefined ? 1 : compactionDelayFactor(last.dot.origin, change.origin)
    if (count <= this.minCells * wait) {
      this.#nextCompactionAt = this.minCells * wait
      return undefined
    }
    const recent = readable.filter((cell) => cell !== largest && cell.value.length < segmentBytes)
    const size = sizeOf(recent.filter(({ path }) => !this.isCompacted(path))) + added
    const before = sizeOf(readable) + added - size
    const segments = readable.length - recent.length
    const isLarge = before > maxDocumentSnapshotBytes
    const minBytes = (isLarge ? segmentBytes : before * this.snapshotRatio(count)) * wait
    if (size < minBytes) {
      // The edits are still too small to be worth compacting. Planning visits every cell, so postpone the next attempt
      // until the shortfall has been written.
      this.#nextCompactionBytes = totalBytes + minBytes - size
      return undefined
    }
    // Do not plan again until the cell count has doubled, in case this plan compacts nothing. A successful compaction
    // resets the threshold.
    this.#nextCompactionAt = 2 * count

    let freeBytes = maxCompactedCellBytes - added
    recent.sort((a, b) => a.value.length - b.value.length)
    const fitting = new Set(recent.filter(({ value, agent }) => (freeBytes -= value.length + agent.length) >= 0))
    // A delta can preserve cells only by their dot, so merging some of the cells of a dot would remove none of them.
    const kept = [...this.all()].flatMap((cell) => (fitting.has(cell) ? [] : cell.dot))
    const segment = [...fitting].filter(({ dot }) => !hasDot(kept, dot))
    const isWorthIt = sizeOf(segment) + added >= segmentBytes
    return { whole: !isLarge || (segments & (segments - 1)) === 0, segment: isWorthIt ? segment : [] }
  }

  /** Returns the hollow cells, with the small cells of their deltas, since cells can be superseded only by their dot. */
  #hollowDeltas(change: Dot): readonly LoadedCell<S>[] {
    const earlier = [...this.all()].filter(({ dot }) => !sameDot(dot, change))
    const isReadable = (cell: LoadedCell<S>): boolean => this.unreadReason(cell) === undefined
    const hollow = this.hollow(earlier.filter((cell) => cell.value.length >= segmentBytes && isReadable(cell)))
    return hollow.flatMap((cells) => {
      const dots = cells.map(({ dot }) => dot)
      const others = earlier.filter((cell) => hasDot(dots, cell.dot) && !cells.includes(cell))
      return others.every(isReadable) && sizeOf(others) < segmentBytes / 4 ? [...cells, ...others] : []
    })
  }

  /** Supersedes the compacted cells, preserving everything that this delta wrote. */
  #supersede(change: Change, isCompacted: (cell: LoadedCell<S>) => boolean): void {
    const all = [...this.all()]
    const kept = all.flatMap((cell) => (sameDot(cell.dot, change) || isCompacted(cell) ? [] : cell.dot))
    const remaining = all.filter(({ dot }) => sameDot(dot, change) || hasDot(kept, dot))
    change.clear(kept)
    this.#clear()
    this.#lastCompaction = { origin: change.origin, seq: change.seq }
    for (const cell of remaining) this.#track(cell)
  }
}

/**
 * Returns the factor by which the writer `own` multiplies its compaction threshold. `last` is the writer that compacted
 * last, and its factor is 1. Every other writer has a higher factor that varies by origin, so that the writers do not
 * all compact at once.
 */
function compactionDelayFactor(last: OriginId, own: OriginId): number {
  return last === own ? 1 : 1 + otherWriterDelay + Number.parseInt(own.slice(-4), 16) / 0x10000
}

function copyCell(path: Path, { origin, seq, time, agent, value }: Sibling): CellCopy {
  return { path, dot: { origin, seq }, time, agent, value: copyForMemo(value) }
}

function isFlawed({ source }: LoadedCell<CellSource>): boolean {
  return source?.flaw !== undefined
}

export function newerCell<S extends CellSource>(a: LoadedCell<S> | undefined, b: LoadedCell<S>): LoadedCell<S> {
  if (a === undefined) return b
  return (a.time - b.time || compareDots(a.dot, b.dot)) > 0 ? a : b
}

/**
 * Cached in `Cells.memo` in place of a document that needs too much memory, so that loading is not retried until the
 * cells change.
 */
class OversizedDocument implements MemoValue {
  readonly weight = 100
  readonly version: number | undefined
  readonly error: SkeinError

  constructor(version: number | undefined, error: SkeinError) {
    this.version = version
    this.error = error
  }
}

/** How much larger than `documentBytes` a document may be and still be read. Concurrent writers can exceed the limit. */
const readMargin = 1.5

/**
 * Throws `too_large` if a document is too far above this node's limit, `documentBytes`, to be read. Peers may hold
 * documents that this node would refuse to write. The node stores and forwards such documents, but does not open any
 * that could exhaust its memory.
 */
export function checkMemory(memoryBytes: number, documentBytes: number = limits.documentBytes): void {
  const limit = readMargin * documentBytes
  if (memoryBytes <= limit) return
  const problem = `the document would take more than ${Math.ceil(limit / 2 ** 20)} MiB of memory on this node`
  throw new SkeinError('too_large', `${problem}: raise documentBytes (--document-bytes), or delete it`, { limit })
}

/**
 * Reports whether `checkMemory` threw this error. Such an error concerns the whole document, so no single cell should
 * be excluded because of it.
 */
export function isTooLarge(error: unknown): error is SkeinError {
  return error instanceof SkeinError && error.code === 'too_large'
}

/** Returns the materialized document in an entry's memo, up to date with its cells. */
export function materializeDocument<C extends MaterializedDocument<CellSource>>(
  cells: Cells,
  kind: new (documentBytes?: number) => C,
): C {
  const { memo, version } = cells
  const cached = memo.value
  if (cached instanceof OversizedDocument && version !== undefined && cached.version === version) throw cached.error
  const copy = cached instanceof kind ? cached : new kind(cells.documentBytes)
  try {
    if (copy.follow(cells)) cells.countRebuild?.()
  } catch (error) {
    if (copy !== cached) copy.release()
    memo.value = isTooLarge(error) ? new OversizedDocument(version, error) : undefined
    throw error
  }
  memo.value = copy
  return copy
}

/** Implements `CrdtType.isLoaded`. A document that is too large to open counts as loaded. */
export function isDocumentLoaded({ memo: { value } }: Cells): boolean {
  return value instanceof MaterializedDocument ? !value.isLoading : value instanceof OversizedDocument
}

/** Implements `CrdtType.load`. */
export function loadDocument(
  cells: Cells,
  kind: new (documentBytes?: number) => MaterializedDocument<CellSource>,
  hasTime: () => boolean,
): number | undefined {
  if (isDocumentLoaded(cells)) return undefined
  const { memo } = cells
  const copy = memo.value instanceof kind ? memo.value : new kind(cells.documentBytes)
  memo.value = copy
  return copy.load(cells, hasTime)
}

/** Runs an operation on the materialized document, and discards the document if the operation fails partway. */
export function withDocument<C extends MaterializedDocument<CellSource>>(
  cells: Cells,
  change: Change,
  kind: new (documentBytes?: number) => C,
  run: (copy: C) => void,
): undefined {
  const copy = materializeDocument(cells, kind)
  // Count the open document against the transaction's memory limit, even if the operation writes nothing.
  change.mayHold(copy.memoryBytes, 0, 0)
  try {
    run(copy)
  } catch (error) {
    if (copy.touched) cells.memo.value = undefined
    throw error
  }
}

function sizeOf(cells: readonly LoadedCell<CellSource>[]): number {
  return cells.reduce((sum, { value }) => sum + value.length + cellOverhead, 0)
}

/** A view of the bytes in a cell's value. Undefined if the value is anything else. */
export function binOf(value: Uint8Array): Uint8Array | undefined {
  const reader = new Reader(value)
  try {
    const bytes = reader.bin()
    return reader.done ? bytes : undefined
  } catch {
    return undefined
  }
}

export function documentInvalid(message: string, cause?: unknown): SkeinError {
  return new SkeinError('invalid_argument', message, {}, cause)
}
