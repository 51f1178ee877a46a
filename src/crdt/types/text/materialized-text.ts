/**
 * The Y.Doc of a text, as its cells define it. materialized-document.ts keeps it in step with the cells, and compacts
 * them.
 *
 * - Untrusted bytes, including cells from peers, reach Yjs only through yjs-check.ts and yjs-apply-updates.ts. If the
 *   bytes fail these checks, a local write is rejected, and a peer's cell is skipped.
 * - Yjs requires that a client id never uses one of its clock values twice. The client id for local edits is therefore
 *   a hash of the origin, the entry key, and the sequence number of the delta that first used the id. If a crash,
 *   deletion or rollback loses some of the client's edits, the node starts a new client id. Each agent has its own.
 * - An update that depends on content that the document lacks is rejected. A peer's cell can still lack a predecessor,
 *   if the entry was deleted concurrently. It then waits outside the document.
 */
import type * as Y from 'yjs'
import { assert } from '../../../base/assert.ts'
import { equalBytes, utf8 } from '../../../base/encoding/bytes.ts'
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { none } from '../../../base/collections/short-lists.ts'
import { hash128, lanes } from '../../../base/encoding/murmur-hash.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { noSiblings, pathOf, pathValue, type Path } from '../../cell-model-and-merge.ts'
import type { OriginId } from '../../version-vector.ts'
import { ExceedsDelta, type Cells, type Change, type TypeOperation } from '../../crdt-type-interface.ts'
import { invalidArgument } from '../../argument-validators.ts'
import {
  documentInvalid,
  isTooLarge,
  MaterializedDocument,
  materializeDocument,
  maxDocumentSnapshotBytes,
  type LoadedCell,
} from '../../type-helpers/materialized-document.ts'
import { intersect, mapRanges, type Range } from './clock-ranges.ts'
import { checkUpdate, exceedsDocument, structKind, type Section, type Update } from './yjs-check.ts'
import {
  coversUpdates,
  estimateMemory,
  Feed,
  maxTypeDepth,
  surrogatePattern,
  UpdateSource,
  type Flaw,
} from './yjs-apply-updates.ts'
import { Authorship, claimsOf } from './yjs-authors.ts'
import { isLoose, joinFragments, parseCell, sourcesOf, tableCells, updateCells, type TextCell } from './yjs-cells.ts'
import { contentRanges, deletedRanges, encodePart, encodeStructs } from './yjs-encode.ts'

/**
 * The name of the root `Y.Text` that holds the entry's value, and that `insert` and `delete` edit. Yjs clients get it
 * with `doc.getText(rootName)`.
 */
export const rootName = 'text'

/**
 * The memory that a write may add to a document is proportional to the size of its input. Yjs needs less memory than
 * Automerge, so the size of a Yjs update is divided by this number first. Measured: editors' updates take at most 55
 * bytes of memory per input byte, and subdocuments take 170.
 */
const growthDivisor = 4
/** An update in more fragments than this spans several deltas. The rest of a delta is left to the edit's record. */
const maxFragmentsPerDelta = 4
/** A large update is compacted once no more than this is left of it. */
const maxHollowBytes = 4096
/** The first byte of a compacted cell's path. See `sinceOf`. */
const arrayOfOne = '\x91'
/**
 * If Yjs throws on more than this many cells during a rebuild, the rebuild gives up and excludes all updates. This is
 * only a safeguard: no known update passes validation and then makes Yjs throw.
 */
const maxFailures = 8

function clientOf(origin: OriginId, key: string, since: number): number {
  const name = utf8(`${origin} ${since} ${key}`)
  hash128(name, 0, name.length, 0x79, 0x6a, 0x73, 0)
  return lanes[0] as number
}

/**
 * Returns the `since` number in a cell's path, if there is one. The node derives its Yjs client id from this number,
 * which is the sequence number of the delta that first used the id.
 *
 * A path is [time, index] or [time, index, since]. The second form is used only if the cell's presence proves that none
 * of the client's earlier edits are missing. A compacted cell wraps its path in another array, so that it sorts before
 * the edits.
 */
