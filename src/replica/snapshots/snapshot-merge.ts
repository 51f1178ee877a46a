/**
 * Merges a snapshot of another replica into a space, a few cells at a time. A snapshot consists of that replica's
 * version vector and its cells in some leaf ranges of the Merkle tree. A value is dropped if one side has seen it but
 * no longer holds it (see `mergeCell`).
 *
 * The snapshot's cells are first written to temporary (staged) rows. A single commit record then makes the result
 * visible, and advances the local version vector to cover the snapshot's. The entries themselves are merged afterwards,
 * in two ways:
 *
 * - `advance` walks over all entries in key order, in bounded steps. All entries up to its cursor are merged.
 * - An entry beyond the cursor is merged early, when it is first used. A marker row, written in the same batch as the
 *   entry, prevents a second merge.
 *
 * An entry that is absent from the snapshot needs no marker, except under the `reconcile` rule. Merging it twice is
 * harmless, because the merge removes only values that the snapshot's version vector covers, never later writes.
 *
 * A large entry takes several steps, and its rows are stored in between. `Space.entry` never returns it in that state,
 * but finishes its merge first. Callers that can wait ask `mustWait` to avoid so long a step. Nothing else therefore
 * changes a partly merged entry, and after a crash its merge can start over: merging a cell twice changes nothing.
 *
 * The Merkle tree is updated as entries are merged. Until the walk completes, the Merkle root does not match the
 * version vector, and the space reports `catchingUp`.
 */
