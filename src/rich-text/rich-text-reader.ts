/** Reads an editor's elements as blocks. What Markdown lacks becomes a placeholder, which names it by its hash. */
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { markdownParser, yjs } from './libraries.ts'
import type { EditorSchema } from './editor-schemas.ts'
import { addText, blockOf, markKinds, placeholderScheme, runsOf } from './markdown-blocks.ts'
import type { Block, BlockKind, Image, Inline, Mark } from './markdown-blocks.ts'
import { attributeOf, subtreesOf, hashOf, pieceText, xmlTextName, type Leaf, type Tree } from './yjs-tree.ts'

/** The element behind an image or a placeholder. */
export interface Embed {
  readonly tree: Tree
  /** The kind of block that contains it, or `inline` if it is part of a line. */
  readonly place: Place | 'inline'
}

export type Place = BlockKind | 'root'

/** BlockNote has no element for a list, only for its items. */
export const blockNoteItems = {
  bulletList: 'bulletListItem',
  orderedList: 'numberedListItem',
  taskList: 'checkListItem',
} as const
const listKinds = ['bulletList', 'orderedList', 'taskList'] as const
const kinds = ['paragraph', 'heading', 'codeBlock', 'blockquote', 'horizontalRule', 'table', ...listKinds] as const

/** A longer URL, such as that of a pasted image, is of no use to a model. */
const maxUrlLength = 2000
/** Blocks inside this many lists and quotes are placeholders, so that the parser accepts whatever was read. */
const maxDepth = 9

export class RichTextReader {
  readonly embeds: Map<Image, Embed> = new Map()
  /** The stored form of each mark, with the attributes that Markdown does not show. */
  readonly formats: Map<Mark, Leaf> = new Map()
  readonly #schema: EditorSchema
  #markedBytes = 0
  #depth = 0

  constructor(schema: EditorSchema) {
    this.#schema = schema
  }

