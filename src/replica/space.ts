/** One space of a replica. `apply` and `mergeEntry` change it in memory; `flush` writes the changed rows. */
import { assert } from '../base/assert.ts'
import { toHex } from '../base/bytes.ts'
import { limits } from '../base/limits.ts'
import { Reader, Writer } from '../base/msgpack.ts'
import type { RowReader, RowSink } from '../base/rows.ts'
import { appended, sortShortList, none } from '../base/short-lists.ts'
import { cellKey } from '../crdt/change.ts'
import { compareSiblings, hasDot, noSiblings, sameDot } from '../crdt/merge-cell.ts'
import type { Sibling, Siblings, TypeId } from '../crdt/merge-cell.ts'
import { advanceChain, voidReason, type CellWrite, type Delta } from '../crdt/delta.ts'
import { covers, type OriginId, type ReadonlyVector, type Seen, type Vector } from '../crdt/dot.ts'
import { SnapshotMerge, SnapshotStaging, snapshotMergePart } from './adoption.ts'
import type { EntryCells, PendingCheckpoint, MergeRule, SpaceState, SnapshotCommit } from './adoption.ts'
import type { EntryCache } from './cache.ts'
import { writeDeletion, type SpaceDeletion } from './deletions.ts'
import { Entries } from './entries.ts'
import type { StoredEntry } from './entry.ts'
import { Expiries } from './expiries.ts'
import { History } from './history.ts'
import { writeHex } from '../wire/fields.ts'
import { spaceIdOf } from '../wire/names.ts'
import type { SpaceId } from '../wire/frame.ts'
import type { OriginLog, Position } from './log.ts'
import type { Names } from './names.ts'
import { KeyWriter, table } from './row-keys.ts'
import type { SpaceBase, SpaceIdentity } from './space-base.ts'
import { SpaceIndexes } from './space-indexes.ts'
import type { MergedCell, SpaceObserver } from './space-observer.ts'
import { isSystemKey } from './system-keys.ts'
import { MerkleTree, digestSibling, leafCount, writeSum, type Sum } from './tree.ts'
import { CausalBuffer, type BufferUsage } from './waiting.ts'

/** State shared by all spaces of a replica. */
export interface SpaceDeps {
  readonly rows: RowReader
  readonly origins: Names<OriginId>
  readonly agents: Names<string>
  readonly cache: EntryCache
  readonly room: BufferUsage
  /** Spaces with changes to write. */
  readonly dirty: Set<Space>
  /** The batch that collects the current changes. */
  batch: number
  /** When to check for expired cells next, in corrected wall time. The first check is due immediately after opening. */
  nextExpiry: number
}

export interface LeafCorrection {
  readonly leaf: number
  readonly by: Sum
}

const keys = new KeyWriter()
const row = new Writer()

export class Space implements SpaceBase {
  readonly number: number
  readonly name: string
  readonly generation: number
  readonly rows: RowReader
  readonly origins: Names<OriginId>
  readonly agents: Names<string>
  readonly id: SpaceId
  readonly history: History
  readonly vector: Vector
  readonly logs: ReadonlyMap<OriginId, OriginLog>
  readonly entries: Entries
  readonly tree: MerkleTree
  readonly expiries: Expiries
  readonly indexes: SpaceIndexes = new SpaceIndexes(this)
  /** The causal buffer: deltas that arrived before their dependencies. */
  readonly waiting: CausalBuffer
  /** Nodes that reported replicating the space. A deletion is accepted from these, and from nodes that wrote to it. */
  readonly holders: Set<string> = new Set()
  deleted = false
  deletion: SpaceDeletion | undefined = undefined
  observer: SpaceObserver = {}
  /**
   * The version vector of a snapshot that is being fetched. Deltas that it covers are not applied, because the snapshot
   * contains them.
   */
  target: ReadonlyVector | undefined = undefined
  /** Stored chunks of a snapshot that is being fetched. */
  staging: SnapshotStaging | undefined = undefined
  /** A committed snapshot that has not been merged into all entries yet. */
  adoption: SnapshotMerge | undefined = undefined
  /** Set by a reader of the rows. The next flush fills in the state that belongs to the rows it writes. */
  imprint: PendingCheckpoint | undefined = undefined
  /** Abandoned staged chunks, whose rows are deleted with the next flush. */
  #abandoned: SnapshotStaging[] = []
  #finished: SnapshotMerge | undefined
  /** The logs of each batch that is not stored yet, oldest first. */
  readonly #inFlight: ReturnType<History['flush']>[] = []
  readonly #deps: SpaceDeps

