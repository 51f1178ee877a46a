/**
 * The text: collaborative text, backed by a Yjs document. Each edit is a Yjs update (format V1) stored in a cell of its
 * own, whether it was made here or by a remote Yjs client. materialized-document.ts keeps the cached Y.Doc in step with
 * the cells, and compacts the cells.
 *
 * - Untrusted bytes, including cells from peers, reach Yjs only through yjs-check.ts and yjs-apply-updates.ts. If the
 *   bytes fail these checks, a local write is rejected, and a peer's cell is skipped.
 * - Yjs requires that a client id never uses one of its clock values twice. The client id for local edits is therefore
 *   a hash of the origin, the entry key, and the sequence number of the delta that first used the id. If a crash,
 *   deletion or rollback loses some of the client's edits, the node starts a new client id.
 *
 * A Yjs document can have several named top-level objects, called roots. The entry's value is the plain text of the
 * root `rootName`, without formatting or embeds. A read returns the texts of the other roots in `roots`, and `ydoc`
 * gives access to everything.
 */
import type * as Y from 'yjs'
import { assert } from '../../base/assert.ts'
import { equalBytes, utf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { hash128, lanes } from '../../base/encoding/murmur-hash.ts'
import { pathOf, pathValue, type Path } from '../cell-model-and-merge.ts'
import type { OriginId } from '../version-vector.ts'
import type { Cells, Change, CrdtType } from '../crdt-type-interface.ts'
import { integerArgument, invalidArgument, textArgument } from './argument-validators.ts'
import {
  bytesArgument,
  maxCompactedCellBytes,
  MaterializedDocument,
  materializeDocument,
  documentInvalid,
  isTooLarge,
  maxDocumentSnapshotBytes,
  withDocument,
} from './materialized-document.ts'
import type { LoadedCell } from './materialized-document.ts'
import { yjs } from './document-libraries.ts'
import { otherTexts, listTexts } from './yjs-text-roots.ts'
import { checkUpdate, type Update } from './yjs-check.ts'
import {
  Feed,
  UpdateSource,
  coversUpdates,
  splitUpdate,
  surrogatePattern,
  estimateMemory,
  splitsPair,
  maxTypeDepth,
} from './yjs-apply-updates.ts'
import type { Flaw } from './yjs-apply-updates.ts'

/**
 * The name of the root `Y.Text` that holds the entry's value, and that `insert` and `delete` edit. Yjs clients get it
 * with `doc.getText(rootName)`.
 */
export const rootName = 'text'

/** Maximum UTF-16 code units inserted per update. Each takes up to three bytes, so the update fits in a cell. */
const maxUnitsPerUpdate = 60_000
/**
 * The memory that a write may add to a document is proportional to the size of its input. Yjs needs less memory than
 * Automerge, so the size of a Yjs update is divided by this number first. Measured: editors' updates take at most 55
 * bytes of memory per input byte, and subdocuments take 170.
 */
const growthDivisor = 4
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
function sinceOf({ path }: LoadedCell<UpdateSource>): number | undefined {
  const value = pathValue(path)
  const parts: unknown = Array.isArray(value) && value.length === 1 ? value[0] : value
  const since: unknown = Array.isArray(parts) ? parts[2] : undefined
  return typeof since === 'number' ? since : undefined
}

export class MaterializedText extends MaterializedDocument<UpdateSource> {
  doc!: Y.Doc
  #feed!: Feed
  #text: string | undefined
  /**
   * Whether the text may contain surrogate pairs. If it is false, edits skip the check that their position is not
   * inside a pair.
   */
  hasPairs = false

  constructor() {
    super()
    this.reset()
  }

  get root(): Y.Text {
    return this.doc.getText(rootName)
  }

  get text(): string {
    this.#text ??= this.root.toString()
    return this.#text
  }

  /** The plain text of each Yjs root other than `rootName`, or undefined if there is none. */
  get roots(): Readonly<Record<string, string>> | undefined {
    return otherTexts(this.doc, rootName)
  }

  /**
   * Locates a passage that occurs exactly once across all Yjs roots, and throws otherwise. An empty passage means the
   * end of the main text. If the main text is empty, it means the end of the document's last text instead.
   */
  find(passage: string): { readonly holder: Y.Text; readonly at: number } {
    const places = listTexts(this.doc)
    if (passage === '') {
      const { holder, text } = (this.text === '' ? places.at(-1) : undefined) ?? {
        holder: this.root,
        text: this.places,
      }
      return { holder, at: text.length }
    }
    const matches = places.flatMap(({ holder, text }) => {
      const at = text.indexOf(passage)
      return at === -1 ? [] : [{ holder, at, isAgain: text.includes(passage, at + 1) }]
    })
    const [first, second] = matches
    if (first !== undefined && second === undefined && !first.isAgain) return first
    const times = first === undefined ? 'does not occur' : 'occurs more than once'
    const message = `the passage ${times}: read the document again, and quote more of it`
    throw new SkeinError('invalid_argument', message, { argument: 'find' })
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
    this.#feed = new Feed(this.doc)
    this.since = undefined
    this.#text = undefined
  }

  protected override check(bytes: Uint8Array): UpdateSource | undefined {
    const update = checkUpdate(bytes)
    return 'rejection' in update ? undefined : this.#source(update)
  }

  /**
   * Creates the `UpdateSource` for an update, and sets `hasPairs` if the update contains surrogates. Every update
   * passes through here before it enters the document.
   */
  #source(update: Update): UpdateSource {
    this.hasPairs ||= update.sections.some(({ structs }) => structs.some(({ text }) => surrogatePattern.test(text)))
    return new UpdateSource(update)
  }

  protected override waits(source: UpdateSource): boolean {
    return this.#feed.pending(source)
  }

  protected override covers(
    covering: readonly LoadedCell<UpdateSource>[],
    others: readonly LoadedCell<UpdateSource>[],
  ): boolean {
    return coversUpdates(covering.flatMap(updateOf), others.flatMap(updateOf))
  }

  protected override isCompacted(path: Path): boolean {
    return path.startsWith(arrayOfOne)
  }

  protected override feed(fresh: readonly LoadedCell<UpdateSource>[]): boolean {
    try {
      this.#add(fresh.flatMap(({ source }) => source ?? []))
    } catch (error) {
      if (isTooLarge(error)) throw error
      return false
    }
    return true
  }

  #add(all: readonly UpdateSource[]): void {
    const sources = all.filter(({ flaw }) => flaw !== 'failed')
    if (this.#feed.add(sources)) this.#text = undefined
    for (const source of sources) if (source.flaw === undefined && !this.waits(source)) source.settle()
  }

  protected override reload(all: readonly LoadedCell<UpdateSource>[]): void {
    for (let failed = 0; ; failed++) {
      this.reset()
      if (this.feed(all)) return
      // Yjs threw, so exclude the update that caused the error and try again. After `maxFailures` attempts, exclude all
      // updates.
      const culprit = this.#feed.current
      for (const { source } of all) source?.restart(failed === maxFailures || source === culprit)
    }
  }

  /**
   * Applies an update from an external editor, and returns the cell contents to write. Editors may send their whole
   * state, so only the new part counts as the edit. If nothing is new, nothing is written.
   */
  receive(change: Change, bytes: Uint8Array): readonly UpdateSource[] {
    const update = checkUpdate(bytes)
    if ('rejection' in update) throw documentInvalid(`not a Yjs update in format V1: ${update.rejection}`)
    const structs = update.sections.flatMap((section) => section.structs)
    const grownBytes = structs.reduce((sum, struct) => sum + estimateMemory(struct), 0)
    change.mayHold(this.memoryBytes, grownBytes, bytes.length / growthDivisor)
    this.begin(change, 0, 0)
    const sources = piecesOf(update).map((piece) => this.#source(piece))
    let emitted: readonly Uint8Array[]
    let isTogether = false
    try {
      emitted = this.#captureUpdates(() => this.#feed.add(sources))
      if (sources.some(({ flaw }) => flaw === 'costly')) {
        this.#addTogether(sources)
        isTogether = true
      }
    } catch (cause) {
      throw isTooLarge(cause) ? cause : documentInvalid('Yjs cannot apply the update', cause)
    }
    // Check the memory limit again, now that it is known how much of the update was new.
    change.mayHold(this.memoryBytes, 0, 0)
    for (const { flaw } of sources) if (flaw !== undefined) throw documentInvalid(flawMessages[flaw])
    const pending = sources.some((source) => this.waits(source))
    const splitsCharacter = sources.some(({ cuts }) => cuts)
    if (emitted.length === 0 && !isTogether && !splitsCharacter) return pending && !this.#waitsFor(bytes) ? sources : []
    this.#text = undefined
    // Choose what to store: the caller's update, or the updates that Yjs emitted, which hold only the new part. The
    // emitted updates can be larger than the input, because they include any buffered updates that the input unblocked.
    // Store them only if they are smaller.
    const isSmaller = emitted.every(({ length }) => length < bytes.length)
    if (pending || isTogether || splitsCharacter || !isSmaller) return sources
    return emitted.flatMap((encoded) => piecesOf(parseTrustedUpdate(encoded))).map((piece) => new UpdateSource(piece))
  }

  /**
   * Rebuilds the document from all stored updates and `fresh` in one batch. An update that is too costly to apply on
   * its own may be cheap in a batch, because `Feed.add` can then choose the order.
   */
  #addTogether(fresh: readonly UpdateSource[]): void {
    const sources = [...this.all()].flatMap(({ source }) => source ?? []).concat(fresh)
    for (const source of sources) {
      source.update = parseTrustedUpdate(source.bytes)
      source.restart(false)
    }
    this.reset()
    this.#add(sources)
  }

  /** Reports whether a cell with exactly these bytes is already stored and waiting for its dependencies. */
  #waitsFor(bytes: Uint8Array): boolean {
    for (const { source } of this.all()) {
      if (source !== undefined && this.waits(source) && equalBytes(source.bytes, bytes)) return true
    }
    return false
  }

  /** Applies a local edit, and returns the cell contents to write. */
  edit(change: Change, make: (text: Y.Text) => void): readonly UpdateSource[] {
    this.begin(change, 0, 0)
    const clientSince = (since: number): number => clientOf(change.origin, this.key, since)
    const since = this.authorSince(change, sinceOf, (number) => this.#feed.state(clientSince(number)) > 0)
    this.doc.clientID = clientSince(since)
    const updates = this.#captureUpdates(() => make(this.root)).map(parseTrustedUpdate)
    this.#text = undefined
    for (const { structs } of updates.flatMap(({ sections }) => sections)) {
      for (const struct of structs) this.#feed.memoryBytes += estimateMemory(struct)
    }
    return updates.map((update) => this.#source(update))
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
    const { compacted, isWhole } = this.compact(change, sources)
    for (const source of compacted) this.#writeAndSettle(change, [this.nextPath(change, isWhole)], source)
    // Each edit also gets a cell of its own, even if a snapshot in the same delta contains it, so that the history can show it.
    for (const source of sources) this.#writeAndSettle(change, this.nextPath(change, isOwn), source)
  }

  #writeAndSettle(change: Change, address: readonly unknown[], source: UpdateSource): void {
    this.write(change, pathOf(address), source)
    if (!this.waits(source)) source.settle()
  }

  protected override snapshot(): readonly UpdateSource[] | undefined {
    const bytes = yjs().encodeStateAsUpdate(this.doc)
    const update = bytes.length > maxDocumentSnapshotBytes ? undefined : checkUpdate(bytes)
    if (update === undefined || 'rejection' in update || !this.#roundTrips(update)) return undefined
    return piecesOf(update).map((piece) => new UpdateSource(piece))
  }

  protected override merged(segment: readonly UpdateSource[]): UpdateSource {
    return new UpdateSource(parseTrustedUpdate(yjs().mergeUpdates(segment.map(({ bytes }) => bytes))))
  }

  /** Reports whether loading this snapshot yields the same text. */
  #roundTrips(snapshot: Update): boolean {
    const doc = new (yjs().Doc)()
    const root = doc.getText(rootName)
    const feed = new Feed(doc)
    const source = new UpdateSource(snapshot)
    feed.add([source])
    return source.flaw === undefined && !feed.pending(source) && root.toString() === this.text
  }
}

