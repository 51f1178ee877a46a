/**
 * Reads the roots of a Yjs document without knowing the editor that wrote it. Yjs updates do not carry the type of a
 * root, so the type is inferred from its content:
 *
 * - Characters make it a text, as in CodeMirror, Monaco and Quill.
 * - XML elements make it rich text, as in Tiptap and ProseMirror. Yjs 13 keeps the characters of a paragraph in
 *   `Y.XmlText` children, and Yjs 14 keeps them in the paragraph's element itself.
 * - Anything else is a map or an array, and reads as JSON.
 *
 * Nothing here changes the document. In particular, no root is given a type.
 */
import type * as Y from 'yjs'
import type { Value } from '../base/encoding/value.ts'
import { yjs } from './libraries.ts'

/** Any shared type, including a root whose type is unknown. */
export type SharedType = NonNullable<Y.AbstractType<unknown>['parent']>

/** Formatting attributes, such as `{ bold: {} }`. */
export type Marks = Readonly<Record<string, unknown>>

/** A position in a shared type. */
export interface TextPosition {
  readonly holder: SharedType
  readonly index: number
  /** The paragraph, heading or code block around the position. Undefined in a plain text. */
  readonly block: Y.XmlElement | undefined
}

/** A part of a flow's text, and where it is stored. */
export interface Span {
  /**
   * `characters` have the same marks and one holder. A `hard-break` is an element inside a block, and a `boundary`
   * separates two blocks or texts. Both read as a newline.
   */
  readonly kind: 'characters' | 'hard-break' | 'boundary'
  readonly text: string
  readonly marks: Marks
  readonly start: TextPosition
  readonly end: TextPosition
}

/** Text that reads as one string: a whole root, or a text inside a map or an array. */
export interface Flow {
  readonly root: string
  /** Whether the text is inside a map or an array. */
  readonly isNested: boolean
  /** One line per block. Embedded objects, such as images and mentions, are omitted. */
  readonly text: string
  readonly spans: readonly Span[]
  /** The position after the last character. */
  readonly end: TextPosition
}

/** Without the editor's schema, only its name distinguishes an empty block from an image or a rule. */
const blockNames = new Set(['paragraph', 'heading', 'codeBlock', 'code_block'])
const hardBreakNames = new Set(['hardBreak', 'hard_break'])
/** Further marks on one character are ignored, so that reading takes linear time. Far more than editors use. */
const maxMarks = 16

/** Lists all text of the document, ordered by root name. */
export function listFlows(doc: Y.Doc): readonly Flow[] {
  return sortedRoots(doc).flatMap(([root, type]) => flowsOf(root, type, false))
}

/**
 * Returns the content of each root that has any: text as a string, and maps and arrays as JSON. The root `main` is
 * omitted if it is a plain text.
 */
export function readRoots(doc: Y.Doc, main: string): Readonly<Record<string, Value>> | undefined {
  const roots = sortedRoots(doc).filter(([name, type]) => {
    const kind = sharedKindOf(type)
    return kind !== 'empty' && (name !== main || kind !== 'text')
  })
  return roots.length === 0 ? undefined : Object.fromEntries(roots.map(([name, type]) => [name, toJson(type)]))
}

function sortedRoots(doc: Y.Doc): readonly (readonly [string, SharedType])[] {
  return [...doc.share].sort(([a], [b]) => (a < b ? -1 : 1))
}

/** Yields the items of a type's sequence that are not deleted. */
export function* liveItems(type: SharedType): Generator<Y.Item, void, void> {
  for (let item = type._start; item !== null; item = item.right) if (!item.deleted) yield item
}

function liveFields(type: SharedType): readonly (readonly [string, Y.Item])[] {
  return [...type._map].filter(([, item]) => !item.deleted)
}

export function sharedKindOf(type: SharedType): 'text' | 'xml' | 'map' | 'array' | 'empty' {
  const { Array: YArray, ContentEmbed, ContentFormat, ContentString, ContentType, Map: YMap, Text, XmlFragment } = yjs()
  if (type._item !== null) {
    if (type instanceof Text) return 'text'
    if (type instanceof XmlFragment) return 'xml'
    if (type instanceof YMap) return 'map'
  }
  let kind: 'xml' | 'array' | undefined
  for (const { content } of liveItems(type)) {
    if (content instanceof ContentString || content instanceof ContentEmbed) return 'text'
    if (content instanceof ContentFormat) continue
    kind = kind !== 'array' && content instanceof ContentType && isXml(content.type) ? 'xml' : 'array'
  }
  if (type instanceof YArray) return 'array'
  return kind ?? (liveFields(type).length > 0 ? 'map' : 'empty')
}

function isXml(type: SharedType): boolean {
  return type instanceof yjs().XmlFragment || type instanceof yjs().XmlText
}

function flowsOf(root: string, type: SharedType, isNested: boolean): readonly Flow[] {
  const kind = sharedKindOf(type)
  if (kind === 'text' || kind === 'xml') {
    const { text, spans, end } = new FlowReader(type)
    return end === undefined ? [] : [{ root, isNested, text, spans, end }]
  }
  const items = kind === 'map' ? liveFields(type).map(([, item]) => item) : [...liveItems(type)]
  return items.flatMap(({ content }) => (content instanceof yjs().ContentType ? flowsOf(root, content.type, true) : []))
}

