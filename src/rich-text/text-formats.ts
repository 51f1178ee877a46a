/**
 * Reads a text in a chosen format, and edits it by quoting its Markdown. The quote is the edit's precondition, and only
 * the blocks that it touches are parsed again. See docs/internals/decisions/documents.md#versions-and-markdown.
 */
import type * as Y from 'yjs'
import { limits } from '../base/limits.ts'
import { yjs } from './libraries.ts'
import { declaredRoot, EditorSchema } from './editor-schemas.ts'
import { blockKey, blockOf, markdownError, type Block } from './markdown-blocks.ts'
import { parseMarkdown } from './markdown-parse.ts'
import { printMarkdown } from './markdown-print.ts'
import { hasOnlyChildren, RichTextReader } from './rich-text-reader.ts'
import { RichTextWriter } from './rich-text-writer.ts'
import { Patcher } from './yjs-patch.ts'
import { locate, planReplacement, type Replacement } from './yjs-replace.ts'
import { listFlows, sharedKindOf } from './yjs-text-roots.ts'
import { subtreesOf, readTree, treeOf, type Tree } from './yjs-tree.ts'

const separator = '\n\n'

/** Reads the root `fragment`, or else the only root with text. */
export function readInFormat(doc: Y.Doc, format: 'text' | 'markdown', fragment: string | undefined): string {
  const name = fragment ?? onlyTextRoot(doc)
  if (name === undefined) {
    if ([...doc.share.values()].every((root) => sharedKindOf(root) === 'empty')) return ''
    throw markdownError('the document has only maps and arrays: read it in the format yjs')
  }
  const root = format === 'text' ? undefined : rootTree(doc, name)
  if (root !== undefined && !isPlainText(root)) return new MarkdownView(name, root, []).parts.join(separator)
  return listFlows(doc)
    .filter((flow) => flow.root === name)
    .map(({ text }) => text)
    .join('\n')
}

/** Like `planReplacement`, for a passage and a replacement in Markdown. `declared` is the option `schema`. */
export function planMarkdownReplacement(
  doc: Y.Doc,
  main: string,
  { find, text, fragment }: Replacement,
  declared: readonly unknown[],
  seed: string,
): (transaction: Y.Transaction) => void {
  const defaultRoot = declaredRoot(declared)
  const name = fragment ?? onlyTextRoot(doc) ?? defaultRoot
  if (name === undefined)
    throw markdownError(
      'an empty document does not show its editor: name tiptap, blocknote or prosemirror in the option schema, or omit format to store the Markdown as plain text',
    )
  const root = rootTree(doc, name)
  if (isPlainText(root))
    return root.pieces.length === 0 && find === ''
      ? () => doc.getText(name).insert(0, text)
      : planReplacement(doc, main, { find, text, fragment: name })
  const target = new MarkdownView(name, root, declared).replace(find, text, seed + root.key)
  return (transaction) => new Patcher(transaction, limits.deltaBytes).patch({ ...root, type: doc.get(name) }, target)
}

class MarkdownView {
  /** The Markdown of each block, except for the empty paragraph that editors keep at the end. */
  readonly parts: readonly string[]
  readonly #root: Tree
  readonly #schema: EditorSchema
  readonly #reader: RichTextReader
  readonly #blocks: readonly Block[]

  constructor(name: string, root: Tree, declared: readonly unknown[]) {
    this.#root = root
    this.#schema = new EditorSchema(name, root, declared)
    const isBlockNote = this.#schema.editor === 'blocknote'
    const isElement = (child: Tree): boolean => !child.name.startsWith('(') && hasOnlyChildren(child)
    const isKnown = root.fields.size === 0 && hasOnlyChildren(root) && subtreesOf(root).every(isElement)
    if (!isKnown || (isBlockNote && subtreesOf(root).some((child, at) => at > 0 || child.name !== 'blockGroup')))
      throw markdownError(
        `the root "${name}" is not a document of Tiptap, BlockNote or ProseMirror in Yjs 13: use plain text`,
      )
    this.#reader = new RichTextReader(this.#schema)
    this.#blocks = this.#reader.readBlocks(isBlockNote ? (subtreesOf(root)[0] ?? root) : root, 'root')
    const last = this.#blocks.at(-1)
    this.parts = printMarkdown(
      last?.kind === 'paragraph' && last.inlines.length === 0 ? this.#blocks.slice(0, -1) : this.#blocks,
    )
  }

  /** Returns the root as the replacement leaves it. */
  replace(find: string, text: string, seed: string): Tree {
    const { from, to, at } = this.#locate(find)
    const before = this.#blocks.slice(from, to)
    const markdown = this.parts.slice(from, to).join(separator)
    if (parseMarkdown(markdown).map(blockKey).join('') !== before.map(blockKey).join(''))
      throw markdownError('Markdown cannot express a block of this passage exactly: replace it as plain text')
    const parsed = parseMarkdown(markdown.slice(0, at) + text + markdown.slice(at + find.length))
    // Editors require at least one block.
    const after = parsed.length === 0 && before.length === this.#blocks.length ? [blockOf('paragraph')] : parsed
    const written = new RichTextWriter(this.#schema, this.#reader, seed).rewrite(before, after)
    const pieces = this.#blocks
      .map(({ stored = [] }) => stored)
      .toSpliced(from, to - from, written)
      .flat()
    const isBlockNote = this.#schema.editor === 'blocknote'
    return treeOf(
      this.#root.name,
      isBlockNote ? [treeOf('blockGroup', pieces, subtreesOf(this.#root)[0]?.fields)] : pieces,
    )
  }

  /** Returns the range of blocks that a passage touches, and its offset in the first of them. */
  #locate(find: string): { readonly from: number; readonly to: number; readonly at: number } {
    const { parts } = this
    if (find === '') return { from: parts.length, to: parts.length, at: 0 }
    const lengthOf = (index: number): number => (parts[index] as string).length + separator.length
    let { at } = locate([{ text: parts.join(separator) }], find)
    let from = 0
    while (at >= lengthOf(from)) at -= lengthOf(from++)
    let to = from
    for (let covered = -separator.length; covered < at + find.length;) covered += lengthOf(to++)
    return { from, to, at }
  }
}

function onlyTextRoot(doc: Y.Doc): string | undefined {
  const names = [...doc.share].filter(([, root]) => ['text', 'xml'].includes(sharedKindOf(root))).map(([name]) => name)
  if (names.length > 1)
    throw markdownError(`fragment must name one of the roots with text: ${names.sort().slice(0, 10).join(', ')}`)
  return names[0]
}

function rootTree(doc: Y.Doc, name: string): Tree {
  const root = doc.share.get(name)
  return root === undefined ? treeOf('', []) : readTree(root)
}

/** A text without formatting, as in CodeMirror, is its own Markdown. */
function isPlainText({ pieces, type }: Tree): boolean {
  return (pieces.length > 0 || type instanceof yjs().Text) && pieces.every(({ kind }) => kind === 'characters')
}