/**
 * Returns the parsed update of a cell, or an empty list if the cell is invalid. The bytes are parsed again, because an
 * `UpdateSource` drops its parsed structs once they are in the document.
 */
function updateOf({ source }: LoadedCell<UpdateSource>): readonly Update[] {
  return source === undefined ? [] : [parseTrustedUpdate(source.bytes)]
}

/** Parses trusted bytes, produced by Yjs or by this module. */
function parseTrustedUpdate(bytes: Uint8Array): Update {
  const update = checkUpdate(bytes)
  assert(!('rejection' in update), 'updates that Yjs encodes pass the check')
  return update
}

/** Splits an update that is too large for a cell. */
function piecesOf(update: Update): readonly Update[] {
  return update.bytes.length <= maxCompactedCellBytes
    ? [update]
    : splitUpdate(update, maxCompactedCellBytes).map(parseTrustedUpdate)
}

const flawMessages: Readonly<Record<Flaw, string>> = {
  clash: 'the update has different content for ids that a Yjs client has already used: two writers use one client id',
  costly: 'Yjs would take too long to find the positions of its items',
  deep: `the update nests shared types more than ${maxTypeDepth} deep`,
  failed: 'Yjs cannot apply the update',
}

function open(cells: Cells): MaterializedText {
  return materializeDocument(cells, MaterializedText)
}