/** Collects the spans of a type and its descendants, in document order. */
class FlowReader {
  readonly spans: Span[] = []
  /** The end of the last line. Undefined if the type has no place for text. */
  end: TextPosition | undefined

  constructor(type: SharedType) {
    this.#visit(type)
  }

  get text(): string {
    return this.spans.map(({ text }) => text).join('')
  }

  #visit(type: SharedType): void {
    const { ContentString, ContentType, Text, XmlElement } = yjs()
    const contents = Array.from(liveItems(type), ({ content }) => content)
    const children = contents.flatMap((content) => (content instanceof ContentType ? [content.type] : []))
    const hasCharacters = contents.some((content) => content instanceof ContentString)
    const isBlock =
      type instanceof XmlElement &&
      (hasCharacters || blockNames.has(type.nodeName) || children.some((child) => child instanceof Text))
    const isText = hasCharacters || (type instanceof Text && children.length === 0)
    const nested = isBlock || isText ? this.#readLine(type, isBlock ? type : undefined) : children
    for (const child of nested) this.#visit(child)
  }

  /** Reads a block or a plain text. Returns the types embedded in it, whose text follows on lines of its own. */
  #readLine(holder: SharedType, block: Y.XmlElement | undefined): readonly SharedType[] {
    const start = { holder, index: 0, block }
    if (this.end !== undefined)
      this.spans.push({ kind: 'boundary', text: '\n', marks: {}, start: this.end, end: start })
    const embedded: SharedType[] = []
    this.end = { holder, index: this.#readInline(holder, block, embedded), block }
    return embedded
  }

  /** Reads the inline content of `holder`, and returns its length. */
  #readInline(holder: SharedType, block: Y.XmlElement | undefined, embedded: SharedType[]): number {
    const { ContentFormat, ContentString, ContentType, Text, XmlElement } = yjs()
    let marks: Marks = {}
    let index = 0
    for (const { content, countable, length } of liveItems(holder)) {
      if (content instanceof ContentFormat) marks = withMark(marks, content)
      if (!countable) continue
      const start = { holder, index, block }
      index += length
      const end = { holder, index, block }
      if (content instanceof ContentString)
        this.#addCharacters({ kind: 'characters', text: content.str, marks, start, end })
      if (!(content instanceof ContentType)) continue
      const { type } = content
      if (holder === block && type instanceof Text) this.#readInline(type, block, embedded)
      else if (holder === block && type instanceof XmlElement && hardBreakNames.has(type.nodeName)) {
        this.spans.push({ kind: 'hard-break', text: '\n', marks, start, end })
      } else embedded.push(type)
    }
    return index
  }

  /** Adds characters, extending the previous span if they continue it. Yjs splits a run wherever it was edited. */
  #addCharacters(span: Span): void {
    const last = this.spans.at(-1)
    const isContinuation =
      last?.kind === 'characters' &&
      last.end.holder === span.start.holder &&
      last.end.index === span.start.index &&
      haveSameMarks(last, span)
    if (isContinuation) this.spans[this.spans.length - 1] = { ...span, text: last.text + span.text, start: last.start }
    else this.spans.push(span)
  }
}

/** Returns the marks that apply after a format item. The value null ends a mark. */
export function withMark(marks: Marks, { key, value }: Y.ContentFormat): Marks {
  const { [key]: _ended, ...others } = marks
  return value === null || Object.keys(others).length === maxMarks ? others : { ...others, [key]: value }
}

function haveSameMarks({ marks: a }: Span, { marks: b }: Span): boolean {
  const isEqual = (name: string): boolean =>
    Object.hasOwn(b, name) && (a[name] === b[name] || JSON.stringify(a[name]) === JSON.stringify(b[name]))
  return a === b || (Object.keys(a).length === Object.keys(b).length && Object.keys(a).every(isEqual))
}

/** Converts a shared type, or a value stored in one, to a plain value. A subdocument becomes `{ guid }`. */
function toJson(value: unknown): Value {
  if (value instanceof yjs().AbstractType) {
    const kind = sharedKindOf(value)
    if (kind === 'text' || kind === 'xml') return new FlowReader(value).text
    if (kind === 'array') return [...liveItems(value)].flatMap(({ content }) => content.getContent().map(toJson))
    return Object.fromEntries(liveFields(value).map(([key, { content }]) => [key, toJson(content.getContent().at(-1))]))
  }
  if (value instanceof yjs().Doc) return { guid: value.guid }
  if (value instanceof Uint8Array) return value
  if (Array.isArray(value)) return value.map(toJson)
  if (typeof value === 'bigint') return String(value)
  if (typeof value === 'number') return Number.isFinite(value) ? value : null
  if (typeof value === 'string' || typeof value === 'boolean') return value
  if (value === null || value === undefined) return null
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, toJson(field)]))
}
