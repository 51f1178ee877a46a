/** The live content of a Yjs type as an immutable tree without ids, which can be compared, built and written back. */
import type * as Y from 'yjs'
import { hexOfWord, utf8 } from '../base/encoding/bytes.ts'
import { hash128, lanes } from '../base/encoding/murmur-hash.ts'
import { yjs } from './libraries.ts'
import { liveItems, type SharedType } from './yjs-text-roots.ts'

export type Content = Y.Item['content']

/** A part of a type's sequence, or the value of a field. Pieces with the same `key` have the same content. */
export type Piece = Characters | Leaf | Tree

interface Characters {
  readonly kind: 'characters'
  readonly key: string
  readonly text: string
}

/** One value, embed or subdocument, or the start or end of a mark. */
export interface Leaf {
  readonly kind: 'leaf'
  readonly key: string
  readonly content: Content
  /** The approximate size in bytes. */
  readonly size: number
}

export interface Tree {
  readonly kind: 'tree'
  readonly key: string
  /** The name of an XML element, or a name in parentheses for any other type. */
  readonly name: string
  /** The entries of a map, or the attributes of an element. */
  readonly fields: ReadonlyMap<string, Piece>
  readonly pieces: readonly Piece[]
  /** The type that the tree was read from. A tree without one is an XML element or an XML text. */
  readonly type: SharedType | undefined
}

export const xmlTextName = '(XmlText)'

export function readTree(type: SharedType): Tree {
  const { ContentAny, ContentJSON, ContentString } = yjs()
  const pieces: Piece[] = []
  for (const { content } of liveItems(type)) {
    const last = pieces.at(-1)
    if (content instanceof ContentString && last?.kind === 'characters')
      pieces[pieces.length - 1] = characters(last.text + content.str)
    else if (content instanceof ContentAny || content instanceof ContentJSON)
      for (const value of content.arr) pieces.push(valueLeaf(value))
    else pieces.push(pieceOf(content))
  }
  const fields = [...type._map].flatMap(([name, item]) =>
    item.deleted ? [] : [[name, pieceOf(item.content)] as const],
  )
  return treeOf(nameOf(type), pieces, fields, type)
}

export function treeOf(
  name: string,
  pieces: readonly Piece[],
  entries: Iterable<readonly [string, Piece]> = [],
  type?: SharedType,
): Tree {
  const sorted = [...entries].sort(([a], [b]) => (a < b ? -1 : 1))
  const parts = [name, sorted.map(([field, { key }]) => [field, key]), pieces.map(({ key }) => key)]
  return { kind: 'tree', key: hashOf(JSON.stringify(parts)), name, fields: new Map(sorted), pieces, type }
}

export function characters(text: string): Piece {
  return { kind: 'characters', key: `"${text}`, text }
}

export function valueLeaf(value: unknown): Leaf {
  return leafOf(new (yjs().ContentAny)([value]), value)
}

/** Starts a mark or, with the value null, ends it. */
export function formatLeaf(name: string, value: unknown): Leaf {
  return leafOf(new (yjs().ContentFormat)(name, value as object), [name, value])
}

export function attributeOf(tree: Tree, name: string): unknown {
  const field = tree.fields.get(name)
  return field?.kind === 'leaf' ? field.content.getContent()[0] : undefined
}

export function subtreesOf(tree: Tree): readonly Tree[] {
  return tree.pieces.filter((piece) => piece.kind === 'tree')
}

/** Returns the characters in a piece, with a space after each type. It may stop once it has `enough` of them. */
export function pieceText(piece: Piece, enough: number = Infinity): string {
  if (piece.kind !== 'tree') return piece.kind === 'characters' ? piece.text : ''
  let text = ''
  for (const inner of piece.pieces) if (text.length < enough) text += pieceText(inner, enough - text.length)
  return `${text} `
}

/** Returns 32 hexadecimal digits. Unlike `digestOf`, it accepts input of any size. */
export function hashOf(input: string | Uint8Array): string {
  const bytes = typeof input === 'string' ? utf8(input) : input
  hash128(bytes, 0, bytes.length, 0x74, 0x72, 0x65, 0x65)
  return Array.from(lanes, hexOfWord).join('')
}

function pieceOf(content: Content): Piece {
  const { ContentDoc, ContentFormat, ContentString, ContentType } = yjs()
  if (content instanceof ContentType) return readTree(content.type)
  if (content instanceof ContentString) return characters(content.str)
  if (content instanceof ContentFormat) return leafOf(content, [content.key, content.value])
  return leafOf(content, content instanceof ContentDoc ? [content.doc.guid, content.opts] : content.getContent().at(-1))
}

function leafOf(content: Content, value: unknown): Leaf {
  const json = `${content.getRef()} ${JSON.stringify(value, distinguish)}`
  return { kind: 'leaf', key: json.length > 64 ? hashOf(json) : json, content, size: json.length }
}

/** Keeps apart the values that Yjs can store but JSON cannot. */
function distinguish(_name: string, value: unknown): unknown {
  if (value instanceof Uint8Array) return `bytes ${value.toBase64()}`
  if (typeof value === 'object' || Number.isFinite(value)) return value
  return `${typeof value} ${value as string}`
}

function nameOf(type: SharedType): string {
  const library = yjs()
  if (type instanceof library.XmlElement) return type.nodeName
  if (type instanceof library.XmlHook) return `(XmlHook ${type.hookName})`
  const classes = ['XmlText', 'XmlFragment', 'Text', 'Map', 'Array'] as const
  return `(${classes.find((name) => type instanceof library[name]) ?? 'root'})`
}