function sinceOf({ path }: LoadedCell<TextCell>): number | undefined {
  const value = pathValue(path)
  const parts: unknown = Array.isArray(value) && value.length === 1 ? value[0] : value
  const since: unknown = Array.isArray(parts) ? parts[2] : undefined
  return typeof since === 'number' ? since : undefined
}

export function isCompactedPath(path: Path): boolean {
  return path.startsWith(arrayOfOne)
}

export class MaterializedText extends MaterializedDocument<TextCell> {
  doc!: Y.Doc
  authors!: Authorship
  /** For each agent that has edited here, the number from which its client id is derived. See `authorSince`. */
  readonly #sinceByAgent = new Map<string, number>()
  #feed!: Feed
  #text: string | undefined
  /**
   * Whether the text may contain surrogate pairs. If it is false, edits skip the check that their position is not
   * inside a pair.
   */
  hasPairs = false

  constructor(documentBytes?: number) {
    super(documentBytes)
    this.reset()
  }

  get root(): Y.Text {
    return this.doc.getText(rootName)
  }

  get text(): string {
    this.#text ??= this.root.toString()
    return this.#text
  }

  /** The text with U+FFFC in place of each embedded object, so that string indexes match Yjs positions. */
  get places(): string {
    if (this.text.length === this.root.length) return this.text
    const parts = this.root.toDelta() as readonly { readonly insert: unknown }[]
    return parts.map(({ insert }) => (typeof insert === 'string' ? insert : '\ufffc')).join('')
  }

  override get memoryBytes(): number {
    return this.#feed.memoryBytes
  }

  protected override reset(): void {
    this.doc = new (yjs().Doc)()
    // Declare the main root as a text, because Yjs updates do not say what type a root has.
    this.doc.getText(rootName)
    this.#feed = new Feed(this.doc, this.documentBytes)
    this.authors = new Authorship()
    this.#sinceByAgent.clear()
    this.#text = undefined
  }

  protected override check(bytes: Uint8Array): TextCell | undefined {
    return parseCell(bytes)
  }

