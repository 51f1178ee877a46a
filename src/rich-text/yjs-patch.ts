/**
 * Edits Yjs types until they have the content of given trees. Blocks, words and values that are already right keep
 * their ids, and with them their authors, the carets in them, and concurrent edits.
 *
 * The start and the end of a mark are compared like words, so one algorithm serves all types. It creates items directly,
 * because the methods of Yjs search for each position from the start, and need to know the class of a root.
 */
import type * as Y from 'yjs'
import { SkeinError } from '../base/errors.ts'
import { yjs } from './libraries.ts'
import { Aligner, sampleLength, type Pair } from './sequence-alignment.ts'
import type { SharedType } from './yjs-text-roots.ts'
import { characters, pieceText, xmlTextName, type Content, type Piece, type Tree } from './yjs-tree.ts'

/** What differs at one granularity is compared again at the next. */
const granularities = [/[^\n]+|\n/g, /[\p{L}\p{N}\p{M}]+|[^]/gu]
/** The characters that one edit compares word by word. Further lines that differ are replaced whole. */
const maxRefinedCharacters = 200_000
/** Splitting an item costs time in proportion to the size of the document. */
const maxSplits = 20_000
/** The approximate size of an item without its content. */
const itemBytes = 8

/** The position after `left` in the sequence of `parent`. */
interface Cursor {
  readonly parent: SharedType
  left: Y.Item | null
  /** The number of live units by which the cursor has yet to move. Items are split only where something changes. */
  skipped: number
}

export class Patcher {
  readonly #transaction: Y.Transaction
  readonly #aligner = new Aligner()
  readonly #maxBytes: number
  #bytes = 0
  #splits = 0
  #refinedCharacters = 0

  /** If the edits exceed `maxBytes`, `patch` throws `too_large`, and the document must be discarded. */
  constructor(transaction: Y.Transaction, maxBytes: number = Infinity) {
    this.#transaction = transaction
    this.#maxBytes = maxBytes
  }

  /** `current` must have been read from a type of the transaction's document. */
  patch(current: Tree, target: Tree): void {
    if (current.key === target.key) return
    const parent = current.type as SharedType
    for (const name of current.fields.keys())
      if (!target.fields.has(name)) parent._map.get(name)?.delete(this.#transaction)
    for (const [name, wanted] of target.fields) {
      const field = current.fields.get(name)
      if (field?.key === wanted.key) continue
      if (field?.kind === 'tree' && wanted.kind === 'tree' && field.name === wanted.name) this.patch(field, wanted)
      else this.#add(parent, parent._map.get(name) ?? null, name, [wanted])
    }
    // Yjs caches the indexes of some items.
    parent._searchMarker?.splice(0)
    this.#patchSequence({ parent, left: null, skipped: 0 }, current.pieces, target.pieces, 0)
  }

  #patchSequence(cursor: Cursor, current: readonly Piece[], target: readonly Piece[], level: number): void {
    if (current.length === 0 || target.length === 0 || level > granularities.length)
      return this.#replace(cursor, current, target)
    const pattern = granularities[level]
    const [a, b] = [this.#split(current, level), this.#split(target, level)]
    let [i, j] = [0, 0]
    for (const [x, y] of pattern === undefined ? this.#similarTrees(a, b) : this.#equalPieces(a, b)) {
      if (i < x || j < y) this.#patchSequence(cursor, a.slice(i, x), b.slice(j, y), level + 1)
      if (pattern === undefined) this.patch(a[x] as Tree, b[y] as Tree)
      cursor.skipped += lengthOf(a[x] as Piece)
      ;[i, j] = [x + 1, y + 1]
    }
    this.#patchSequence(cursor, a.slice(i), b.slice(j), level + 1)
  }

  #split(pieces: readonly Piece[], level: number): readonly Piece[] {
    const pattern = granularities[level]
    return pieces.flatMap((piece) => {
      if (pattern === undefined || piece.kind !== 'characters') return piece
      if (level > 0 && (this.#refinedCharacters += piece.text.length) > maxRefinedCharacters) return piece
      return (piece.text.match(pattern) ?? []).map(characters)
    })
  }

  #equalPieces(a: readonly Piece[], b: readonly Piece[]): readonly Pair[] {
    const keysOf = (pieces: readonly Piece[]): string[] => pieces.map(({ key }) => key)
    const space = characters(' ').key
    // Unrelated sentences have their spaces in common.
    return this.#aligner
      .equal(keysOf(a), keysOf(b))
      .filter(([i], at, all) => a[i]?.key !== space || all[at - 1]?.[0] === i - 1 || all[at + 1]?.[0] === i + 1)
  }

  #similarTrees(a: readonly Piece[], b: readonly Piece[]): readonly Pair[] {
    const treesOf = (pieces: readonly Piece[]) =>
      pieces.flatMap((piece, at) =>
        piece.kind === 'tree' ? { at, label: piece.name, text: pieceText(piece, sampleLength) } : [],
      )
    const [x, y] = [treesOf(a), treesOf(b)]
    return this.#aligner.similar(x, y).map(([i, j]) => [x[i]?.at as number, y[j]?.at as number])
  }