import { compareBytes, compareUtf8, equalBytes } from '../../base/encoding/bytes.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import type { RowSink } from '../../base/row-interfaces.ts'
import { firstIndex } from '../../base/collections/binary-search.ts'
import { compareSiblings, mergeCell, sameDot, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { covers, readOrigin, writeOrigin, type ReadonlyVector, type Vector } from '../../crdt/version-vector.ts'
import { winningSibling } from '../../crdt/types/all-types.ts'
import { assertIntact } from '../rows/assert-intact.ts'
import type { Damage } from '../entries/damage.ts'
import { BloomFilter } from '../entries/bloom-filter.ts'
import type { StoredEntry } from '../entries/entry.ts'
import { readMergeStep, type MergePosition, type StagedRows } from './entry-merge.ts'
import type { Position } from '../log/origin-delta-log.ts'
import { KeyWriter, table } from '../rows/row-keys.ts'
import { rowsOfChunk, type SnapshotRow } from './snapshot-rows.ts'
import type { CellPage } from '../rows/cell-page.ts'
import type { SpaceBase } from '../rows/space-base.ts'
import type { Entries } from '../entries/space-entries.ts'
import { StaleCells } from './stale-cells.ts'
import { stepCost } from './step-cost.ts'
import { keyHash, leafCount, leafOf, type MerkleTree, type Sum } from '../merkle-tree.ts'

export type EntryCells = ReadonlyMap<string, Siblings>

/** Merges a cell of this replica with the same cell of the snapshot. */
export interface MergeRule {
  (mine: Siblings, theirs: Siblings, key: string, name: string): Siblings
  /**
   * The version vector of the local side. Set only for the ordinary CRDT join (`joinRule`), not for the rules that
   * repair cells.
   */
  readonly ownVector?: ReadonlyVector
}

/**
 * The leaf ranges in which two Merkle trees differ, as a bitmap with one bit per range of adjacent leaves. An empty
 * bitmap means the whole tree.
 */
export class LeafRanges {
  readonly bits: Uint8Array

  constructor(bits: Uint8Array) {
    this.bits = bits
  }

  get width(): number {
    return 8 * this.bits.length
  }

  has(leaf: number): boolean {
    if (this.bits.length === 0) return true
    const range = Math.floor((leaf * this.width) / leafCount)
    return ((this.bits[range >> 3] as number) & (1 << (range & 7))) !== 0
  }
}

/** The state of a space at one instant: everything another replica needs to merge a snapshot of it. */
export interface SpaceState {
  readonly positions: readonly Position[]
  readonly vector: ReadonlyVector
  readonly context: Uint8Array
  readonly root: Sum
  readonly entries: number
  /** See `Damage.version`. */
  readonly damageVersion: number
}

/**
 * A request to capture the state of a space when the next batch is written. A reader that scans the space's rows uses
 * it to get the version vector and Merkle root that match those rows.
 */
export interface PendingCheckpoint {
  state: SpaceState | undefined
  isStored: boolean
}

const keys = new KeyWriter()
const row = new Writer()

const part = { record: 0, progress: 1, staging: 2 } as const

function snapshotMergeKey(space: number, which: number): Uint8Array {
  return keys.start(table.snapshotMerge).short(space).ordered(which).bytes
}

export function chunkKey(space: number, number: number): Uint8Array {
  return keys.start(table.staged).short(space).ordered(0).ordered(number).bytes
}

function markerKey(space: number, key: string): Uint8Array {
  return keys.start(table.staged).short(space).ordered(1).text(key).bytes
}

function joinRule(mine: ReadonlyVector, theirs: ReadonlyVector): MergeRule {
  const join = (ours: Siblings, others: Siblings): Siblings => mergeCell(ours, mine, others, theirs)
  return Object.assign(join, { ownVector: mine })
}

/**
 * Returns the merge rule for repairing corrupt local cells. It takes the snapshot's siblings, and keeps only those
 * local siblings that the snapshot's version vector does not cover.
 */
function replaceRule(theirVector: ReadonlyVector): MergeRule {
  return (mine, theirs) => {
    const merged = mine.filter((sibling) => !covers(theirVector, sibling))
    for (const sibling of theirs) merged.push(mine.find((own) => isSame(own, sibling)) ?? sibling)
    return merged.sort(compareSiblings)
  }
}

/** Returns the merge rule of a repair: it replaces the cells of `leaves`, or of all if there are none, and joins the rest. */
function repairRule({ mine, theirs }: SnapshotCommit, leaves: ReadonlySet<number> | undefined): MergeRule {
  const [replace, join] = [replaceRule(theirs), joinRule(mine, theirs)]
  if (leaves === undefined || leaves.size === 0) return replace
  return (ours, others, key, name) => (leaves.has(leafOf(key)) ? replace : join)(ours, others, key, name)
}

/**
 * Returns the merge rule for cells that differ although both replicas are intact and have seen the same deltas. Only a
 * bug can cause that. Either side may have lost a sibling, so a missing sibling is not treated as removed.
 *
 * The rule keeps all siblings that both sides have. Of the siblings that only one side has, it keeps the winner,
 * provided that this winner also beats the common siblings. Both replicas thus arrive at the same cells.
 */
function reconcileRule(seen: ReadonlyVector): MergeRule {
  return (mine, theirs, _, name) => {
    const merged = mine.filter((sibling) => !covers(seen, sibling) || theirs.some((other) => isSame(sibling, other)))
    const disputed = [
      ...mine.filter((sibling) => !merged.includes(sibling)),
      ...theirs.filter((other) => !mine.some((own) => isSame(own, other))),
    ]
    const type = name.charCodeAt(0)
    // Pick the winner among the siblings that only one side has. If both sides hold different values under the same
    // dot, the sort makes the greater value win on both sides.
    const best = winningSibling(
      type,
      disputed.sort((a, b) => compareSiblings(b, a) || compareBytes(b.value, a.value)),
    )
    if (best !== undefined && winningSibling(type, [...merged, best]) === best) merged.push(best)
    return merged.sort(compareSiblings)
  }
}

function isSame(a: Sibling, b: Sibling): boolean {
  return (
    sameDot(a, b) && a.time === b.time && a.agent === b.agent && a.expires === b.expires && equalBytes(a.value, b.value)
  )
}

export const noCells: EntryCells = new Map()

export interface SnapshotCommit {
  readonly mine: ReadonlyVector
  readonly theirs: ReadonlyVector
  readonly ranges: LeafRanges
  /** Set if the snapshot omits cells in `ranges` that this node has. Only for the rule `join`. */
  readonly stale?: StaleCells | undefined
  readonly lastKeys: readonly string[]
  /**
   * The change that the merge is expected to make to each 32-bit word of the Merkle root, if known. It is used to
   * verify the merge.
   */
  readonly expectedSum: Sum | undefined
  readonly rule: (typeof rules)[number]
}

/** The ways to combine local cells with a snapshot's cells. Rows on disk identify a rule by its index in this list. */
const rules = ['join', 'replace', 'reconcile'] as const
/**
 * The maximum number of keys kept in `reconciled`, the list of entries that differed for no known reason. The value is
 * more than an operator would inspect.
 */
const maxReportedEntries = 1_000

/** `take` merges this many cells at a time, so that it never holds a large entry in decoded form. */
const maxDecodedCells = 2048

interface UnfinishedEntry extends MergePosition {
  /** Whether an earlier step has changed the entry. */
  readonly hasChanged: boolean
}

/** What a merge needs of the space that it changes. */
interface MergeTarget extends SpaceBase {
  readonly entries: Entries
  readonly tree: MerkleTree
  readonly damage: Damage
  mergeCells(entry: StoredEntry, theirs: EntryCells, merge: MergeRule): boolean
  copyEntry(entry: StoredEntry, page: CellPage, ownVector: ReadonlyVector): void
  reportMerged(entry: StoredEntry): void
  touch(): void
}

/** A committed snapshot that is being merged into the entries. */
export class SnapshotMerge {
  readonly #owner: MergeTarget
  readonly #commit: SnapshotCommit
  readonly #merge: MergeRule
  #remainingSum: Sum | undefined
  /** A buffer for the Merkle root before an entry is merged. */
  readonly #rootBefore: Sum = new Uint32Array(5)
  /** All entries up to and including this key are merged. No key is empty, so the empty string means that none are. */
  #cursor = ''
  #firstChunk = 0
  /** The snapshot's chunks before this index have been deleted, either on disk or in the batch being written. */
  #dropped = 0
  #isNew: boolean
  #isDirty = false
  /** Keys of entries that differed although both sides had seen the same deltas. */
  readonly reconciled: string[] = []
  /**
   * The keys of entries that were merged on first use, ahead of `#cursor`, since the last flush. The next flush writes
   * a marker row for each, so that the entry is not merged again.
   */
  readonly #markersToWrite = new Set<string>()
  readonly #markersToDelete = new Set<string>()
  /**
   * The key hashes of the entries that were given a marker, which saves looking for the marker of every other entry.
   * Undefined after a restart, when any entry may have one.
   */
  readonly #marked: BloomFilter | undefined
  /** The entries that are partly merged, or that a caller waits for, by key. `advance` merges them before all others. */
  readonly #unfinished = new Map<string, UnfinishedEntry>()
  /** The keys beyond `#cursor` that have left `#unfinished`. Even if one needs no marker, a second merge would be long. */
  readonly #finished = new Set<string>()
  /** The number of calls of `advance`, by which a waiting caller can tell that the merge makes progress. */
  steps = 0
  /** Caches the last decoded chunk, because neighbouring keys are usually needed next. */
  #decoded: { readonly number: number; readonly rows: Map<string, SnapshotRow> } | undefined
  /** The snapshot chunk that `advance` has reached, its keys, and the position among them. */
  #walk: { readonly number: number; readonly keys: readonly string[]; at: number } | undefined
  /** The keys of local entries that `advance` has yet to merge, in order. The caller supplies them through `feed`. */
  #local: string[] = []
  #localDone = false

  constructor(owner: MergeTarget, commit: SnapshotCommit, isNew: boolean) {
    this.#owner = owner
    this.#commit = commit
    this.#isNew = isNew
    this.#marked = isNew ? new BloomFilter() : undefined
    this.#remainingSum = commit.expectedSum?.slice()
    const { rule, mine, theirs, stale } = commit
    const merge =
      rule === 'join'
        ? joinRule(mine, theirs)
        : rule === 'replace'
          ? repairRule(commit, owner.damage.replaced)
          : reconcileRule(theirs)
    this.#merge = stale?.restrict(merge, theirs) ?? merge
  }

  /** Which local entries the snapshot may change: those in `ranges`, or, if it is set, only those in `stale`. */
  get scope(): Pick<SnapshotCommit, 'ranges' | 'stale'> {
    return this.#commit
  }

  /** Merges the snapshot's cells into an entry, unless they are already merged. */
  take(entry: StoredEntry): void {
    while (!this.#isMerged(entry)) this.#mergeStep(entry, maxDecodedCells, false)
    entry.snapshotMerge = this
  }

  isUnfinished(key: string): boolean {
    return this.#unfinished.has(key)
  }

  /** Reports whether `take` would need long for this entry. If so, `advance` merges the entry ahead of its turn. */
  mustWait(key: string): boolean {
    if (this.#unfinished.has(key)) return true
    const { entries, damage } = this.#owner
    const entry = damage.unlessDamaged(() => entries.get(key))
    if (entry === undefined || this.#isMerged(entry)) return false
    const chunk = this.#firstChunkOf(key)
    const fillsChunk = this.#commit.lastKeys[chunk + 1] === key
    if (!fillsChunk && !entry.isLarge) return false
    this.#unfinished.set(key, { from: '', chunk, hasChanged: false })
    return true
  }

  /**
   * Merges up to about `maxCells` more cells of an entry, and returns their cost. If a row is corrupt, it throws before
   * any change. `isWalking` means that the cursor moves to the entry if this step finishes it.
   */
  #mergeStep(entry: StoredEntry, maxCells: number, isWalking: boolean): number {
    const owner = this.#owner
    const { key } = entry
    const { ownVector } = this.#merge
    const unfinished = this.#unfinished.get(key)
    const first = this.#firstChunkOf(key)
    this.#rootBefore.set(owner.tree.root)
    const copyable = unfinished === undefined && entry.isBlank ? this.#copyableRow(key, first) : undefined
    if (ownVector !== undefined && copyable !== undefined) {
      owner.copyEntry(entry, copyable.page, ownVector)
      this.#noteChange()
      this.#finishEntry(entry, true, isWalking)
      return stepCost(1, copyable.page.sizeBytes)
    }
    const position = unfinished ?? { from: '', chunk: first }
    const { cells, cost, next } = readMergeStep(entry, this.#staged(key, position.chunk), position, maxCells, owner)
    const isChanged = owner.mergeCells(entry, cells, this.#merge)
    if (isChanged) this.#noteChange()
    const hasChanged = isChanged || unfinished?.hasChanged === true
    if (next === undefined) this.#finishEntry(entry, hasChanged, isWalking)
    else this.#unfinished.set(key, { ...next, hasChanged })
    return cost
  }

  /**
   * Like `#mergeStep`, but gives up a damaged entry, because no repair can begin before the merge has ended. The entry
   * then lacks what the version vector claims. Its leaf is made to contradict it, so that it cannot pass for intact.
   */
  #mergeOrSkip(key: string, maxCells: number, isWalking: boolean): number {
    const { entries, tree, damage } = this.#owner
    try {
      const entry = entries.get(key)
      return isWalking && this.#isMerged(entry) ? 0 : this.#mergeStep(entry, maxCells, isWalking)
    } catch (error) {
      if (!damage.explains(error)) throw error
      tree.shift(leafOf(key), Uint32Array.of(1, 0, 0, 0, 0))
      damage.freeze({ leaves: [leafOf(key)], unreadable: [], isUnlocated: false })
      this.#unfinished.delete(key)
      return 0
    }
  }

  /** Accounts for the change of the Merkle root since `#rootBefore`. */
  #noteChange(): void {
    const { root } = this.#owner.tree
    const before = this.#rootBefore
    if (this.#remainingSum !== undefined) {
      for (let i = 0; i < before.length; i++) {
        this.#remainingSum[i] = (this.#remainingSum[i] as number) - ((root[i] as number) - (before[i] as number))
      }
    }
    this.#touch()
  }

  #touch(): void {
    this.#isDirty = true
    this.#owner.touch()
  }

  #finishEntry(entry: StoredEntry, hasChanged: boolean, isWalking: boolean): void {
    const { key } = entry
    const { rule } = this.#commit
    entry.snapshotMerge = this
    if (this.#unfinished.delete(key)) {
      this.#finished.add(key)
      this.#touch()
    }
    if (hasChanged) this.#owner.reportMerged(entry)
    if (hasChanged && rule === 'reconcile' && this.reconciled.length < maxReportedEntries) this.reconciled.push(key)
    // Decide whether the entry needs a marker row, which prevents merging it twice. No marker is needed if an ordinary
    // join changed nothing. A marker is needed if the snapshot has cells for the entry under the `replace` rule,
    // because a second merge could restore overwritten values. Under `reconcile`, a second merge could drop a newer
    // concurrent value.
    if (isWalking || (rule === 'join' && !hasChanged)) return
    if (rule !== 'reconcile' && this.#stagedRow(key, this.#firstChunkOf(key)) === undefined) return
    this.#markersToWrite.add(key)
    this.#marked?.add(entry.hash)
    this.#touch()
  }

  #isMerged(entry: StoredEntry): boolean {
    const { key, leaf } = entry
    if (entry.snapshotMerge === this || this.#finished.has(key)) return true
    if (compareUtf8(key, this.#cursor) <= 0 || !this.#commit.ranges.has(leaf)) return true
    const isOmitted =
      this.#commit.stale?.has(key) === false && this.#stagedRow(key, this.#firstChunkOf(key)) === undefined
    if (isOmitted) return true
    if (!this.#mayHaveMarker(entry.hash)) return false
    return this.#markersToWrite.has(key) || this.#owner.rows.get(markerKey(this.#owner.number, key)) !== undefined
  }

  #mayHaveMarker(hash: number): boolean {
    return this.#marked?.mayHave(hash) ?? true
  }

  /** Returns the number of the chunk in which the entry's cells begin, if the snapshot has any. */
  #firstChunkOf(key: string): number {
    const { lastKeys } = this.#commit
    const isReached = (chunk: number): boolean => compareUtf8(lastKeys[chunk] as string, key) >= 0
    const first = this.#firstChunk
    // The walk finds its key in the first chunk that remains, so try that one before searching.
    return first < lastKeys.length && isReached(first) ? first : firstIndex(lastKeys.length, isReached, first)
  }

  #stagedRow(key: string, chunk: number): SnapshotRow | undefined {
    return chunk < this.#commit.lastKeys.length ? this.#chunk(chunk).get(key) : undefined
  }

  /** Yields the snapshot's rows for one entry, from the given chunk on. */
  *#staged(key: string, first: number): StagedRows {
    for (let chunk = first; ; chunk++) {
      const found = this.#stagedRow(key, chunk)
      if (found !== undefined) yield [chunk, found]
      if (this.#commit.lastKeys[chunk] !== key) return
    }
  }

  /** Returns the entry's row in the chunk, if it is copyable and the entry has no other. */
  #copyableRow(key: string, chunk: number): SnapshotRow | undefined {
    const found = this.#stagedRow(key, chunk)
    if (found?.isCopyable !== true) return undefined
    const { lastKeys } = this.#commit
    const continues =
      lastKeys[chunk] === key && (lastKeys[chunk + 1] === key || this.#stagedRow(key, chunk + 1) !== undefined)
    return continues ? undefined : found
  }

  #chunk(number: number): Map<string, SnapshotRow> {
    if (this.#decoded?.number === number) return this.#decoded.rows
    const bytes = this.#owner.rows.get(chunkKey(this.#owner.number, number))
    assertIntact(bytes !== undefined, 'a staged chunk has no row')
    const rows = rowsOfChunk(bytes, this.#owner, this.#commit.mine)
    this.#decoded = { number, rows }
    return rows
  }

  /**
   * Whether `advance` needs more keys of local entries. The caller then scans the entry rows and passes the keys, in
   * order, to `feed`.
   */
  get wantsKeys(): boolean {
    return this.#local.length === 0 && !this.#localDone && this.#unfinished.size === 0
  }

  feed(localKeys: readonly string[], done: boolean): void {
    for (const key of localKeys) {
      if (compareUtf8(key, this.#cursor) > 0 && this.#commit.ranges.has(leafOf(key))) this.#local.push(key)
    }
    this.#localDone ||= done
  }

  /** Merges up to about `maxCells` cells (see `stepCost`). Returns true when all entries are merged. */
  advance(maxCells: number): boolean {
    const { lastKeys } = this.#commit
    this.steps++
    let left = maxCells
    for (const key of this.#unfinished.keys()) {
      if (left <= 0) break
      left -= 1 + this.#mergeOrSkip(key, left, false)
      // Even a step that changes no cell must lead to a batch, because other work runs only between batches.
      this.#touch()
    }
    // A step that a failed read has interrupted leaves keys that the cursor has passed.
    let localAt = firstIndex(this.#local.length, (at) => compareUtf8(this.#local[at] as string, this.#cursor) > 0)
    for (; left > 0; left--) {
      if (localAt === this.#local.length && !this.#localDone) break
      const local = this.#local[localAt]
      const staged = this.#nextStaged()
      if (local === undefined && staged === undefined) break
      const isStagedFirst = staged !== undefined && (local === undefined || compareUtf8(staged, local) < 0)
      const key = isStagedFirst ? staged : (local as string)
      left -= this.#mergeOrSkip(key, left, true)
      this.#isDirty = true
      if (this.#unfinished.has(key)) break
      if (!isStagedFirst) localAt++
      if (this.#mayHaveMarker(keyHash(key))) this.#dropMarker(key)
      this.#finished.delete(key)
      this.#cursor = key
      while (this.#firstChunk < lastKeys.length && compareUtf8(lastKeys[this.#firstChunk] as string, key) <= 0) {
        this.#firstChunk++
      }
    }
    this.#local.splice(0, localAt)
    if (this.#isDirty) this.#owner.touch()
    const isWalked = this.#localDone && this.#local.length === 0 && this.#firstChunk >= lastKeys.length
    return isWalked && this.#unfinished.size === 0
  }

  #dropMarker(key: string): void {
    if (!this.#markersToWrite.delete(key)) this.#markersToDelete.add(key)
  }

  #nextStaged(): string | undefined {
    for (let number = this.#firstChunk; number < this.#commit.lastKeys.length; number++) {
      if (this.#walk?.number !== number) this.#walk = { number, keys: [...this.#chunk(number).keys()], at: 0 }
      const { keys: inChunk } = this.#walk
      for (; this.#walk.at < inChunk.length; this.#walk.at++) {
        const key = inChunk[this.#walk.at] as string
        if (compareUtf8(key, this.#cursor) > 0) return key
      }
    }
    return undefined
  }

  /** Roughly how far `advance` has come, from 0 to 1. */
  get mergedShare(): number {
    // The walk stays at a large entry until it is finished.
    const [first] = this.#unfinished
    const isAtWalk = first !== undefined && this.#firstChunkOf(first[0]) === this.#firstChunk
    return (isAtWalk ? first[1].chunk : this.#firstChunk) / Math.max(1, this.#commit.lastKeys.length)
  }

  /** Whether the Merkle root after the merge differs from the expected root. False if the expected root is unknown. */
  get hasRootMismatch(): boolean {
    return this.#remainingSum?.some((lane) => lane !== 0) === true
  }

  flush(sink: RowSink): void {
    const { number } = this.#owner
    if (this.#isNew) {
      sink.put(snapshotMergeKey(number, part.record), this.#encode())
      sink.del(snapshotMergeKey(number, part.staging))
    }
    if (!this.#isDirty && !this.#isNew) return
    this.#isNew = false
    this.#isDirty = false
    for (const key of this.#markersToWrite) sink.put(markerKey(number, key), new Uint8Array(0))
    this.#markersToWrite.clear()
    for (const key of this.#markersToDelete) {
      if (this.#owner.rows.get(markerKey(number, key)) !== undefined) sink.del(markerKey(number, key))
    }
    this.#markersToDelete.clear()
    for (; this.#dropped < this.#firstChunk; this.#dropped++) sink.del(chunkKey(number, this.#dropped))
    row.rewind()
    row.string(this.#cursor)
    row.number(this.#firstChunk)
    row.array(this.#remainingSum?.length ?? 0)
    for (const lane of this.#remainingSum ?? []) row.number(lane)
    // A repeated merge cannot tell that it changed these entries before the restart.
    const changed = [...this.#unfinished].filter(([, { hasChanged }]) => hasChanged)
    row.array(changed.length)
    for (const [key] of changed) row.string(key)
    sink.put(snapshotMergeKey(number, part.progress), row.bytes.subarray(0, row.at))
  }

  /** Deletes the remaining bookkeeping rows once everything is merged. */
  finish(sink: RowSink): void {
    this.flush(sink)
    sink.del(snapshotMergeKey(this.#owner.number, part.record))
    sink.del(snapshotMergeKey(this.#owner.number, part.progress))
  }

  #encode(): Uint8Array {
    const { mine, theirs, ranges, lastKeys, rule } = this.#commit
    row.rewind()
    for (const vector of [mine, theirs]) {
      row.array(2 * vector.size)
      for (const [origin, seq] of vector) {
        writeOrigin(row, origin)
        row.number(seq)
      }
    }
    row.bin(ranges.bits)
    row.number(rules.indexOf(rule))
    row.array(lastKeys.length)
    for (const key of lastKeys) row.string(key)
    this.#commit.stale?.write(row)
    return row.bytes.subarray(0, row.at)
  }

  /** Loads the commit record when the replica opens. The progress row is then passed to `resume`. */
  static load(owner: MergeTarget, bytes: Uint8Array): SnapshotMerge {
    const reader = new Reader(bytes)
    const readVector = (): Vector => {
      const vector: Vector = new Map()
      for (let left = reader.array(); left > 0; left -= 2) vector.set(readOrigin(reader), reader.uint())
      return vector
    }
    const mine = readVector()
    const theirs = readVector()
    const ranges = new LeafRanges(reader.bin().slice())
    const rule = rules[reader.uint()] ?? 'join'
    const lastKeys: string[] = []
    for (let left = reader.array(); left > 0; left--) lastKeys.push(reader.string())
    const stale = reader.done ? undefined : StaleCells.read(reader)
    reader.finish()
    return new SnapshotMerge(owner, { mine, theirs, ranges, stale, lastKeys, expectedSum: undefined, rule }, false)
  }

  resume(bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    this.#cursor = reader.string()
    this.#firstChunk = this.#dropped = reader.uint()
    const lanes = reader.array()
    if (lanes > 0) this.#remainingSum = Uint32Array.from({ length: lanes }, () => reader.uint())
    for (let left = reader.done ? 0 : reader.array(); left > 0; left--) {
      const key = reader.string()
      this.#unfinished.set(key, { from: '', chunk: this.#firstChunkOf(key), hasChanged: true })
    }
  }
}

/**
 * Writes the chunks of an incoming snapshot to temporary rows, until the snapshot is committed. A header row stores an
 * upper bound on the number of chunks, so that they can be deleted if the transfer is abandoned, and the offer with which
 * the transfer can continue after a restart.
 */
export class SnapshotStaging {
  readonly #space: number
  readonly #pending: Uint8Array[] = []
  /** The number of chunks that were put into batches. */
  #flushed = 0
  storedCount = 0
  #reserved = 0
  #abandoned = false
  /** The sender's offer, if the transfer can continue after a restart. It must be set before the first chunk is added. */
  offer: Uint8Array | undefined = undefined

  constructor(space: number, reserved: number = 0) {
    this.#space = space
    this.#reserved = reserved
  }

  add(cells: Uint8Array): void {
    this.#pending.push(cells)
  }

  /** Counts a chunk that an earlier run has stored. */
  reloaded(): void {
    this.storedCount = ++this.#flushed
  }

  get count(): number {
    return this.#flushed + this.#pending.length
  }

  stored(): void {
    this.storedCount = this.#flushed
  }

  abandon(): void {
    this.#abandoned = true
    this.#pending.length = 0
  }

  /**
   * Writes the pending chunks, or deletes all chunks if the transfer was abandoned. Returns true in the second case,
   * after which no further flush is needed.
   */
  flush(sink: RowSink): boolean {
    if (this.#abandoned) {
      for (let number = 0; number < this.#reserved; number++) sink.del(chunkKey(this.#space, number))
      sink.del(snapshotMergeKey(this.#space, part.staging))
      return true
    }
    if (this.count > this.#reserved) {
      // Raise the stored upper bound on the number of chunks in large steps, so that its row is rarely rewritten.
      this.#reserved = this.count + 256
      row.rewind()
      row.number(this.#reserved)
      if (this.offer !== undefined) row.bin(this.offer)
      sink.put(snapshotMergeKey(this.#space, part.staging), row.bytes.subarray(0, row.at))
    }
    for (const cells of this.#pending) sink.put(chunkKey(this.#space, this.#flushed++), cells)
    this.#pending.length = 0
    return false
  }

  static load(space: number, bytes: Uint8Array): SnapshotStaging {
    const reader = new Reader(bytes)
    const staging = new SnapshotStaging(space, reader.uint())
    if (!reader.done) staging.offer = reader.bin().slice()
    return staging
  }
}

/** Returns which of a snapshot merge's bookkeeping rows this key identifies. */
export function snapshotMergePart(key: Uint8Array): keyof typeof part {
  const which = key.at(-1)
  return which === part.record ? 'record' : which === part.progress ? 'progress' : 'staging'
}