  /** Sets `hasPairs` if an update contains surrogates. Every update passes through here. */
  #notePairs(sources: readonly UpdateSource[]): void {
    this.hasPairs ||= sources.some(({ update }) =>
      update.sections.some(({ structs }) => structs.some(({ text }) => surrogatePattern.test(text))),
    )
  }

  protected override waits({ source, fragment }: TextCell): boolean {
    return source === undefined ? fragment !== undefined : this.#feed.pending(source)
  }

  protected override covers(
    covering: readonly LoadedCell<TextCell>[],
    others: readonly LoadedCell<TextCell>[],
  ): boolean {
    // Without a table of authors, the claims of the replaced cells are lost, which only a rebuild reflects.
    const hasTable = covering.some(({ source }) => source?.table !== undefined)
    return hasTable && coversUpdates(updatesOf(covering), updatesOf(others))
  }

  protected override isCompacted(path: Path): boolean {
    return isCompactedPath(path)
  }

  /**
   * Spaces out the snapshots of a long document that is typed key by key. Every snapshot stays in the log, and they would
   * otherwise take more of it than the keys. See docs/internals/decisions/documents.md#storage.
   */
  protected override snapshotRatio(cellCount: number): number {
    return cellCount > 4 * this.minCells ? 4 : 1
  }

  protected override feed(fresh: readonly LoadedCell<TextCell>[]): boolean {
    const contents = contentsOf(fresh)
    if (contents.some(isLoose)) joinByOrigin([...this.all()])
    try {
      return !this.#addClaims(fresh) && this.#tryAdd(sourcesOf(contents))
    } catch (error) {
      // A rebuild may need less memory; see `reload`.
      if (isTooLarge(error)) return false
      throw error
    }
  }

  /** Records who delivered the content of these cells. Returns true if the document must be rebuilt as a result. */
  #addClaims(cells: readonly Delivery[]): boolean {
    let isAmbiguous = false
    for (const cell of cells) {
      const { table, source } = cell.source ?? {}
      const isEdit = source !== undefined && !this.isCompacted(cell.path)
      for (const claim of isEdit ? claimsOf(contentRanges([source.update]), cell) : (table ?? none)) {
        if (this.authors.add(claim)) isAmbiguous = true
      }
    }
    return isAmbiguous
  }

  /** Applies updates, and returns false if Yjs threw. */
  #tryAdd(sources: readonly UpdateSource[]): boolean {
    try {
      this.#add(sources)
    } catch (error) {
      if (isTooLarge(error)) throw error
      return false
    }
    return true
  }

  #add(all: readonly UpdateSource[]): void {
    const sources = all.filter(({ flaw }) => flaw !== 'failed')
    this.#notePairs(sources)
    if (this.#feed.add(sources)) this.#text = undefined
    for (const source of sources) if (source.flaw === undefined && !this.#feed.pending(source)) source.settle()
  }

  /**
   * Applies all updates together, which lets `Feed` choose the fastest order. Overwritten values then take memory until
   * the end. If that is too much, applies the updates one by one, as their writers did.
   */
  protected override reload(all: readonly LoadedCell<TextCell>[]): void {
    this.#loadDeliveries(all)
  }

  #loadDeliveries(all: readonly Delivery[]): void {
    try {
      this.#load(all, (sources) => this.#tryAdd(sources))
    } catch (error) {
      if (!isTooLarge(error)) throw error
      sourcesOf(contentsOf(all)).forEach(restart)
      this.#load(all, (sources) => sources.every((source) => this.#tryAdd([source])))
    }
  }

  #load(all: readonly Delivery[], tryAdd: (sources: readonly UpdateSource[]) => boolean): void {
    joinByOrigin(all)
    const sources = sourcesOf(contentsOf(all))
    for (let failed = 0; ; failed++) {
      this.reset()
      for (const source of sources) if (failed > 0) source.update = parseTrustedUpdate(source.bytes)
      this.#addClaims(all)
      if (tryAdd(sources)) return
      // Yjs threw, so exclude the update that caused the error and try again. After `maxFailures` attempts, exclude all
      // updates.
      const culprit = this.#feed.current
      for (const source of sources) source.restart(failed === maxFailures || source === culprit)
    }
  }

  /** Returns an update without the content and deletions that would have to wait for a predecessor. */
  completePart(cells: Cells, update: Update): Update {
    if (!this.#feed.isIncomplete(update)) return update
    const trial = new MaterializedText(this.documentBytes)
    trial.follow(cells)
    const source = toSource(update)
    // Leave a faulty update as it is, so that writing it fails.
    if (!trial.#tryAdd([source]) || source.flaw !== undefined) return update
    const applied = (ranges: readonly Range[], client: number): Range[] =>
      intersect(ranges, [{ clock: 0, end: trial.#feed.state(client) }]).filter(({ clock, end }) => clock < end)
    const content = mapRanges(contentRanges([update]), applied)
    return parseTrustedUpdate(encodePart(update, content, mapRanges(deletedRanges([update]), applied)))
  }

  /**
   * Applies an update from an external editor, and returns the updates to store. Editors may send their whole state, so
   * only the new part counts as the edit. If nothing is new, nothing is written.
   */
  receive(change: Change, bytes: Uint8Array): readonly UpdateSource[] {
    const update = parseUpdate(bytes)
    if (this.#feed.isIncomplete(update)) throw updateIncomplete()
    const structs = update.sections.flatMap((section) => section.structs)
    const grownBytes = structs.reduce((sum, struct) => sum + estimateMemory(struct), 0)
    change.mayHold(this.memoryBytes, grownBytes, bytes.length / growthDivisor)
    this.begin(change, 0, 0)
    const source = toSource(update)
    const emitted = this.#apply(change, source)
    // Check the memory limit again, now that it is known how much of the update was new.
    change.mayHold(this.memoryBytes, 0, 0)
    if (source.flaw !== undefined) throw documentInvalid(flawMessages[source.flaw])
    this.#text = undefined
    // An update whose structs depend on each other in a cycle passes for complete until it is applied.
    if (this.#feed.pending(source)) throw updateIncomplete()
    // Choose what to store: the caller's update, or the updates that Yjs emitted, which hold only the new part. The
    // emitted updates can be larger than the input, because they include any waiting cells that the input unblocked.
    // Store them only if they are smaller.
    if (emitted === undefined || source.cuts || emitted.some(({ length }) => length >= bytes.length)) return [source]
    return emitted.map(parseUpdate).map(toSource)
  }

  /** Applies an editor's update. Returns the updates that Yjs emitted, or undefined if `source` should be stored. */
  #apply(change: Change, source: UpdateSource): readonly Uint8Array[] | undefined {
    try {
      this.#notePairs([source])
      const add = (): undefined => void this.#feed.add([source])
      // Most keystrokes are entirely new, and then Yjs need not encode them again.
      const emitted = this.#isAllNew(source.update) ? add() : this.#captureUpdates(add)
      if (source.flaw !== 'costly') return emitted
      this.#addTogether(change, source)
      return undefined
    } catch (cause) {
      throw isTooLarge(cause) ? cause : documentInvalid('Yjs cannot apply the update', cause)
    }
  }

  #isAllNew({ sections, deletions }: Update): boolean {
    const isNew = ({ client, clock, structs }: Section): boolean =>
      clock >= this.#feed.state(client) && structs.some(({ kind }) => kind !== structKind.skip)
    return deletions.length === 0 && sections.length > 0 && sections.every(isNew)
  }

  /**
   * Rebuilds the document from all stored updates and `fresh` in one batch. An update that is too costly to apply on
   * its own may be cheap in a batch, because `Feed.add` can then choose the order.
   */
  #addTogether(change: Change, fresh: UpdateSource): void {
    const { agent, time } = change
    const added = updateCells(fresh).map((source) => ({ path: '', dot: change, time, agent, source }))
    const all = [...this.all(), ...added]
    sourcesOf(contentsOf(all)).forEach(restart)
    this.#loadDeliveries(all)
    fresh.update = parseTrustedUpdate(fresh.bytes)
    // The order differed from that of the paths, which matters if any cell has a flaw.
    if (all.some(({ source }) => source?.flaw !== undefined)) this.distrust()
  }

  /** Applies a local edit under the client id of the writing agent, and returns the updates to store. */
  edit(change: Change, make: (text: Y.Text) => void): readonly UpdateSource[] {
    this.begin(change, 0, 0)
    this.doc.clientID = this.#clientFor(change)
    const updates = this.#captureUpdates(() => make(this.root)).map(parseTrustedUpdate)
    this.#text = undefined
    this.#feed.countLocal(updates)
    const sources = updates.map(toSource)
    this.#notePairs(sources)
    return sources
  }

  #clientFor(change: Change): number {
    const { origin, agent } = change
    const clientSince = (since: number): number => clientOf(origin, this.key, since)
    const isUsed = (since: number): boolean =>
      this.#feed.state(clientSince(since)) > 0 || [...this.#sinceByAgent.values()].includes(since)
    this.since = this.#sinceByAgent.get(agent)
    const since = this.authorSince(change, (cell) => (cell.agent === agent ? sinceOf(cell) : undefined), isUsed)
    this.#sinceByAgent.set(agent, since)
    return clientSince(since)
  }

  /** Calls `run`, and returns the updates that the document emitted meanwhile. */
  #captureUpdates(run: () => void): readonly Uint8Array[] {
    const updates: Uint8Array[] = []
    const onUpdate = (update: Uint8Array): void => void updates.push(update)
    const { doc } = this
    doc.on('update', onUpdate)
    try {
      run()
    } finally {
      doc.off('update', onUpdate)
    }
    return updates
  }

  /**
   * Writes cells for updates that have already been applied to the document. Pass `isOwn` if the updates are local
   * insertions. Their cell paths then record this node's Yjs client id, so that the node can reuse the id after a
   * rebuild (see `nextPath`). That is safe because Yjs applies an insertion only if all earlier insertions of the same
   * client are present.
   */
  put(change: Change, sources: readonly UpdateSource[], isOwn: boolean = false): void {
    if (sources.length === 0) return
    this.since = this.#sinceByAgent.get(change.agent)
    // Record the claims before compacting, because a snapshot contains these updates.
    const claims = claimsOf(contentRanges(sources.map(({ update }) => update)), change)
    for (const claim of claims) if (this.authors.add(claim)) this.distrust()
    const cells = sources.flatMap((source) => (isOwn ? updateCells(source) : this.#unwrittenCells(change, source)))
    const { compacted, isWhole } = this.compact(change, cells)
    for (const cell of compacted) this.#writeAndSettle(change, [this.nextPath(change, isWhole)], cell)
    // Each edit also gets a cell of its own, even if a snapshot in the same delta contains it, so that the history can show it.
    for (const cell of cells) this.#writeAndSettle(change, this.nextPath(change, isOwn), cell)
  }

  /**
   * Returns the cells of an update that this delta must write. Of an update that exceeds a delta, that is only the last
   * fragment. Throws `ExceedsDelta` unless this node has written the others ahead.
   */
  #unwrittenCells({ origin }: Change, source: UpdateSource): readonly TextCell[] {
    const cells = updateCells(source)
    if (cells.length <= maxFragmentsPerDelta) return cells
    const loose = contentsOf([...this.all()].filter(({ dot }) => dot.origin === origin)).filter(isLoose)
    const missing = cells.slice(0, -1).filter(({ bytes }) => !loose.some((cell) => equalBytes(cell.bytes, bytes)))
    if (missing.length > 0) throw new ExceedsDelta(missing.map(writeAhead))
    // The rebuild joins the fragments, as it does on every other node.
    this.distrust()
    return cells.slice(-1)
  }

  #writeAndSettle(change: Change, address: readonly unknown[], cell: TextCell): void {
    this.write(change, pathOf(address), cell)
    if (!this.waits(cell)) cell.source?.settle()
  }

  protected override snapshot(): readonly TextCell[] | undefined {
    const compacted = this.#compactedCells(yjs().encodeStateAsUpdate(this.doc))
    if (compacted === undefined) return undefined
    return this.#roundTrips(compacted.update) ? compacted.cells : undefined
  }

  protected override hollow(large: readonly LoadedCell<TextCell>[]): LoadedCell<TextCell>[][] {
    const isHollow = (cells: readonly Delivery[]): boolean =>
      encodeStructs(this.doc.store.clients, contentRanges(updatesOf(cells)), new Map()).length <= maxHollowBytes
    const edits = large.filter(({ path }) => !isCompactedPath(path))
    return [...Map.groupBy(edits, ({ source }) => source?.source).values()].filter(isHollow)
  }

  /** Takes the content from the document rather than from the cells, so that overwritten values are dropped. */
  protected override merged(segment: readonly LoadedCell<TextCell>[]): readonly TextCell[] {
    const updates = updatesOf(segment)
    const bytes = encodeStructs(this.doc.store.clients, contentRanges(updates), deletedRanges(updates))
    return this.#compactedCells(bytes)?.cells ?? none
  }

  /** Returns the cells for compacted content and its authors, or undefined if they would not fit in a delta. */
  #compactedCells(bytes: Uint8Array): { readonly update: Update; readonly cells: readonly TextCell[] } | undefined {
    const update = bytes.length > maxDocumentSnapshotBytes ? undefined : checkUpdate(bytes)
    if (update === undefined || 'rejection' in update) return undefined
    const tables = tableCells(this.authors.claims(contentRanges([update])))
    if (tables.reduce((sum, table) => sum + table.bytes.length, bytes.length) > maxDocumentSnapshotBytes)
      return undefined
    return { update, cells: [...updateCells(toSource(update)), ...tables] }
  }

  /** Reports whether loading this snapshot yields the same text. */
  #roundTrips(snapshot: Update): boolean {
    const doc = new (yjs().Doc)()
    const root = doc.getText(rootName)
    const feed = new Feed(doc, this.documentBytes)
    const source = new UpdateSource(snapshot)
    feed.add([source])
    return source.flaw === undefined && !feed.pending(source) && root.toString() === this.text
  }
}

