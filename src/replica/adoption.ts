/**
 * Merges a snapshot of another replica, which consists of its version vector W and its cells in some leaf ranges of the
 * Merkle tree. The merge uses both version vectors (see `mergeCell`), so a cell is dropped if one side has seen it and
 * no longer holds it. A single commit record makes the result visible, at the same time as the local version vector
 * reaches W.
 *
 * After the commit point, the snapshot's cells are still in staged rows. An entry merges its share lazily on first use,
 * and `fold` walks over the remaining entries in key order, in bounded steps. All entries up to the walk's cursor are
 * merged. An entry beyond the cursor that was merged early gets a marker, written in the same batch as its row. An
 * entry without staged cells needs no marker, except under the `settle` rule: merging it again only removes what W
 * covers, and W does not cover later writes.
 *
 * The Merkle tree is updated as entries are merged. Until the walk completes, its root corresponds to no version
 * vector, and the space is catching up.
 */
import { compareBytes, compareUtf8, equalBytes } from '../base/bytes.ts'
import { Reader, Writer } from '../base/msgpack.ts'
import type { RowSink } from '../base/rows.ts'
import { firstIndex } from '../base/search.ts'
import { cellKey } from '../crdt/change.ts'
import { compareSiblings, mergeCell, sameDot, type Sibling, type Siblings } from '../crdt/merge-cell.ts'
import { covers, readOrigin, writeOrigin, type ReadonlyVector, type Vector } from '../crdt/dot.ts'
import { decodeSnapshot } from '../crdt/snapshot.ts'
import { winningSibling } from '../crdt/types/all-types.ts'
import { assertIntact } from './damage.ts'
import type { StoredEntry } from './entry.ts'
import type { Position } from './log.ts'
import { KeyWriter, table } from './row-keys.ts'
import type { Space } from './space.ts'
import { leafCount, leafOf, type Sum } from './tree.ts'

export type EntryCells = ReadonlyMap<string, Siblings>

/** Merges a cell of this replica with the same cell of the snapshot. */
export interface MergeRule {
  (mine: Siblings, theirs: Siblings, key: string, name: string): Siblings
  /** For a join, the version vectors of both sides. */
  readonly joins?: { readonly ownVector: ReadonlyVector; readonly theirVector: ReadonlyVector }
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
}

/** The state as of the next stored batch, for a reader that needs the rows at that point. */
export interface PendingCheckpoint {
  state: SpaceState | undefined
  isStored: boolean
}

const keys = new KeyWriter()
const row = new Writer()

const part = { record: 0, progress: 1, staging: 2 } as const

function snapshotMergeKey(space: number, which: number): Uint8Array {
  return keys.start(table.adoption).short(space).ordered(which).bytes
}

export function chunkKey(space: number, number: number): Uint8Array {
  return keys.start(table.staged).short(space).ordered(0).ordered(number).bytes
}

function markerKey(space: number, key: string): Uint8Array {
  return keys.start(table.staged).short(space).ordered(1).text(key).bytes
}

export function joinRule(mine: ReadonlyVector, theirs: ReadonlyVector): MergeRule {
  const join = (ours: Siblings, others: Siblings): Siblings => mergeCell(ours, mine, others, theirs)
  return Object.assign(join, { joins: { ownVector: mine, theirVector: theirs } })
}

/**
 * Returns the rule for corrupt cells: keep the local siblings that the snapshot has not seen, and add the snapshot's
 * siblings.
 */
function replaceRule(theirVector: ReadonlyVector): MergeRule {
  return (mine, theirs) => {
    const merged = mine.filter((sibling) => !covers(theirVector, sibling))
    for (const sibling of theirs) merged.push(mine.find((own) => isSame(own, sibling)) ?? sibling)
    return merged.sort(compareSiblings)
  }
}

/**
 * Returns the rule for cells that differ although both sides are intact and have seen the same deltas. It keeps the
 * common siblings, plus the winner among the disputed ones unless a retained sibling is newer. Both sides arrive at the
 * same cells. A bug may have lost a sibling on either side, so absence is not treated as removal.
 */