function checkPosition(copy: MaterializedText, name: string, at: number): number {
  const { length } = copy.root
  if (at > length) {
    throw new SkeinError('out_of_range', `the text has ${length} characters`, { argument: name, length })
  }
  if (copy.hasPairs && splitsPair(copy.places, at)) {
    throw new SkeinError('out_of_range', `${name} is inside a character`, { argument: name })
  }
  return at
}

function insertText(
  copy: MaterializedText,
  change: Change,
  holder: Y.Text,
  at: number,
  added: string,
): readonly UpdateSource[] {
  const sources: UpdateSource[] = []
  for (let from = 0; from < added.length;) {
    let stop = Math.min(added.length, from + maxUnitsPerUpdate)
    if (splitsPair(added, stop)) stop--
    const piece = added.slice(from, stop)
    sources.push(...copy.edit(change, () => holder.insert(at + from, piece)))
    from = stop
  }
  return sources
}

export const text: CrdtType<string> = {
  id: 10,
  name: 'text',
  merge: 'as in Yjs: all edits are kept, and the runs of different writers do not interleave',
  isDocument: true,
  operations: {
    insert: {
      parameters: ['at', 'text'],
      run: (cells, change, args) =>
        withDocument(cells, change, MaterializedText, (copy) => {
          const at = checkPosition(copy, 'at', integerArgument(args, 'at', { min: 0 }))
          copy.put(change, insertText(copy, change, copy.root, at, textArgument(args, 'text')), true)
        }),
    },
    delete: {
      parameters: ['at', 'count'],
      run: (cells, change, args) =>
        withDocument(cells, change, MaterializedText, (copy) => {
          const at = checkPosition(copy, 'at', integerArgument(args, 'at', { min: 0 }))
          const count = integerArgument(args, 'count', { min: 0 })
          checkPosition(copy, 'count', at + count)
          if (count > 0)
            copy.put(
              change,
              copy.edit(change, (root) => root.delete(at, count)),
            )
        }),
    },
    replace: {
      parameters: ['find', 'text'],
      run: (cells, change, args) =>
        withDocument(cells, change, MaterializedText, (copy) => {
          const { length } = textArgument(args, 'find')
          const added = textArgument(args, 'text')
          const { holder, at } = copy.find(textArgument(args, 'find'))
          const removed = length === 0 ? [] : copy.edit(change, () => holder.delete(at, length))
          copy.put(change, [...removed, ...insertText(copy, change, holder, at, added)], added !== '')
        }),
    },
    update: {
      parameters: ['update'],
      run: (cells, change, args) =>
        withDocument(cells, change, MaterializedText, (copy) =>
          copy.put(change, copy.receive(change, bytesArgument(args, 'update'))),
        ),
    },
  },
  read: (cells) => {
    try {
      const { text: value, roots } = open(cells)
      return { value, concurrent: [], ...(roots !== undefined && { roots }) }
    } catch (error) {
      if (isTooLarge(error)) return { value: '', concurrent: [], failure: error }
      throw error
    }
  },
  isContested: () => false,
}

/**
 * Returns an independent copy of the document. The caller may edit it and submit the resulting updates with `update`.
 */
export function ydoc(cells: Cells): Y.Doc {
  const copy = new MaterializedText()
  copy.follow(cells)
  const { doc } = copy
  // Correct the client id of the subdocuments. They copied it from the parent document at a time when `Feed` had set it
  // to a placeholder.
  for (const inner of doc.subdocs) inner.clientID = doc.clientID
  return doc
}

/** Encodes a V1 update for a Yjs client: everything missing from its state vector, or else the whole document. */
export function stateAsUpdate(cells: Cells, stateVector?: Uint8Array): Uint8Array {
  const { doc } = open(cells)
  if (stateVector === undefined) return yjs().encodeStateAsUpdate(doc)
  try {
    return yjs().encodeStateAsUpdate(doc, stateVector)
  } catch {
    throw invalidArgument('stateVector', 'a Yjs state vector', 'other bytes')
  }
}