/** A stored cell, or one that is about to be written. */
type Delivery = Omit<LoadedCell<TextCell>, 'value'>

export function contentsOf(cells: readonly Delivery[]): TextCell[] {
  return cells.flatMap(({ source }) => source ?? [])
}

/** Joins the fragments of each origin separately, because two nodes may store identical bytes. */
function joinByOrigin(cells: readonly Delivery[]): void {
  for (const group of Map.groupBy(cells, ({ dot }) => dot.origin).values()) joinFragments(contentsOf(group))
}

/** Returns the operation that stores one fragment ahead of the delta that completes its update. */
function writeAhead({ bytes }: TextCell): TypeOperation {
  return {
    parameters: [],
    run: (_, change) => change.put(pathOf([change.time, change.nextIndex()]), bytes, noSiblings),
  }
}

/** Parses the updates of these cells again, because an `UpdateSource` drops its structs once they are in the document. */
function updatesOf(cells: readonly Delivery[]): Update[] {
  return sourcesOf(contentsOf(cells)).map(({ bytes }) => parseTrustedUpdate(bytes))
}

/** Prepares an update for another rebuild. */
function restart(source: UpdateSource): void {
  source.update = parseTrustedUpdate(source.bytes)
  source.restart(false)
}

function toSource(update: Update): UpdateSource {
  return new UpdateSource(update)
}

