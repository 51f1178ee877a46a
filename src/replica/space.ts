/** One space of a replica. `apply`, `mergeCells` and `copyEntry` change it in memory; `flush` writes the rows. */
import { assert } from '../base/assert.ts'
import { toHex } from '../base/encoding/bytes.ts'
import { Reader, Writer } from '../base/encoding/msgpack.ts'
import type { RowReader, RowSink } from '../base/row-interfaces.ts'
import { appended, none, sortShortList } from '../base/collections/short-lists.ts'
import { cellKey } from '../crdt/change-set.ts'
import {
  compareSiblings,
  hasDot,
  noSiblings,
  type Sibling,
  type Siblings,
  type TypeId,
} from '../crdt/cell-model-and-merge.ts'
import { advanceChain, voidReason, type CellWrite, type ClearEntry, type Delta } from '../crdt/delta.ts'
import { covers, type Dot, type OriginId, type ReadonlyVector, type Seen, type Vector } from '../crdt/version-vector.ts'
import {
  SnapshotMerge,
  SnapshotStaging,
  snapshotMergePart,
  type EntryCells,
  type MergeRule,
  type PendingCheckpoint,
  type SnapshotCommit,
  type SpaceState,
} from './snapshots/snapshot-merge.ts'
import type { CellPage, StoredSibling } from './rows/cell-page.ts'
import type { IsCovered } from './entries/entry-chunks.ts'
import type { EntryCache } from './entries/entry-cache.ts'
import { droppedSpaceName, writeDeletion, type SpaceDeletion } from './space-deletions.ts'
import { Damage, type RowCorrection } from './entries/damage.ts'
import { Entries } from './entries/space-entries.ts'
import type { StoredEntry } from './entries/entry.ts'
import { Expiries } from './indexes/expiry-index.ts'
import { History } from './log/space-causal-state.ts'
import { writeHex } from '../wire/frame-fields.ts'
import { spaceIdOf } from '../wire/short-ids.ts'
import type { SpaceId } from '../wire/frame-types.ts'
import type { OriginLog, Position } from './log/origin-delta-log.ts'
import type { ReplacedRecorder } from './log/replaced-values.ts'
import type { InternTable } from './rows/intern-table.ts'
import { KeyWriter, table } from './rows/row-keys.ts'
import type { SpaceBase, SpaceIdentity } from './rows/space-base.ts'
import { SpaceIndexes, anyCell } from './indexes/space-indexes.ts'
import { MerkleTree, digestEncoded, digestSibling, writeSum } from './merkle-tree.ts'
import { CausalBuffer, type BufferUsage } from './log/causal-buffer.ts'
import type { RedoBuffer } from './rows/redo-buffer.ts'
import type { SortedIndexDefinition } from './indexes/sorted-index.ts'

/** A replica set of this size forgets former members. Each node takes 8 bytes in every batch of the space. */
const replicaSetTrimSize = 64

/** State shared by all spaces of a replica. */
export interface SpaceDeps {
  /** The keys under `declarationPrefix` that features use. They add to this list and the next before the replica is loaded. */
  readonly declarationKeys: string[]
  /** Each returns the sorted indexes that a feature needs in a space. See `SpaceIndexes.refresh`. */
  readonly indexSources: ((space: Space) => readonly SortedIndexDefinition[])[]
  readonly rows: RowReader
  readonly origins: InternTable<OriginId>
  readonly agents: InternTable<string>
  readonly cache: EntryCache
  readonly documentBytes: number | undefined
  readonly bufferUsage: BufferUsage
  /** Spaces with changes to write. */
  readonly dirty: Set<Space>
  /** The spaces in which damage was noticed. Anti-entropy removes them once they are repaired. */
  readonly damaged: Set<Space>
  /** Whether the roster has another host. */
  hasPeers(): boolean
  readonly redo: RedoBuffer
  /** The number of the batch in which the current changes will be written to disk. */
  batch: number
  /**
   * When to check for expired cells next, on the peer-corrected wall clock (`WallClock`). The first check is due
   * immediately after opening.
   */
  nextExpiry: number
  /**
   * Called when a snapshot has changed cells of an entry, which may be only partly merged. It must not ask the space for
   * an entry. `names` is undefined if all cells are new. `seen` is the version vector from before the snapshot, and
   * undefined for a repair.
   */
  cellsMerged?(
    space: Space,
    entry: StoredEntry,
    names: readonly string[] | undefined,
    seen: ReadonlyVector | undefined,
  ): void
  /** Called after the last `cellsMerged` for an entry, once it is fully merged. It must not ask the space for an entry. */
  entryMerged?(space: Space, entry: StoredEntry): void
}