  constructor(deps: SpaceDeps, { number, name, generation }: SpaceIdentity) {
    this.#deps = deps
    this.number = number
    this.name = name
    this.generation = generation
    this.rows = deps.rows
    this.origins = deps.origins
    this.agents = deps.agents
    this.id = spaceIdOf(name, generation)
    this.history = new History(this)
    this.vector = this.history.vector
    this.logs = this.history.logs
    this.tree = new MerkleTree(number, deps.rows)
    this.entries = new Entries(this, deps.cache, this.tree)
    this.expiries = new Expiries(number)
    this.waiting = new CausalBuffer(deps.room)
  }

  /** Returns an entry, after merging in its cells from any snapshot merge in progress. */
  entry(key: string): StoredEntry {
    const entry = this.entries.get(key)
    if (this.adoption !== undefined && entry.adoption !== this.adoption) this.adoption.take(entry)
    return entry
  }

  /**
   * Reports whether the entry may hold a cell. There are no false negatives, and it is cheaper than reading the entry.
   */
  mayHold(key: string): boolean {
    return this.adoption !== undefined || this.entries.mayHold(key)
  }

  /** Reads every row that applying this delta will need, so that a corrupt row throws before anything changes. */
  prepare(delta: Delta): void {
    for (const { key, type } of delta.clears) {
      const entry = this.entry(key)
      for (const _ of entry.cellsFrom(clearStartName(type))) continue
      this.tree.touch(entry.leaf)
    }
    for (const { key, type, path } of delta.writes) {
      const entry = this.entry(key)
      entry.touch(cellKey(type, path))
      this.tree.touch(entry.leaf)
    }
  }

  /** Applies a delta that is ready. `batch` will carry it to disk. Returns why the delta is void, if it is. */
  apply(delta: Delta, body: Uint8Array, own: boolean, batch: number): string | undefined {
    const { origin, seq } = delta
    const log = this.history.log(origin)
    assert(seq === log.seq + 1, 'deltas of an origin are applied in order, once')
    const fault = voidReason(delta, log.context)
    assert(fault === undefined || !own, 'what is written here speaks of what was seen here')
    advanceChain(log.chain, body)
    if (fault === undefined) {
      if (delta.clears.length > 0) {
        const context: Seen = new Map(delta.context.map((dot) => [dot.origin, dot.seq]))
        // A writer on this node had seen everything here. Any other had seen its context and its own earlier deltas.
        this.#clear(delta, batch, (sibling) => own || covers(context, sibling) || covers(log.context, sibling))
      }
      let entry: StoredEntry | undefined
      for (const write of delta.writes) {
        if (entry?.key !== write.key) entry = this.entry(write.key)
        const wasEmpty = entry.empty
        const before = this.#write(entry, write, delta)
        this.observer.wrote?.(write, before)
        this.entries.changed(entry, wasEmpty, batch)
      }
      this.indexes.update()
    }
    this.history.append(log, delta, body, own)
    return fault
  }