/** Parses untrusted bytes. Throws `invalid_argument` or `too_large`. */
export function parseUpdate(bytes: Uint8Array): Update {
  const update = checkUpdate(bytes)
  if (!('rejection' in update)) return update
  if (update.rejection === exceedsDocument)
    throw new SkeinError('too_large', exceedsDocument, { limit: limits.documentBytes })
  throw documentInvalid(`not a Yjs update in format V1: ${update.rejection}`)
}

function updateIncomplete(): SkeinError {
  return new SkeinError('update_incomplete', 'the update depends on edits that this node does not have')
}

/** Parses trusted bytes, produced by Yjs or by this module. */
function parseTrustedUpdate(bytes: Uint8Array): Update {
  const update = checkUpdate(bytes)
  assert(!('rejection' in update), 'updates that Yjs encodes pass the check')
  return update
}

const flawMessages: Readonly<Record<Flaw, string>> = {
  clash: 'the update has different content for ids that a Yjs client has already used: two writers use one client id',
  costly: 'Yjs would take too long to find the positions of its items',
  deep: `the update nests shared types more than ${maxTypeDepth} deep`,
  failed: 'Yjs cannot apply the update',
}

export function materializeText(cells: Cells): MaterializedText {
  return materializeDocument(cells, MaterializedText)
}

/**
 * Returns an independent copy of the document. The caller may edit it and submit the resulting updates with `update`.
 */
export function ydoc(cells: Cells): Y.Doc {
  const copy = new MaterializedText(cells.documentBytes)
  copy.follow(cells)
  const { doc } = copy
  // Correct the client id of the subdocuments. They copied it from the parent document at a time when `Feed` had set it
  // to a placeholder.
  for (const inner of doc.subdocs) inner.clientID = doc.clientID
  return doc
}

export function stateVectorOf(cells: Cells): Uint8Array {
  return yjs().encodeStateVector(materializeText(cells).doc)
}

/** Encodes a V1 update for a Yjs client: everything missing from its state vector, or else the whole document. */
export function stateAsUpdate(cells: Cells, stateVector?: Uint8Array): Uint8Array {
  const { doc } = materializeText(cells)
  if (stateVector === undefined) return yjs().encodeStateAsUpdate(doc)
  try {
    return yjs().encodeStateAsUpdate(doc, stateVector)
  } catch {
    throw invalidArgument('stateVector', 'a Yjs state vector', 'other bytes')
  }
}