const keys = new KeyWriter()
const row = new Writer()

export class Space implements SpaceBase {
  readonly number: number
  readonly name: string
  readonly generation: number
  readonly rows: RowReader
  readonly origins: InternTable<OriginId>
  readonly agents: InternTable<string>
  readonly id: SpaceId
  readonly history: History
  readonly vector: Vector
  readonly logs: ReadonlyMap<OriginId, OriginLog>
  readonly entries: Entries
  readonly tree: MerkleTree
  readonly damage: Damage
  readonly expiries: Expiries
  readonly indexes: SpaceIndexes
  /** The causal buffer: deltas that arrived before their dependencies. */
  readonly causalBuffer: CausalBuffer
  /**
   * The nodes that have reported replicating the space. If one of them reports a deletion, it concerns this space, and
   * not an unrelated one of the same name.
   */
  readonly replicaSet: Set<string> = new Set()
  /** Whether a batch has written the space's row. Until then, the redo log cannot refer to the space. */
  hasRow = false
  /** Whether the space is gone from this node, because it was deleted or dropped. */
  deleted = false
  /** Whether the space was removed from this node only. Other nodes still hold it. */
  isDropped = false
  /** Set while this node is handing the space over in order to drop it. It then accepts no deltas from peers. */
  isDropping = false
  deletion: SpaceDeletion | undefined = undefined
  /**
   * The version vector of a snapshot that is being fetched. Deltas that it covers are not applied, because the snapshot
   * contains them.
   */
  target: ReadonlyVector | undefined = undefined
  /** The chunks received so far of a snapshot that is being fetched. They are kept in temporary rows. */
  staging: SnapshotStaging | undefined = undefined
  /** A committed snapshot that has not been merged into all entries yet. */
  snapshotMerge: SnapshotMerge | undefined = undefined
  /**
   * Set by a reader that is about to scan the space's rows. The next flush fills in the version vector and Merkle root
   * that match the rows on disk.
   */
  checkpoint: PendingCheckpoint | undefined = undefined
  /** Snapshot transfers that were abandoned. The next flush deletes their temporary rows. */
  #abandoned: SnapshotStaging[] = []
  #finished: SnapshotMerge | undefined
  /** The delta logs that were flushed into the batch in flight. */
  #inFlight: ReturnType<History['flush']> = none
  readonly #deps: SpaceDeps

  constructor(deps: SpaceDeps, { number, name, generation }: SpaceIdentity) {
    this.#deps = deps
    this.indexes = new SpaceIndexes(this, deps.declarationKeys)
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
    this.damage = new Damage(this, { hasPeers: () => deps.hasPeers(), noticed: () => deps.damaged.add(this) })
    this.entries = new Entries(this, deps.cache, this.tree, deps.documentBytes)
    this.expiries = new Expiries(number)
    this.causalBuffer = new CausalBuffer(deps.bufferUsage)
  }

  /** Returns an entry, after merging in its cells from any snapshot merge in progress. */
  entry(key: string): StoredEntry {
    const entry = this.entries.get(key)
    if (this.snapshotMerge !== undefined && entry.snapshotMerge !== this.snapshotMerge) this.snapshotMerge.take(entry)
    return entry
  }

  /**
   * Reports whether `entry` would first have to merge a large entry with a snapshot. If so, the merge turns to that entry
   * next, and a caller that can wait should ask again later.
   */
  mustAwaitMerge(key: string): boolean {
    return this.snapshotMerge?.mustWait(key) === true
  }

  /**
   * Returns an entry as applications see it at this time of the replica's wall clock: without the values that have
   * expired. Those stay in the replica until a delta removes them, so that no clock affects what replicas agree on.
   */
  visibleEntry(key: string, nowMs: number): StoredEntry {
    const entry = this.entry(key)
    return this.expiries.floorMs > nowMs ? entry : entry.withoutExpired(nowMs)
  }

  /**
   * Reports whether the entry may hold a cell. There are no false negatives, and it is cheaper than reading the entry.
   */
  mayHold(key: string): boolean {
    return this.snapshotMerge !== undefined || this.entries.mayHold(key)
  }

