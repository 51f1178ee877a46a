/**
 * Builds an editor's elements for the blocks that replace a passage. An unchanged block keeps its elements as they are.
 * A changed one inherits from its predecessor the attributes that Markdown does not show, such as an id or a colour.
 */
import type * as Y from 'yjs'
import type { EditorSchema } from './editor-schemas.ts'
import { blockKey, blockText, markdownError, placeholderScheme, runsOf, shownAttributes } from './markdown-blocks.ts'
import type { Block, Image, Inline, Mark } from './markdown-blocks.ts'
import { blockNoteItems, unwrapBlock, type Embed, type Place, type RichTextReader } from './rich-text-reader.ts'
import { Aligner } from './sequence-alignment.ts'
import { characters, formatLeaf, hashOf, treeOf, valueLeaf, xmlTextName } from './yjs-tree.ts'
import type { Leaf, Piece, Tree } from './yjs-tree.ts'

export class RichTextWriter {
  readonly #schema: EditorSchema
  readonly #reader: RichTextReader
  readonly #isBlockNote: boolean
  readonly #aligner = new Aligner()
  readonly #predecessors = new Map<Block, Block>()
  /** The old and the new blocks that have an equal counterpart. */
  readonly #unchanged = new Set<Block>()
  /** The images and placeholders of the changed blocks by URL, last first. Each is used once. */
  #images = new Map<string, Image[]>()
  readonly #formats = new Map<string, Leaf>()
  /** Whether the document shows that its editor allows other marks on code. */
  #marksCode: boolean
  #lastId: string

  /** `seed` must be unique to this edit. The ids of new blocks are derived from it. */
  constructor(schema: EditorSchema, reader: RichTextReader, seed: string) {
    this.#schema = schema
    this.#reader = reader
    this.#isBlockNote = schema.editor === 'blocknote'
    this.#marksCode = schema.editor === 'prosemirror'
    this.#lastId = seed
  }

  rewrite(before: readonly Block[], after: readonly Block[]): readonly Tree[] {
    this.#pairBlocks(before, after)
    // Lines are paired regardless of their containers, so that a paragraph can become a heading or a list item.
    const lines = this.#changedLines(before)
    this.#pairSimilar(lines, this.#changedLines(after), () => 'line')
    const inlines = lines.flatMap((line) => line.inlines)
    this.#images = Map.groupBy(inlines.filter((inline) => inline.kind === 'image').reverse(), ({ src }) => src)
    for (const [mark, leaf] of this.#reader.formats) this.#formats.set(JSON.stringify(mark), leaf)
    this.#adoptMarks(inlines)
    return after.flatMap((block) => this.#write(block, 'root'))
  }

  #pairBlocks(before: readonly Block[], after: readonly Block[]): void {
    const keep = (old: Block | undefined, block: Block): void => {
      if (old?.stored === undefined) return
      this.#predecessors.set(block, old)
      this.#unchanged.add(old).add(block)
    }
    const changed = (blocks: readonly Block[]): Block[] => blocks.filter((block) => !this.#unchanged.has(block))
    for (const [i, j] of this.#aligner.equal(before.map(blockKey), after.map(blockKey)))
      keep(before[i], after[j] as Block)
    const moved = Map.groupBy(changed(before).reverse(), blockKey)
    for (const block of changed(after)) keep(moved.get(blockKey(block))?.pop(), block)
    const containers = (blocks: readonly Block[]): Block[] =>
      changed(blocks).filter(({ children }) => children.length > 0)
    this.#pairSimilar(containers(before), containers(after), ({ kind }) => kind)
  }

  #pairSimilar(before: readonly Block[], after: readonly Block[], labelOf: (block: Block) => string): void {
    const describe = (block: Block) => ({ label: labelOf(block), text: blockText(block) })
    for (const [i, j] of this.#aligner.similar(before.map(describe), after.map(describe))) {
      const [old, block] = [before[i] as Block, after[j] as Block]
      this.#predecessors.set(block, old)
      if (block.children.length > 0) this.#pairBlocks(old.children, block.children)
    }
  }

  #changedLines(blocks: readonly Block[]): readonly Block[] {
    return blocks.flatMap((block) =>
      this.#unchanged.has(block) ? [] : block.children.length > 0 ? this.#changedLines(block.children) : block,
    )
  }

  /** Prefers the stored form of these marks, since two links to one URL may differ in their other attributes. */
  #adoptMarks(inlines: readonly Inline[]): void {
    for (const { marks } of inlines.filter((inline) => inline.kind === 'text')) {
      this.#marksCode ||= marks.length > 1 && marks.at(-1)?.kind === 'code'
      for (const mark of marks) this.#formats.set(JSON.stringify(mark), this.#reader.formats.get(mark) as Leaf)
    }
  }