  #replace(cursor: Cursor, removed: readonly Piece[], added: readonly Piece[]): void {
    if (removed.length + added.length === 0) return
    this.#advance(cursor, cursor.skipped, false)
    cursor.skipped = 0
    this.#advance(
      cursor,
      removed.reduce((sum, piece) => sum + lengthOf(piece), 0),
      true,
    )
    for (let from = 0, to = 1; from < added.length; from = to++) {
      while (shareItem(added[from] as Piece, added[to])) to++
      cursor.left = this.#add(cursor.parent, cursor.left, null, added.slice(from, to))
    }
  }

  #advance(cursor: Cursor, units: number, deletes: boolean): void {
    for (let remaining = units; remaining > 0;) {
      const item = (cursor.left === null ? cursor.parent._start : cursor.left.right) as Y.Item
      cursor.left = item
      if (item.deleted) continue
      if (item.length > remaining) {
        // Splitting a run of values copies it.
        this.#splits += item.content instanceof yjs().ContentString ? 1 : 1 + item.length / 5000
        if (this.#splits > maxSplits)
          throw new SkeinError('too_large', 'the edit would change too many separate places')
        yjs().getItemCleanStart(this.#transaction, yjs().createID(item.id.client, item.id.clock + remaining))
      }
      remaining -= item.length
      if (deletes) item.delete(this.#transaction)
    }
  }

  /** Adds one item after `left`, in the sequence of `parent` or as the value of its `field`. */
  #add(parent: SharedType, left: Y.Item | null, field: string | null, pieces: readonly Piece[]): Y.Item {
    const { ContentType, createID, getState, Item } = yjs()
    this.#bytes += pieces.reduce(
      (sum, piece) => sum + (piece.kind === 'leaf' ? piece.size : lengthOf(piece)),
      itemBytes,
    )
    if (this.#bytes > this.#maxBytes)
      throw new SkeinError('too_large', 'the edit would rewrite too much of the document: replace smaller parts')
    const { clientID, store } = this.#transaction.doc
    const right = field === null ? (left === null ? parent._start : left.right) : null
    const content = contentOf(pieces)
    const id = createID(clientID, getState(store, clientID))
    const item = new Item(id, left, left?.lastId ?? null, right, right?.id ?? null, parent, field, content)
    item.integrate(this.#transaction, 0)
    if (content instanceof ContentType) {
      const tree = pieces[0] as Tree
      this.patch({ ...tree, key: '', type: content.type, fields: new Map(), pieces: [] }, tree)
    }
    return item
  }
}

function lengthOf(piece: Piece): number {
  return piece.kind === 'characters' ? piece.text.length : 1
}

function isValue(piece: Piece | undefined): boolean {
  return piece?.kind === 'leaf' && piece.content instanceof yjs().ContentAny
}

function shareItem(a: Piece, b: Piece | undefined): boolean {
  return a.kind === 'characters' ? b?.kind === 'characters' : isValue(a) && isValue(b)
}

/** Creates the content for pieces that share an item. A type is created empty. */
function contentOf(pieces: readonly Piece[]): Content {
  const { ContentAny, ContentString, ContentType, XmlElement, XmlText } = yjs()
  const first = pieces[0] as Piece
  if (first.kind === 'characters') return new ContentString(pieces.map((piece) => pieceText(piece)).join(''))
  if (first.kind === 'tree')
    return new ContentType(
      first.type?._copy() ?? (first.name === xmlTextName ? new XmlText() : new XmlElement(first.name)),
    )
  if (!isValue(first)) return first.content.copy()
  return new ContentAny(pieces.flatMap((piece): unknown[] => (piece.kind === 'leaf' ? piece.content.getContent() : [])))
}