  /** Returns the sorted indexes that the node's features need in this space. */
  featureIndexes(): readonly SortedIndexDefinition[] {
    return this.#deps.indexSources.flatMap((source) => this.damage.unlessDamaged(() => source(this)) ?? [])
  }

  /**
   * Reads every row that applying this delta will need, so that a corrupt row throws before anything changes. Records
   * in `replaced` what must be read before the change.
   */
  prepare(delta: Delta, own: boolean, replaced: ReplacedRecorder): void {
    for (const clear of delta.clears) {
      const entry = this.entry(clear.key)
      if (entry.exists) replaced.clearing(entry, clear, this.#seenBy(delta, own))
      else replaced.mark('absentBefore', clear.key)
      if (this.#dropsChunks(entry, clear)) entry.prepareDrop(coverageOf(clear, this.#seenBy(delta, own)))
      else for (const _ of entry.cellsFrom(clearStartName(clear.type))) continue
      this.tree.touch(entry.leaf)
    }
    let entry: StoredEntry | undefined
    for (let at = 0; at < delta.writes.length; at++) {
      const { key, type, path } = delta.writes[at] as CellWrite
      if (entry?.key !== key) {
        entry = this.entry(key)
        this.tree.touch(entry.leaf)
        if (entry.empty || !entry.exists) replaced.mark('absentBefore', key, at)
      }
      entry.touch(cellKey(type, path))
    }
  }

  /**
   * Applies a delta whose dependencies have all been applied. `batch` is the number of the batch that will write it to
   * disk. If the delta is invalid (see `voidReason`), it enters the log but changes no cell, and the reason is
   * returned.
   */
  apply(delta: Delta, body: Uint8Array, own: boolean, batch: number, replaced: ReplacedRecorder): string | undefined {
    const { origin, seq } = delta
    const log = this.history.log(origin)
    assert(seq === log.seq + 1, 'deltas of an origin are applied in order, once')
    const fault = voidReason(delta, log.context)
    assert(fault === undefined || !own, 'a local delta is never void')
    advanceChain(log.chain, body)
    if (fault === undefined) {
      if (delta.clears.length > 0) this.#clear(delta, batch, this.#seenBy(delta, own))
      let entry: StoredEntry | undefined
      for (let at = 0; at < delta.writes.length; at++) {
        const write = delta.writes[at] as CellWrite
        if (entry?.key !== write.key) entry = this.entry(write.key)
        const wasEmpty = entry.empty
        this.#write(entry, delta, at, replaced)
        this.entries.changed(entry, wasEmpty, batch)
      }
      this.indexes.update()
      for (const key of emptiedBy(this, delta)) replaced.mark('absentAfter', key)
    }
    this.history.append(log, delta, body, fault === undefined ? replaced.finish() : undefined, own)
    return fault
  }

  /**
   * Returns a test of whether a delta's writer had seen a dot. A local writer had seen every sibling on this node. A
   * remote writer had seen only its causal context and its own earlier deltas.
   */
  #seenBy({ origin, seq, context }: Delta, own: boolean): (dot: Dot) => boolean {
    const added: Seen = new Map(context.map((dot) => [dot.origin, dot.seq]))
    const earlier = this.logs.get(origin)?.context
    return (dot) =>
      dot.origin === origin
        ? dot.seq < seq
        : own || covers(added, dot) || (earlier !== undefined && covers(earlier, dot))
  }

  /** Applies a delta's deletions of entries. Only the siblings that the delta's writer had seen are removed. */
  #clear({ clears }: Delta, batch: number, isSeen: (dot: Dot) => boolean): void {
    for (const clear of clears) {
      const entry = this.entry(clear.key)
      const wasEmpty = entry.empty
      if (this.#dropsChunks(entry, clear)) this.#dropChunks(entry, coverageOf(clear, isSeen))
      const survives = (sibling: Sibling): boolean => !isSeen(sibling) || hasDot(clear.keep, sibling)
      for (const siblings of entry.cellsFrom(clearStartName(clear.type))) {
        if (siblings.every(survives)) continue
        const { name } = siblings[0] as StoredSibling
        for (const sibling of siblings) if (!survives(sibling)) this.#remove(entry, name, sibling)
        entry.set(name, siblings.filter(survives))
      }
      this.entries.changed(entry, wasEmpty, batch)
    }
  }

  /**
   * Whether a deletion may remove whole chunks without naming their cells. An index of single items needs the names.
   * So does a document that is being compacted, which would otherwise be built again.
   */
  #dropsChunks(entry: StoredEntry, { type }: ClearEntry): boolean {
    return entry.isChunked && (type === 0 || !entry.hasMemo) && !this.indexes.needsCellNames(entry.key)
  }