  readBlocks(parent: Tree, place: Place): readonly Block[] {
    if (this.#depth === maxDepth) return subtreesOf(parent).map((tree) => this.#storedAs(tree, undefined, place))
    this.#depth++
    const blocks =
      this.#schema.editor === 'blocknote'
        ? this.#readGroup(parent, place)
        : subtreesOf(parent).map((tree) => this.#storedAs(tree, this.#read(tree), place))
    this.#depth--
    return blocks
  }

  #storedAs(tree: Tree, block: Block | undefined, place: Place): Block {
    if (block !== undefined) return { ...block, stored: [tree], source: tree }
    return blockOf('paragraph', { inlines: [this.#embed(tree, place)], stored: [tree] })
  }

  /** Returns undefined if Markdown cannot express the element. */
  #read(tree: Tree): Block | undefined {
    if (!hasOnlyChildren(tree)) return undefined
    const kind = kinds.find((name) => this.#schema.nameOf(name) === tree.name)
    switch (kind) {
      case undefined:
        return undefined
      case 'paragraph':
        return this.#readLine(tree)
      case 'heading': {
        const setting = Number(textAttribute(tree, 'level') || 1)
        return /^[1-6]$/.test(`${setting}`) ? { ...this.#readLine(tree), kind, setting } : undefined
      }
      case 'codeBlock': {
        const { inlines } = this.#readLine(tree)
        const isPlain = inlines.every((inline) => inline.kind === 'text' && inline.marks.length === 0)
        return isPlain ? blockOf(kind, { inlines, setting: textAttribute(tree, 'language') || undefined }) : undefined
      }
      case 'horizontalRule':
        return tree.pieces.length === 0 ? blockOf(kind) : undefined
      case 'blockquote':
        return blockOf(kind, {
          children: this.#schema.editor === 'blocknote' ? [this.#readLine(tree)] : this.readBlocks(tree, kind),
        })
      case 'table':
        return this.#readTable(tree)
      case 'bulletList':
      case 'orderedList':
      case 'taskList': {
        const itemKind = kind === 'taskList' ? 'taskItem' : 'listItem'
        if (!this.#hasOnly(tree, itemKind)) return undefined
        const children = subtreesOf(tree).map((item) =>
          this.#storedAs(item, itemOf(kind, item, this.readBlocks(item, itemKind)), kind),
        )
        return this.#listOf(kind, tree, children)
      }
    }
  }

  #listOf(kind: BlockKind, numbered: Tree, children: readonly Block[]): Block {
    const start = Number(textAttribute(numbered, this.#schema.nameOf('start')) || 1)
    return blockOf(kind, { children, setting: kind === 'orderedList' ? start : undefined })
  }

  /** In BlockNote, each block is a container with its content and, optionally, a group of nested blocks. */
  #readGroup(group: Tree, place: Place): readonly Block[] {
    const listKindOf = (container: Tree) => {
      const [content, nested, extra] = subtreesOf(container)
      const isRegular = extra === undefined && (nested === undefined || nested.name === 'blockGroup')
      return listKinds.find((kind) => isRegular && blockNoteItems[kind] === content?.name && hasOnlyChildren(content))
    }
    return runsOf(subtreesOf(group), listKindOf).flatMap(([kind, stored]) => {
      if (kind === undefined)
        return stored.map((tree) =>
          this.#storedAs(tree, tree.pieces.length === 1 ? this.#read(unwrapBlock(tree)) : undefined, place),
        )
      const items = stored.map((source) => {
        const [content, nested] = subtreesOf(source) as readonly [Tree, Tree?]
        const below = nested === undefined ? [] : this.readBlocks(nested, 'listItem')
        return this.#storedAs(source, itemOf(kind, content, [{ ...this.#readLine(content), source }, ...below]), kind)
      })
      return { ...this.#listOf(kind, unwrapBlock(stored[0] as Tree), items), stored }
    })
  }

  /** A table in Markdown is a grid with one line in each cell. */
  #readTable(table: Tree): Block | undefined {
    if (!this.#hasOnly(table, 'tableRow')) return undefined
    const rows = subtreesOf(table)
    const alignments = subtreesOf(rows[0] as Tree).map(
      (cell) => /^(?:left|center|right)$/.exec(textAttribute(cell, 'align'))?.[0],
    )
    const isSimple = (cell: Tree): boolean =>
      cell.pieces.length === 1 &&
      this.#hasOnly(cell, 'paragraph', 'tableParagraph') &&
      ['colspan', 'rowspan'].every((name) => (textAttribute(cell, name) || '1') === '1')
    const isGrid = rows.every(
      (row) =>
        row.pieces.length === alignments.length &&
        this.#hasOnly(row, 'tableCell', 'tableHeader') &&
        subtreesOf(row).every(isSimple),
    )
    if (!isGrid) return undefined
    const readCell = (cell: Tree, at: number): Block => {
      const children = subtreesOf(cell).map((line) => this.#storedAs(line, this.#readLine(line), 'tableCell'))
      return this.#storedAs(cell, blockOf('tableCell', { setting: alignments[at], children }), 'tableRow')
    }
    const children = rows.map((row) =>
      this.#storedAs(row, blockOf('tableRow', { children: subtreesOf(row).map(readCell) }), 'table'),
    )
    return blockOf('table', { children })
  }

  #hasOnly({ pieces }: Tree, ...names: readonly string[]): boolean {
    const own = new Set(names.map((name) => this.#schema.nameOf(name)))
    return (
      pieces.length > 0 &&
      pieces.every((piece) => piece.kind === 'tree' && own.has(piece.name) && hasOnlyChildren(piece))
    )
  }

  #readLine(tree: Tree): Block {
    const inlines: Inline[] = []
    for (const child of subtreesOf(tree)) {
      if (child.name === this.#schema.nameOf('hardBreak')) inlines.push({ kind: 'break' })
      else if (isText(child)) this.#readText(child, inlines)
      else inlines.push(this.#embed(child, 'inline'))
    }
    return blockOf('paragraph', { inlines })
  }

  #readText({ pieces }: Tree, inlines: Inline[]): void {
    const marks = new Map<string, Mark>()
    for (const piece of pieces) {
      if (piece.kind === 'characters') {
        // Markdown may repeat a mark for each run, while the document stores it once.
        for (const { target = '', title = '' } of marks.values()) this.#markedBytes += 32 + target.length + title.length
        if (this.#markedBytes > limits.readBytes)
          throw new SkeinError('too_large', 'the text has too many marks for Markdown')
        addText(inlines, piece.text, [...marks.values()])
      } else if (piece.kind === 'leaf' && piece.content instanceof yjs().ContentFormat) {
        const { key, value } = piece.content
        if (value === null) marks.delete(key)
        else marks.set(key, this.#markOf(key, value, piece))
      }
    }
  }

  #markOf(name: string, value: unknown, leaf: Leaf): Mark {
    const kind = markKinds.find((each) => each !== 'keep' && this.#schema.nameOf(each) === name)
    const { href, title } = Object(value) as Readonly<Record<string, unknown>>
    let mark: Mark
    if (kind === 'link' && isShownUrl(href))
      mark = { kind, target: href, title: typeof title === 'string' ? title : '' }
    else if (kind !== undefined && kind !== 'link') mark = { kind }
    else mark = { kind: 'keep', target: `${/^\w{0,32}/.exec(name)?.[0]}-${hashOf(leaf.key).slice(0, 8)}` }
    this.formats.set(mark, leaf)
    return mark
  }

  #embed(tree: Tree, place: Embed['place']): Image {
    const content = unwrapBlock(tree)
    const [src, alt = '', title = '', label] = ['src', 'alt', 'title', 'label'].map((name) =>
      textAttribute(content, this.#schema.nameOf(name)),
    )
    const isImage =
      content.name === 'image' && content.pieces.length === 0 && tree.pieces.length <= 1 && isShownUrl(src)
    const summary = `${content.name}: ${label || alt} ${pieceText(tree)}`.replaceAll(/\s+/g, ' ').replace(/:? $/, '')
    const image: Image = isImage
      ? { kind: 'image', src, alt, title }
      : { kind: 'image', src: placeholderScheme + tree.key.slice(0, 8), alt: summary, title: '' }
    this.embeds.set(image, { tree, place })
    return image
  }
}

/** Returns the content of a BlockNote container, and any other element as it is. */
export function unwrapBlock(tree: Tree): Tree {
  return tree.name === 'blockContainer' ? (subtreesOf(tree)[0] ?? tree) : tree
}

export function hasOnlyChildren({ pieces }: Tree): boolean {
  return pieces.every(({ kind }) => kind === 'tree')
}

function isText({ name, pieces }: Tree): boolean {
  return (
    name === xmlTextName &&
    pieces.every((piece) => piece.kind === 'characters' || (piece.kind === 'leaf' && !piece.content.isCountable()))
  )
}

function itemOf(list: BlockKind, item: Tree, children: readonly Block[]): Block {
  if (list !== 'taskList') return blockOf('listItem', { children })
  return blockOf('taskItem', { children, setting: textAttribute(item, 'checked') === 'true' })
}

function textAttribute(tree: Tree, name: string): string {
  const value = attributeOf(tree, name)
  return typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean' ? String(value) : ''
}

function isShownUrl(url: unknown): url is string {
  return typeof url === 'string' && url.length <= maxUrlLength && markdownParser().validateLink(url)
}
