/** One space of a replica. `apply` and `mergeEntry` change it in memory; `flush` writes the changed rows. */
import { assert } from '../base/assert.ts'
import { toHex } from '../base/bytes.ts'
import { limits } from '../base/limits.ts'
import { Reader, Writer } from '../base/msgpack.ts'
import type { RowReader, RowSink } from '../base/rows.ts'
import { appended, inOrder, none } from '../base/short-lists.ts'
import { cellKey } from '../crdt/change.ts'
import { compareSiblings, hasDot, noSiblings, sameDot } from '../crdt/merge-cell.ts'
import type { Sibling, Siblings, TypeId } from '../crdt/merge-cell.ts'
import { advanceChain, voidBecause, type CellWrite, type Delta } from '../crdt/delta.ts'
import { covers, type OriginId, type ReadonlyVector, type Seen, type Vector } from '../crdt/dot.ts'
import { Adoption, Staging, adoptionPart } from './adoption.ts'
import type { CellsOfEntry, Imprint, MergeRule, SpaceState, AdoptionSeal } from './adoption.ts'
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
import type { SpaceBase, SpaceFacts } from './space-base.ts'
import { SpaceIndexes } from './space-indexes.ts'
import type { MergedCell, SpaceObserver } from './space-observer.ts'
import { isSystemKey } from './system-keys.ts'
import { Tree, digest, leafCount, writeSum, type Sum } from './tree.ts'
import { WaitingRoom, type Room } from './waiting.ts'

/** What the spaces of a replica share. */
export interface SpaceHome {
  readonly rows: RowReader
  readonly origins: Names<OriginId>
  readonly agents: Names<string>
  readonly cache: EntryCache
  readonly room: Room
  /** Spaces with changes to write. */
  readonly dirty: Set<Space>
  /** The batch that collects the current changes. */
  batch: number
  /** When to look for expired cells next, in corrected wall time. Right after opening, at once. */
  nextExpiry: number
}

export interface Correction {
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
  readonly tree: Tree
  readonly expiries: Expiries
  readonly indexes: SpaceIndexes = new SpaceIndexes(this)
  /** Deltas that arrived before what they depend on. */
  readonly waiting: WaitingRoom
  /** Nodes that said that they hold the space. A deletion is accepted from these, and from nodes that wrote to it. */
  readonly holders: Set<string> = new Set()
  deleted = false
  deletion: SpaceDeletion | undefined = undefined
  observer: SpaceObserver = {}
  /** The vector of a snapshot that is being fetched. Deltas that it covers are not applied: the snapshot contains them. */
  target: ReadonlyVector | undefined = undefined
  /** Stored chunks of a snapshot that is being fetched. */
  staging: Staging | undefined = undefined
  /** An adopted snapshot that is not merged into all entries yet. */
  adoption: Adoption | undefined = undefined
  /** Set by a reader of the rows. The next flush fills in the state that belongs to the rows it writes. */
  imprint: Imprint | undefined = undefined
  /** Staged chunks that were given up. Their rows are deleted with the next flush. */
  #abandoned: Staging[] = []
  #finished: Adoption | undefined
  /** The logs of each batch that is not stored yet, oldest first. */
  readonly #taken: ReturnType<History['flush']>[] = []
  readonly #home: SpaceHome

  constructor(home: SpaceHome, { number, name, generation }: SpaceFacts) {
    this.#home = home
    this.number = number
    this.name = name
    this.generation = generation
    this.rows = home.rows
    this.origins = home.origins
    this.agents = home.agents
    this.id = spaceIdOf(name, generation)
    this.history = new History(this)
    this.vector = this.history.vector
    this.logs = this.history.logs
    this.tree = new Tree(number, home.rows)
    this.entries = new Entries(this, home.cache, this.tree)
    this.expiries = new Expiries(number)
    this.waiting = new WaitingRoom(home.room)
  }

  /** The entry with everything that is known here, including its part of a snapshot that is being merged. */
  entry(key: string): StoredEntry {
    const entry = this.entries.get(key)
    if (this.adoption !== undefined && entry.adoption !== this.adoption) this.adoption.take(entry)
    return entry
  }

  /** Could the entry hold a cell? False is certain, and cheaper than reading the entry. */
  mayHold(key: string): boolean {
    return this.adoption !== undefined || this.entries.mayHold(key)
  }

  /** Reads every row that applying this delta will need. If one is damaged, this throws before anything changes. */
  prepare(delta: Delta): void {
    for (const { key, type } of delta.clears) {
      const entry = this.entry(key)
      for (const _ of entry.cellsFrom(allOf(type))) continue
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
    const fault = voidBecause(delta, log.context)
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
      for (const sibling of entry.siblings(allOf(type))) {
        const { name } = sibling
        const isConcerned = sibling.origin === origin ? sibling.seq < seq : isSeen(sibling)
        if (!isConcerned || hasDot(keep, sibling)) continue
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
      inOrder(after, compareSiblings)
    }
    entry.set(name, after)
    return before
  }

  #add(entry: StoredEntry, name: string, sibling: Sibling): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, name)
    digest(key, name, sibling)
    this.tree.add(leaf)
    if (sibling.expires !== 0 && this.expiries.add(key, name, sibling)) {
      this.#home.nextExpiry = Math.min(this.#home.nextExpiry, sibling.expires)
    }
  }