  #storedOf(block: Block): readonly Tree[] | undefined {
    return this.#unchanged.has(block) ? this.#predecessors.get(block)?.stored : undefined
  }

  #write(block: Block, place: Place): readonly Tree[] {
    const stored = this.#storedOf(block)
    if (stored !== undefined) return stored
    const [first, second] = block.inlines
    if (block.kind === 'paragraph' && first?.kind === 'image' && second === undefined && !this.#isInline(first))
      return [this.#writeImage(first, place)]
    if (!this.#isBlockNote) return [this.#writeElement(block)]
    const { kind, children } = block
    if (kind === 'bulletList' || kind === 'orderedList' || kind === 'taskList')
      return children.map((item, at) =>
        this.#writeBlockNoteItem(item, blockNoteItems[kind], at === 0 ? block.setting : undefined),
      )
    if (kind !== 'blockquote')
      return [this.#contain([this.#writeElement(block)], this.#predecessors.get(block)?.source)]
    return children.map((line, at) => {
      if (line.kind !== 'paragraph') throw markdownError('in BlockNote, a quote must contain only paragraphs')
      const owner = at === 0 && this.#predecessors.has(block) ? block : line
      return this.#contain(
        [this.#element(owner, 'quote', this.#writeLine(line))],
        this.#predecessors.get(owner)?.source,
      )
    })
  }

  #writeElement(block: Block): Tree {
    const { kind, children } = block
    const name = this.#schema.require(kind)
    if (children.length === 0) return this.#element(block, name, this.#writeLine(block))
    if (kind === 'table')
      return this.#element(
        block,
        name,
        children.flatMap((row, at) => this.#storedOf(row) ?? this.#writeRow(row, at === 0)),
      )
    const pieces = children.flatMap((child) => this.#write(child, kind))
    if (kind.endsWith('Item') && pieces[0]?.name !== 'paragraph') pieces.unshift(treeOf('paragraph', []))
    return this.#element(block, name, pieces)
  }

  #writeRow(row: Block, isFirst: boolean): Tree {
    const writeCell = (cell: Block): Tree => {
      const name =
        this.#predecessors.get(cell)?.source?.name ?? this.#schema.require(isFirst ? 'tableHeader' : 'tableCell')
      const line = cell.children[0] as Block
      const lineName = this.#isBlockNote ? 'tableParagraph' : 'paragraph'
      return this.#element(cell, name, this.#storedOf(line) ?? [this.#element(line, lineName, this.#writeLine(line))])
    }
    return this.#element(
      row,
      this.#schema.require('tableRow'),
      row.children.flatMap((cell) => this.#storedOf(cell) ?? writeCell(cell)),
    )
  }

  #writeBlockNoteItem(item: Block, name: string, start: Block['setting']): Tree {
    const attributes = { start: start === 1 ? undefined : start, checked: item.setting }
    const [stored] = this.#storedOf(item) ?? []
    if (stored !== undefined)
      return this.#contain(stored.pieces.with(0, withAttributes(unwrapBlock(stored), attributes)), stored)
    const [line, ...below] = item.children as readonly [Block, ...Block[]]
    const content = withAttributes(this.#element(line, name, this.#writeLine(line)), attributes)
    const nested =
      below.length === 0
        ? []
        : [
            treeOf(
              'blockGroup',
              below.flatMap((block) => this.#write(block, 'listItem')),
            ),
          ]
    return this.#contain([content, ...nested], this.#predecessors.get(line)?.source)
  }

  #contain(pieces: readonly Piece[], source: Tree | undefined): Tree {
    if (source?.name === 'blockContainer') return treeOf(source.name, pieces, source.fields)
    this.#lastId = hashOf(this.#lastId)
    return treeOf('blockContainer', pieces, [['id', valueLeaf(this.#lastId)]])
  }

  #element(block: Block, name: string, pieces: readonly Piece[]): Tree {
    const old = this.#predecessors.get(block)
    const element = treeOf(name, pieces, old?.source && unwrapBlock(old.source).fields)
    if (old?.kind === block.kind && old.setting === block.setting) return element
    const [removed, added] = [old && shownAttributes[old.kind], shownAttributes[block.kind]]
    return withAttributes(element, {
      ...(removed && { [removed]: undefined }),
      ...(added && { [this.#schema.nameOf(added)]: block.setting }),
    })
  }

  #writeLine(line: Block): readonly Tree[] {
    this.#adoptMarks(this.#predecessors.get(line)?.inlines ?? [])
    return runsOf(line.inlines, ({ kind }) => kind).flatMap(([kind, run]) => {
      if (kind === 'text') return this.#writeText(run)
      return run.map((inline) =>
        inline.kind === 'image' ? this.#writeImage(inline, 'inline') : treeOf(this.#schema.require('hardBreak'), []),
      )
    })
  }

  #writeText(runs: readonly Inline[]): Tree {
    const pieces: Piece[] = []
    let open = new Map<string, Leaf>()
    const setFormats = (leaves: readonly Leaf[]): void => {
      const next = new Map(leaves.map((leaf) => [(leaf.content as Y.ContentFormat).key, leaf]))
      for (const name of open.keys()) if (!next.has(name)) pieces.push(formatLeaf(name, null))
      for (const [name, leaf] of next) if (open.get(name)?.key !== leaf.key) pieces.push(leaf)
      open = next
    }
    for (const { text, marks } of runs.filter((run) => run.kind === 'text')) {
      setFormats(this.#compatible(marks).map((mark) => this.#formatOf(mark)))
      pieces.push(characters(text))
    }
    setFormats([])
    return treeOf(xmlTextName, pieces)
  }

  /** In Tiptap, code excludes all other marks. It prevails over emphasis, and yields to a mark that carries data. */
  #compatible(marks: readonly Mark[]): readonly Mark[] {
    if (this.#marksCode || marks.at(-1)?.kind !== 'code') return marks
    return marks[0]?.target === undefined ? marks.slice(-1) : marks.slice(0, -1)
  }

  #formatOf(mark: Mark): Leaf {
    const key = JSON.stringify(mark)
    const known = this.#formats.get(key)
    if (known !== undefined) return known
    const { kind, target, title } = mark
    if (kind === 'keep') throw markdownError(`the document has no mark "${target}": copy data-keep as you read it`)
    const leaf = formatLeaf(
      this.#schema.require(kind),
      kind === 'link' ? { href: target, ...(title && { title }) } : {},
    )
    this.#formats.set(key, leaf)
    return leaf
  }

  #isInline({ src }: Image): boolean {
    const old = this.#images.get(src)?.at(-1)
    return old === undefined ? this.#schema.hasInlineImages : this.#reader.embeds.get(old)?.place === 'inline'
  }

  #writeImage(image: Image, place: Embed['place']): Tree {
    const { src, alt, title } = image
    const isMisplaced = place === 'inline' && !this.#isInline(image)
    const old = this.#images.get(src)?.pop()
    const embed = old && this.#reader.embeds.get(old)
    if (src.startsWith(placeholderScheme)) {
      if (embed === undefined)
        throw markdownError(`the placeholder ${src} must come from the replaced passage, and cannot be copied`)
      if (old?.alt !== alt) throw markdownError(`the text in the placeholder ${src} can be replaced only as plain text`)
      if (embed.place !== place) throw markdownError(`the placeholder ${src} must stay in the same kind of block`)
      return embed.tree
    }
    if (isMisplaced) throw markdownError('in this editor, an image must be a paragraph of its own')
    const attributes = Object.entries({ src, alt, title }).map(
      ([name, value]) => [this.#schema.nameOf(name), value || undefined] as const,
    )
    const element = withAttributes(
      embed ? unwrapBlock(embed.tree) : treeOf(this.#schema.require('image'), []),
      Object.fromEntries(attributes),
    )
    return this.#isBlockNote && place !== 'inline' ? this.#contain([element], embed?.tree) : element
  }
}

/** The value undefined removes an attribute. */
function withAttributes({ name, pieces, fields }: Tree, attributes: Readonly<Record<string, unknown>>): Tree {
  const changed = new Map(fields)
  for (const [attribute, value] of Object.entries(attributes)) {
    if (value === undefined) changed.delete(attribute)
    else changed.set(attribute, valueLeaf(value))
  }
  return treeOf(name, pieces, changed)
}