  #dropChunks(entry: StoredEntry, isCovered: IsCovered): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, anyCell)
    entry.dropChunks(isCovered, {
      dropped: ({ sum }) => this.tree.subtractSum(leaf, sum),
      droppedExpiring: (sibling) => this.expiries.remove(key, sibling.name, sibling),
    })
  }

  /**
   * Has the next batch remove some of the rows that deletions of large entries have left. Returns false if there are
   * none.
   */
  removeDroppedRows(): boolean {
    const { droppedBranches } = this.entries
    if (this.deleted || droppedBranches.isEmpty) return false
    this.touch()
    droppedBranches.step((key, sibling) => {
      // A repair may have brought the sibling back.
      if (!hasDot(this.entries.get(key).at(sibling.name), sibling)) this.expiries.remove(key, sibling.name, sibling)
    })
    return true
  }

  /** Applies the delta's write with this index, and updates the Merkle tree. */
  #write(
    entry: StoredEntry,
    { origin, seq, time, agent, writes }: Delta,
    at: number,
    replaced: ReplacedRecorder,
  ): void {
    const write = writes[at] as CellWrite
    const name = cellKey(write.type, write.path)
    const { value, expires } = write
    let after: Sibling[] = none
    for (const other of entry.at(name)) {
      if (hasDot(write.supersedes, other)) {
        replaced.superseded(write, at, other)
        this.#remove(entry, name, other)
      } else after = appended(after, other)
    }
    if (value !== undefined) {
      const sibling = { origin, seq, time, agent, expires, value }
      this.#add(entry, name, sibling)
      after = appended(after, sibling)
      sortShortList(after, compareSiblings)
    }
    entry.set(name, after)
  }

  #add(entry: StoredEntry, name: string, sibling: Sibling): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, name)
    digestSibling(key, name, sibling)
    this.tree.add(leaf)
    if (sibling.expires !== 0) this.#addExpiry(key, name, sibling)
  }

  #addExpiry(key: string, name: string, sibling: Sibling): void {
    if (this.expiries.add(key, name, sibling)) this.#deps.nextExpiry = Math.min(this.#deps.nextExpiry, sibling.expires)
  }

  #remove(entry: StoredEntry, name: string, sibling: Sibling): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, name)
    digestSibling(key, name, sibling)
    this.tree.subtract(leaf)
    if (sibling.expires !== 0) this.expiries.remove(key, name, sibling)
  }

  /**
   * Whether a snapshot is being fetched or merged. During that time the cells do not match the version vector, so the
   * Merkle root must not be compared with a peer's.
   */
  get catchingUp(): boolean {
    return this.target !== undefined || this.snapshotMerge !== undefined
  }

  /** Marks a change other than a delta, which the next batch must store. */
  touch(): void {
    this.#deps.dirty.add(this)
    this.#deps.redo.block()
  }

  /** Adds `node` to `replicaSet`. A large set forgets its oldest former members, but never a present one. */
  addReplica(node: string, isMember: (node: string) => boolean): void {
    const { replicaSet } = this
    if (replicaSet.has(node)) return
    for (const other of replicaSet) {
      if (replicaSet.size < replicaSetTrimSize) break
      if (!isMember(other)) replicaSet.delete(other)
    }
    replicaSet.add(node)
    this.touch()
  }

  /** Returns everything another replica needs to merge a snapshot of the space's current state. */
  state(): SpaceState {
    const { history, tree } = this
    const context = history.contextDigest()
    return {
      positions: history.positions(),
      vector: new Map(this.vector),
      context,
      root: tree.root.slice(),
      entries: this.entries.count,
      damageVersion: this.damage.version,
    }
  }

  /** Merges an entry with another replica's copy. Does all reads before the first change. Returns whether anything changed. */
  mergeEntry(entry: StoredEntry, theirs: EntryCells, merge: MergeRule): boolean {
    const cells = new Map(entry.siblings().map(({ name }) => [name, noSiblings]))
    for (const [name, siblings] of theirs) cells.set(name, siblings)
    const hasChanged = this.mergeCells(entry, cells, merge)
    if (hasChanged) this.reportMerged(entry)
    return hasChanged
  }

  /**
   * Merges only the cells that `theirs` names, which the caller must have read. Returns whether anything changed. If so,
   * call `reportMerged` once the rest of the entry is merged too.
   */
  mergeCells(entry: StoredEntry, theirs: EntryCells, merge: MergeRule): boolean {
    this.tree.touch(entry.leaf)
    const wasEmpty = entry.empty
    const changed: string[] = []
    for (const [name, others] of theirs) {
      const before: Siblings = entry.at(name)
      const merged = merge(before, others, entry.key, name)
      if (merged.length === before.length && merged.every((sibling, at) => sibling === before[at])) continue
      changed.push(name)
      for (const sibling of before) if (!merged.includes(sibling)) this.#remove(entry, name, sibling)
      for (const sibling of merged) if (!before.includes(sibling)) this.#add(entry, name, sibling)
      entry.set(name, merged)
    }
    if (changed.length === 0) return false
    this.entries.changed(entry, wasEmpty, this.#deps.batch)
    this.indexes.update()
    this.#deps.cellsMerged?.(this, entry, changed, merge.ownVector)
    return true
  }

  reportMerged(entry: StoredEntry): void {
    this.#deps.entryMerged?.(this, entry)
  }

  /**
   * Does what `mergeCells` does for a blank entry and a row that the join leaves unchanged (see `SnapshotRow`), but
   * without decoding the cells.
   */
  copyEntry(entry: StoredEntry, page: CellPage, ownVector: ReadonlyVector): void {
    const { tree, indexes } = this
    const { leaf } = entry
    tree.touch(leaf)
    indexes.cellsChanging(entry, page)
    entry.fill(page)
    entry.eachEncoded((sibling) => {
      digestEncoded(sibling)
      tree.add(leaf)
    })
    this.entries.changed(entry, true, this.#deps.batch)
    indexes.update()
    this.#deps.cellsMerged?.(this, entry, undefined, ownVector)
  }

  /**
   * Takes the readable entries for the truth, and thaws the damaged leaves. Unless only leaves were wrong, that loses
   * data, which the caller must bring back by committing a snapshot (`isReplacing`) in the same batch.
   */
  correct(correction: RowCorrection, isReplacing: boolean = false): void {
    this.tree.correct(correction.leaves, correction.rootBy)
    this.entries.correct(correction, this.#deps.batch)
    this.damage.clear(isReplacing)
    this.indexes.rebuild()
  }

  /** Adds the expiry rows of an entry again, and has the features examine it as if a snapshot had brought it. */
  rederive(entry: StoredEntry): void {
    const names: string[] = []
    for (const siblings of entry.cellsFrom('')) {
      const { name } = siblings[0] as StoredSibling
      names.push(name)
      for (const sibling of siblings) if (sibling.expires !== 0) this.#addExpiry(entry.key, name, sibling)
    }
    this.#deps.cellsMerged?.(this, entry, names, undefined)
    this.reportMerged(entry)
  }

  commitSnapshot(commit: SnapshotCommit, positions: Iterable<Position>): void {
    assert(this.snapshotMerge === undefined, 'only one snapshot is merged at a time')
    assert(this.staging?.storedCount === commit.lastKeys.length, 'a snapshot is fully staged before it is committed')
    this.staging = undefined
    this.history.raise(positions)
    this.snapshotMerge = new SnapshotMerge(this, commit, true)
    this.touch()
  }

  finishSnapshotMerge(): void {
    this.#finished = this.snapshotMerge
    this.snapshotMerge = undefined
    this.damage.mergeFinished()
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
  loadSnapshotMerge(key: Uint8Array, bytes: Uint8Array): void {
    switch (snapshotMergePart(key)) {
      case 'record':
        this.snapshotMerge = SnapshotMerge.load(this, bytes)
        return
      case 'progress':
        return this.snapshotMerge?.resume(bytes)
      case 'staging':
        this.staging = SnapshotStaging.load(this.number, bytes)
        if (this.staging.offer === undefined) this.abandonStaging()
    }
  }

  /** Writes the changed rows. The replica flushes `agents` and `origins` after this. */
  flush(sink: RowSink): void {
    this.entries.flush(sink, this.deleted)
    this.damage.flush(sink, this.deleted)
    // Delete the chunks of abandoned snapshot transfers first, because a new transfer reuses their row keys.
    this.#abandoned = this.#abandoned.filter((staging) => !staging.flush(sink))
    this.#finished?.finish(sink)
    this.#finished = undefined
    this.staging?.flush(sink)
    this.snapshotMerge?.flush(sink)
    if (this.checkpoint !== undefined) {
      this.checkpoint.state = this.state()
      this.checkpoint.isStored = false
    }
    this.tree.flush(sink)
    this.#inFlight = this.history.flush(sink)
    this.expiries.flush(sink)
    this.indexes.flush(sink)
    sink.put(keys.start(table.space).short(this.number).bytes, this.#encode())
    this.hasRow = true
  }

  /** Reports that the batch in flight is stored, so its contents may be evicted from memory. */
  stored(): void {
    this.entries.stored()
    this.indexes.stored()
    this.history.stored(this.#inFlight)
    this.#inFlight = none
    this.staging?.stored()
    if (this.checkpoint?.state !== undefined) this.checkpoint.isStored = true
    if (this.deleted && this.entries.areStored) this.entries.leaveCache()
  }

  #encode(): Uint8Array {
    row.rewind()
    row.string(this.isDropped ? droppedSpaceName : this.name)
    row.number(this.generation)
    row.number(this.deleted ? 1 : 0)
    if (this.deleted) {
      if (this.deletion !== undefined) writeDeletion(row, this.deletion)
      return row.bytes.subarray(0, row.at)
    }
    row.number(this.history.lastLocalSeq)
    row.number(this.entries.count)
    writeSum(row, this.tree.root)
    const { droppedBranches } = this.entries
    if (this.replicaSet.size > 0 || !droppedBranches.isEmpty) {
      row.binHeader(8 * this.replicaSet.size)
      for (const node of this.replicaSet) writeHex(row, node)
      droppedBranches.write(row)
    }
    return row.bytes.subarray(0, row.at)
  }

  /** Loads the row of a live space when the replica opens, skipping its name and generation. */
  load(bytes: Uint8Array): void {
    const reader = new Reader(bytes)
    reader.string()
    reader.uint()
    reader.uint()
    this.hasRow = true
    this.history.lastLocalSeq = reader.uint()
    this.entries.loadCounts(reader.uint())
    this.entries.initials.distrust()
    this.tree.load(reader)
    this.damage.load()
    if (!reader.done) {
      const nodes = reader.bin()
      for (let at = 0; at < nodes.length; at += 8) this.replicaSet.add(toHex(nodes, at, at + 8))
    }
    this.entries.droppedBranches.load(reader)
  }
}

/** Returns the keys of the entries that a delta deleted or removed values from, and that are now empty. */
export function emptiedBy(space: Space, { clears, writes }: Delta): readonly string[] {
  let emptied: string[] = none
  for (const { key } of clears) if (!space.entry(key).exists) emptied = appended(emptied, key)
  for (const { key, value } of writes)
    if (value === undefined && key !== emptied.at(-1) && !space.entry(key).exists) emptied = appended(emptied, key)
  return emptied
}

/** Returns a test of whether a deletion removes all the summarised cells. */
function coverageOf({ type, keep }: ClearEntry, isSeen: (dot: Dot) => boolean): IsCovered {
  const firstKept = new Map<OriginId, number>()
  for (const { origin, seq } of keep) firstKept.set(origin, Math.min(seq, firstKept.get(origin) ?? seq))
  // Whoever has seen a dot has seen the earlier ones of its origin, so the heads stand for all siblings.
  const isRemoved = ([origin, seq]: readonly [OriginId, number]): boolean =>
    isSeen({ origin, seq }) && seq < (firstKept.get(origin) ?? Infinity)
  return ({ types }) =>
    types.every((cells) => (type === 0 || cells.type === type) && [...cells.latest.heads].every(isRemoved))
}

/** Returns the argument to `cellsFrom` that selects the cells of one CRDT type, or all cells if `type` is 0. */
function clearStartName(type: TypeId): string {
  return type === 0 ? '' : cellKey(type, '')
}

/** The name and generation of a space from its row, and whether it was deleted. */
export function readSpaceIdentity(number: number, bytes: Uint8Array): SpaceIdentity & { readonly deleted: boolean } {
  const reader = new Reader(bytes)
  return { number, name: reader.string(), generation: reader.uint(), deleted: reader.uint() === 1 }
}