  #remove(entry: StoredEntry, name: string, sibling: Sibling): void {
    const { key, leaf } = entry
    this.indexes.cellChanging(entry, name)
    digest(key, name, sibling)
    this.tree.subtract(leaf)
    if (sibling.expires !== 0) this.expiries.remove(key, name, sibling)
  }

  /** While catching up, the contents do not match the vector, so this replica must not claim to equal another. */
  get catchingUp(): boolean {
    return this.target !== undefined || this.adoption !== undefined
  }

  touch(): void {
    this.#home.dirty.add(this)
  }

  /** Records a holder. If the list is full, only the first message of a link adds one, in place of the oldest. */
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

  /** Everything that another replica needs in order to adopt this space as it is now. */
  state(): SpaceState {
    const { history, tree } = this
    const context = history.contextDigest()
    return { positions: history.positions(), vector: new Map(this.vector), context, root: tree.root.slice() }
  }

  /** Merges an entry with another replica's copy. Does all reads before the first change. Returns whether anything changed. */
  mergeEntry(entry: StoredEntry, theirs: CellsOfEntry, merge: MergeRule): boolean {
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
    if (hasChanged) this.entries.changed(entry, wasEmpty, this.#home.batch)
    this.indexes.update()
    if (hasChanged && isSystemKey(entry.key)) observer.mergedSystem?.(entry.key)
    if (cells !== undefined && joins !== undefined) observer.merged?.({ key: entry.key, cells, ...joins })
    return hasChanged
  }

  /** Compares the tree with the sums of a scan, while the whole space is in the store. Stops using the entries in memory. */
  corrections(leafOfRows: (leaf: number) => Sum): Correction[] {
    const found: Correction[] = []
    for (let leaf = 0; leaf < leafCount; leaf++) {
      const before = this.tree.leaf(leaf)
      const by = leafOfRows(leaf).map((lane, at) => lane - (before[at] as number))
      if (by.some((lane) => lane !== 0)) found.push({ leaf, by })
    }
    this.entries.distrust()
    this.tree.distrust()
    return found
  }

  /** Makes the tree agree with the rows. Changes that both took since the scan are kept. */
  correct(corrections: readonly Correction[], entries: number): void {
    for (const { leaf, by } of corrections) this.tree.shift(leaf, by)
    this.entries.count += entries
    if (corrections.length > 0) this.indexes.rebuild()
  }

  seal(seal: AdoptionSeal, positions: Iterable<Position>): void {
    assert(this.adoption === undefined, 'one snapshot is folded in at a time')
    assert(this.staging?.storedCount === seal.lastKeys.length, 'the sealed snapshot is in the store')
    this.staging = undefined
    this.history.raise(positions)
    this.adoption = new Adoption(this, seal, true)
    this.touch()
  }

  finishAdoption(): void {
    this.#finished = this.adoption
    this.adoption = undefined
    this.touch()
  }

  /** Gives up the staged chunks: their snapshot will not be completed. */
  abandonStaging(): void {
    if (this.staging === undefined) return
    this.staging.abandon()
    this.#abandoned.push(this.staging)
    this.staging = undefined
    this.touch()
  }

  /** When the replica opens: loads the rows of an adoption, in order. */
  loadAdoption(key: Uint8Array, bytes: Uint8Array): void {
    switch (adoptionPart(key)) {
      case 'record':
        this.adoption = Adoption.load(this, bytes)
        return
      case 'progress':
        return this.adoption?.resume(bytes)
      case 'staging':
        this.staging = Staging.load(this.number, bytes)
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
    this.#taken.push(this.history.flush(sink))
    this.expiries.flush(sink)
    this.indexes.flush(sink)
    sink.put(keys.start(table.space).short(this.number).bytes, this.#encode())
  }

  /** May the space be flushed again before its last flush is stored? Only if it does no more than apply deltas. */
  get isPlain(): boolean {
    const { deleted, staging, adoption, imprint } = this
    if (deleted || staging !== undefined || adoption !== undefined || imprint !== undefined) return false
    if (this.#abandoned.length > 0 || this.#finished !== undefined) return false
    return this.history.isPlain
  }

  /** The oldest taken batch is in the store. Its contents may leave memory. */
  stored(): void {
    const logs = this.#taken.shift()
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

  /** When the replica opens: reads the row of a live space, except for its name and generation. */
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
function allOf(type: TypeId): string {
  return type === 0 ? '' : cellKey(type, '')
}

/** The name and generation of a space from its row, and whether it was deleted. */
export function readSpaceFacts(number: number, bytes: Uint8Array): SpaceFacts & { readonly deleted: boolean } {
  const reader = new Reader(bytes)
  return { number, name: reader.string(), generation: reader.uint(), deleted: reader.uint() === 1 }
}