function settleRule(seen: ReadonlyVector): MergeRule {
  return (mine, theirs, _, name) => {
    const merged = mine.filter((sibling) => !covers(seen, sibling) || theirs.some((other) => isSame(sibling, other)))
    const disputed = [
      ...mine.filter((sibling) => !merged.includes(sibling)),
      ...theirs.filter((other) => !mine.some((own) => isSame(own, other))),
    ]
    const type = name.charCodeAt(0)
    // One dot may have two values here. Sort the greater value first.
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
  readonly buckets: LeafRanges
  readonly lastKeys: readonly string[]
  /** The sum that the merge must add to the Merkle root, if known. */
  readonly owed: Sum | undefined
  readonly rule: (typeof rules)[number]
}

/** How the cells of the two sides are combined. Rows store the rule's index. */
const rules = ['join', 'replace', 'settle'] as const
/** Maximum number of entries reported under the `settle` rule. Untuned; more than an operator would inspect. */
const maxReportedEntries = 1_000

/** A committed snapshot that is being merged into the entries. */
export class SnapshotMerge {
  readonly #owner: Space
  readonly #commit: SnapshotCommit
  readonly #merge: MergeRule
  #remainingSum: Sum | undefined
  /** Everything up to this key is merged. Keys are never empty. */
  #cursor = ''
  #firstChunk = 0
  /** Chunks before this index have been deleted, on disk or in the batch being written. */
  #dropped = 0
  #isNew: boolean
  #isDirty = false
  /** Keys of entries that differed although both sides had seen the same deltas. */
  readonly settled: string[] = []
  /** Keys ahead of the cursor that were merged since the last flush. */
  readonly #markersToWrite = new Set<string>()
  readonly #markersToDelete = new Set<string>()
  #walking = false
  /** Caches the last decoded chunk, because neighbouring keys are usually needed next. */
  #decoded: { readonly number: number; readonly entries: Map<string, Map<string, Sibling[]>> } | undefined
  /** The keys of the chunk that the walk has reached. */
  #walk: { readonly number: number; readonly keys: readonly string[]; at: number } | undefined
  /** Keys of local entries in order, supplied by a scan. */
  #local: string[] = []
  #localDone = false

  constructor(owner: Space, commit: SnapshotCommit, isNew: boolean) {
    this.#owner = owner
    this.#commit = commit
    this.#isNew = isNew
    this.#remainingSum = commit.owed?.slice()
    const { rule, mine, theirs } = commit
    this.#merge =
      rule === 'join' ? joinRule(mine, theirs) : rule === 'replace' ? replaceRule(theirs) : settleRule(theirs)
  }

  /** Merges the snapshot's cells into an entry, unless they are already merged. */
  take(entry: StoredEntry): void {
    if (this.#isMerged(entry)) {
      entry.adoption = this
      return
    }
    const theirs = this.#staged(entry.key)
    const { root } = this.#owner.tree
    const before = root.slice()
    const changed = this.#owner.mergeEntry(entry, theirs, this.#merge)
    // Tag the entry only now: if its rows were corrupt, nothing was merged.
    entry.adoption = this
    const { rule } = this.#commit
    if (changed && rule === 'settle' && this.settled.length < maxReportedEntries) this.settled.push(entry.key)
    // A join that changed nothing can safely be repeated. The other rules cannot: they would restore values superseded
    // since, or drop a newer conflict.
    const mayRepeat = theirs.size === 0 && rule !== 'settle'
    if (!changed && (rule === 'join' || mayRepeat)) return
    if (this.#remainingSum !== undefined) {
      for (let i = 0; i < before.length; i++) {
        this.#remainingSum[i] = (this.#remainingSum[i] as number) - ((root[i] as number) - (before[i] as number))
      }
    }
    this.#isDirty = true
    if (!mayRepeat && !this.#walking) this.#markersToWrite.add(entry.key)
    this.#owner.touch()
  }

  #isMerged({ key, leaf }: StoredEntry): boolean {
    if (compareUtf8(key, this.#cursor) <= 0 || !this.#commit.buckets.has(leaf) || this.#markersToWrite.has(key))
      return true
    return this.#owner.rows.get(markerKey(this.#owner.number, key)) !== undefined
  }

  /** Returns the staged cells of a key, which may span several chunks. */
  #staged(key: string): EntryCells {
    const { lastKeys } = this.#commit
    let merged: Map<string, Sibling[]> | undefined
    const isReached = (chunk: number): boolean => compareUtf8(lastKeys[chunk] as string, key) >= 0
    for (let at = firstIndex(lastKeys.length, isReached, this.#firstChunk); at < lastKeys.length; at++) {
      const cells = this.#chunk(at).get(key)
      if (cells === undefined) break
      if (merged === undefined) merged = cells
      else {
        merged = new Map(merged)
        for (const [name, siblings] of cells) merged.set(name, [...(merged.get(name) ?? []), ...siblings])
      }
      if (lastKeys[at] !== key) break
    }
    return merged ?? noCells
  }

  #chunk(number: number): Map<string, Map<string, Sibling[]>> {
    if (this.#decoded?.number === number) return this.#decoded.entries
    const bytes = this.#owner.rows.get(chunkKey(this.#owner.number, number))
    assertIntact(bytes !== undefined, 'a staged chunk has no row')
    const entries = new Map<string, Map<string, Sibling[]>>()
    decodeSnapshot(bytes, new Map(), (key, type, path, sibling) => {
      const cells = entries.get(key) ?? new Map<string, Sibling[]>()
      const name = cellKey(type, path)
      entries.set(key, cells.set(name, [...(cells.get(name) ?? []), sibling]))
    })
    this.#decoded = { number, entries }
    return entries
  }

  /** Whether the walk needs more local keys, in order, from a scan of the entry rows. */
  get wantsKeys(): boolean {
    return this.#local.length === 0 && !this.#localDone
  }

  feed(localKeys: readonly string[], done: boolean): void {
    for (const key of localKeys) {
      if (compareUtf8(key, this.#cursor) > 0 && this.#commit.buckets.has(leafOf(key))) this.#local.push(key)
    }
    this.#localDone ||= done
  }

  /** Merges up to `maxEntries` entries. Returns true when all are merged. */
  fold(maxEntries: number): boolean {
    const { lastKeys } = this.#commit
    let localAt = 0
    for (let left = maxEntries; left > 0; left--) {
      if (localAt === this.#local.length && !this.#localDone) break
      const local = this.#local[localAt]
      const staged = this.#nextStaged()
      if (local === undefined && staged === undefined) break
      const isStagedFirst = staged !== undefined && (local === undefined || compareUtf8(staged, local) < 0)
      const key = isStagedFirst ? staged : (local as string)
      if (!isStagedFirst) localAt++
      this.#walking = true
      try {
        this.#owner.entry(key)
      } finally {
        this.#walking = false
      }
      if (!this.#markersToWrite.delete(key)) this.#markersToDelete.add(key)
      this.#cursor = key
      this.#isDirty = true
      while (this.#firstChunk < lastKeys.length && compareUtf8(lastKeys[this.#firstChunk] as string, key) <= 0) {
        this.#firstChunk++
      }
    }
    this.#local.splice(0, localAt)
    if (this.#isDirty) this.#owner.touch()
    return this.#localDone && this.#local.length === 0 && this.#firstChunk >= lastKeys.length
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

  /** Whether the merged Merkle root differs from the one that the snapshot announced. False if it announced none. */
  get isShort(): boolean {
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
    sink.put(snapshotMergeKey(number, part.progress), row.bytes.subarray(0, row.at))
  }

  /** Deletes the remaining bookkeeping rows once everything is merged. */
  finish(sink: RowSink): void {
    this.flush(sink)
    sink.del(snapshotMergeKey(this.#owner.number, part.record))
    sink.del(snapshotMergeKey(this.#owner.number, part.progress))
  }

  #encode(): Uint8Array {
    const { mine, theirs, buckets, lastKeys, rule } = this.#commit
    row.rewind()
    for (const vector of [mine, theirs]) {
      row.array(2 * vector.size)
      for (const [origin, seq] of vector) {
        writeOrigin(row, origin)
        row.number(seq)
      }
    }
    row.bin(buckets.bits)
    row.number(rules.indexOf(rule))
    row.array(lastKeys.length)
    for (const key of lastKeys) row.string(key)
    return row.bytes.subarray(0, row.at)
  }

  /** Loads the commit record when the replica opens. The progress row is then passed to `resume`. */
  static load(owner: Space, bytes: Uint8Array): SnapshotMerge {
    const reader = new Reader(bytes)
    const readVector = (): Vector => {
      const vector: Vector = new Map()
      for (let left = reader.array(); left > 0; left -= 2) vector.set(readOrigin(reader), reader.uint())
      return vector
    }
    const mine = readVector()
    const theirs = readVector()
    const buckets = new LeafRanges(reader.bin().slice())
    const rule = rules[reader.uint()] ?? 'join'
    const lastKeys: string[] = []
    for (let left = reader.array(); left > 0; left--) lastKeys.push(reader.string())
    reader.finish()
    return new SnapshotMerge(owner, { mine, theirs, buckets, lastKeys, owed: undefined, rule }, false)
  }

  resume(bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    this.#cursor = reader.string()
    this.#firstChunk = this.#dropped = reader.uint()
    const lanes = reader.array()
    if (lanes > 0) this.#remainingSum = Uint32Array.from({ length: lanes }, () => reader.uint())
  }
}

/**
 * Chunks staged before the commit point. A header row stores an upper bound on their number, so that they can be
 * deleted later.
 */
export class SnapshotStaging {
  readonly #space: number
  readonly #pending: Uint8Array[] = []
  /** The number of chunks that were put into batches. */
  #flushed = 0
  storedCount = 0
  #reserved = 0
  #abandoned = false

  constructor(space: number, reserved: number = 0) {
    this.#space = space
    this.#reserved = reserved
  }

  add(cells: Uint8Array): void {
    this.#pending.push(cells)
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

  /** Returns true when there is nothing left to write. */
  flush(sink: RowSink): boolean {
    if (this.#abandoned) {
      for (let number = 0; number < this.#reserved; number++) sink.del(chunkKey(this.#space, number))
      sink.del(snapshotMergeKey(this.#space, part.staging))
      return true
    }
    if (this.count > this.#reserved) {
      // Raise the bound in steps, so that the header row is rarely rewritten.
      this.#reserved = this.count + 256
      row.rewind()
      row.number(this.#reserved)
      sink.put(snapshotMergeKey(this.#space, part.staging), row.bytes.subarray(0, row.at))
    }
    for (const cells of this.#pending) sink.put(chunkKey(this.#space, this.#flushed++), cells)
    this.#pending.length = 0
    return false
  }

  static load(space: number, bytes: Uint8Array): SnapshotStaging {
    return new SnapshotStaging(space, new Reader(bytes).uint())
  }
}

/** Returns which part of a snapshot merge is stored under this row key. */
export function snapshotMergePart(key: Uint8Array): keyof typeof part {
  const which = key.at(-1)
  return which === part.record ? 'record' : which === part.progress ? 'progress' : 'staging'
}