  /** Deletes the cells that a delta clears, as far as its writer had seen them. */
  #clear({ origin, seq, clears }: Delta, batch: number, isSeen: (sibling: Sibling) => boolean): void {
    for (const { key, type, keep } of clears) {
      const entry = this.entry(key)
      const wasEmpty = entry.empty
      for (const sibling of entry.siblings(clearStartName(type))) {
        const { name } = sibling
        const wasSeen = sibling.origin === origin ? sibling.seq < seq : isSeen(sibling)
        if (!wasSeen || hasDot(keep, sibling)) continue
        this.#remove(entry, name, sibling)
        this.observer.cleared?.(key, sibling)
        entry.set(
          name,
          entry.at(name).filter((other) => !sameDot(other, sibling)),
        )
      }
      this.entries.changed(entry, wasEmpty, batch)
    }
  }

  /** Writes a cell and updates the tree. Returns the siblings that were there before. */
  #write(entry: StoredEntry, write: CellWrite, { origin, seq, time, agent }: Delta): Siblings {
    const name = cellKey(write.type, write.path)
    const { value, expires } = write
    let after: Sibling[] = none
    const before = entry.at(name)
    for (const other of before) {
      if (hasDot(write.supersedes, other)) this.#remove(entry, name, other)
      else after = appended(after, other)
    }
    if (value !== undefined) {
      const sibling = { origin, seq, time, agent, expires, value }
      this.#add(entry, name, sibling)
      after = appended(after, sibling)
      sortShortList(after, compareSiblings)
    }
    entry.set(name, after)
    return before
  }

  #add(entry: StoredEntry, name: string, sibling: Sibling): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, name)
    digestSibling(key, name, sibling)
    this.tree.add(leaf)
    if (sibling.expires !== 0 && this.expiries.add(key, name, sibling)) {
      this.#deps.nextExpiry = Math.min(this.#deps.nextExpiry, sibling.expires)
    }
  }

  #remove(entry: StoredEntry, name: string, sibling: Sibling): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, name)
    digestSibling(key, name, sibling)
    this.tree.subtract(leaf)
    if (sibling.expires !== 0) this.expiries.remove(key, name, sibling)
  }

  /**
   * Whether a snapshot is being fetched or merged. The contents then do not match the version vector, so this replica
   * must not claim to equal another.
   */
  get catchingUp(): boolean {
    return this.target !== undefined || this.adoption !== undefined
  }

  touch(): void {
    this.#deps.dirty.add(this)
  }

  /**
   * Records a node that replicates the space. If the set is full, only the first message on a link can add one,
   * evicting the oldest.
   */
  heldBy(node: string, isFirst: boolean): void {
    const { holders } = this
    if (holders.has(node)) return
    if (holders.size >= limits.spaceHolders) {
      if (!isFirst) return
      for (const oldest of holders) {
        holders.delete(oldest)
        break
      }
    }
    holders.add(node)
    this.touch()
  }

  /** Returns everything another replica needs to merge a snapshot of the space's current state. */
  state(): SpaceState {
    const { history, tree } = this
    const context = history.contextDigest()
    return { positions: history.positions(), vector: new Map(this.vector), context, root: tree.root.slice() }
  }

  /** Merges an entry with another replica's copy. Does all reads before the first change. Returns whether anything changed. */
  mergeEntry(entry: StoredEntry, theirs: EntryCells, merge: MergeRule): boolean {
    const names = new Set(entry.siblings().map(({ name }) => name))
    for (const name of theirs.keys()) names.add(name)
    this.tree.touch(entry.leaf)
    const wasEmpty = entry.empty
    const { joins } = merge
    const { observer } = this
    const isObserved = observer.merged !== undefined && entry.key.startsWith(observer.mergedPrefix ?? '')
    const cells: MergedCell[] | undefined = isObserved && joins !== undefined ? [] : undefined
    let hasChanged = false
    for (const name of names) {
      const before: Siblings = entry.at(name)
      const others = theirs.get(name) ?? noSiblings
      const merged = merge(before, others, entry.key, name)
      cells?.push({ type: name.charCodeAt(0), path: name.slice(1), mine: before, theirs: others, merged })
      if (merged.length === before.length && merged.every((sibling, at) => sibling === before[at])) continue
      hasChanged = true
      for (const sibling of before) if (!merged.includes(sibling)) this.#remove(entry, name, sibling)
      for (const sibling of merged) if (!before.includes(sibling)) this.#add(entry, name, sibling)
      entry.set(name, merged)
    }
    if (hasChanged) this.entries.changed(entry, wasEmpty, this.#deps.batch)
    this.indexes.update()
    if (hasChanged && isSystemKey(entry.key)) observer.mergedSystem?.(entry.key)
    if (cells !== undefined && joins !== undefined) observer.merged?.({ key: entry.key, cells, ...joins })
    return hasChanged
  }

  /**
   * Compares the Merkle tree with the leaf sums from a scan, and discards the in-memory entries. The whole space must
   * be in the store.
   */
  corrections(leafOfRows: (leaf: number) => Sum): LeafCorrection[] {
    const corrections: LeafCorrection[] = []
    for (let leaf = 0; leaf < leafCount; leaf++) {
      const before = this.tree.leaf(leaf)
      const by = leafOfRows(leaf).map((lane, at) => lane - (before[at] as number))
      if (by.some((lane) => lane !== 0)) corrections.push({ leaf, by })
    }
    this.entries.distrust()
    this.tree.distrust()
    return corrections
  }

  /** Corrects the Merkle tree to match the rows. Changes applied to both since the scan are preserved. */
  correct(corrections: readonly LeafCorrection[], entries: number): void {
    for (const { leaf, by } of corrections) this.tree.shift(leaf, by)
    this.entries.count += entries
    if (corrections.length > 0) this.indexes.rebuild()
  }

  seal(commit: SnapshotCommit, positions: Iterable<Position>): void {
    assert(this.adoption === undefined, 'one snapshot is folded in at a time')
    assert(this.staging?.storedCount === commit.lastKeys.length, 'the sealed snapshot is in the store')
    this.staging = undefined
    this.history.raise(positions)
    this.adoption = new SnapshotMerge(this, commit, true)
    this.touch()
  }

  finishAdoption(): void {
    this.#finished = this.adoption
    this.adoption = undefined
    this.touch()
  }

  /** Discards the staged chunks of a snapshot that will not be completed. */
  abandonStaging(): void {
    if (this.staging === undefined) return
    this.staging.abandon()
    this.#abandoned.push(this.staging)
    this.staging = undefined
    this.touch()
  }

  /** Loads a row of a snapshot merge when the replica opens. Rows must arrive in key order. */
  loadAdoption(key: Uint8Array, bytes: Uint8Array): void {
    switch (snapshotMergePart(key)) {
      case 'record':
        this.adoption = SnapshotMerge.load(this, bytes)
        return
      case 'progress':
        return this.adoption?.resume(bytes)
      case 'staging':
        this.staging = SnapshotStaging.load(this.number, bytes)
        return this.abandonStaging()
    }
  }

  /** Writes the changed rows. The replica flushes `agents` and `origins` after this. */
  flush(sink: RowSink): void {
    this.entries.flush(sink)
    // Delete abandoned chunks first: the next staging uses the same rows.
    this.#abandoned = this.#abandoned.filter((staging) => !staging.flush(sink))
    this.#finished?.finish(sink)
    this.#finished = undefined
    this.staging?.flush(sink)
    this.adoption?.flush(sink)
    if (this.imprint !== undefined) {
      this.imprint.state = this.state()
      this.imprint.isStored = false
    }
    this.tree.flush(sink)
    this.#inFlight.push(this.history.flush(sink))
    this.expiries.flush(sink)
    this.indexes.flush(sink)
    sink.put(keys.start(table.space).short(this.number).bytes, this.#encode())
  }

  /**
   * Whether the space may be flushed again before its last flush is stored. That holds only if it has done nothing but
   * apply deltas.
   */
  get isPlain(): boolean {
    const { deleted, staging, adoption, imprint } = this
    if (deleted || staging !== undefined || adoption !== undefined || imprint !== undefined) return false
    if (this.#abandoned.length > 0 || this.#finished !== undefined) return false
    return this.history.isPlain
  }

  /** Reports that the oldest in-flight batch is stored, so its contents may be evicted from memory. */
  stored(): void {
    const logs = this.#inFlight.shift()
    assert(logs !== undefined, 'only what was taken is stored')
    this.entries.stored()
    this.indexes.stored()
    this.history.stored(logs)
    this.staging?.stored()
    if (this.imprint?.state !== undefined) this.imprint.isStored = true
    if (this.deleted && this.entries.areStored) this.entries.leaveCache()
  }

  #encode(): Uint8Array {
    row.rewind()
    row.string(this.name)
    row.number(this.generation)
    row.number(this.deleted ? 1 : 0)
    if (this.deletion !== undefined) {
      writeDeletion(row, this.deletion)
      return row.bytes.subarray(0, row.at)
    }
    row.number(this.history.places)
    row.number(this.entries.count)
    writeSum(row, this.tree.root)
    // Without holders, keep the row's earlier format.
    if (this.holders.size > 0) {
      row.binHeader(8 * this.holders.size)
      for (const node of this.holders) writeHex(row, node)
    }
    return row.bytes.subarray(0, row.at)
  }

  /** Loads the row of a live space when the replica opens, skipping its name and generation. */
  load(bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    reader.string()
    reader.uint()
    reader.uint()
    this.history.places = reader.uint()
    this.entries.count = reader.uint()
    this.tree.load(reader)
    if (!reader.done) {
      const nodes = reader.bin()
      for (let at = 0; at < nodes.length; at += 8) this.holders.add(toHex(nodes, at, at + 8))
    }
    reader.finish()
  }
}

/** The first cell name that a clear of this type covers: see `cellsFrom`. */
function clearStartName(type: TypeId): string {
  return type === 0 ? '' : cellKey(type, '')
}

/** The name and generation of a space from its row, and whether it was deleted. */
export function readSpaceIdentity(number: number, bytes: Uint8Array): SpaceIdentity & { readonly deleted: boolean } {
  const reader = new Reader(bytes)
  return { number, name: reader.string(), generation: reader.uint(), deleted: reader.uint() === 1 }
}
