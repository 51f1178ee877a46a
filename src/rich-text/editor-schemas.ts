/**
 * What is known about the schemas of editors. A Yjs document does not contain its schema, and ProseMirror's binding
 * deletes every element that violates it. So Markdown may create only what the editor is known to have.
 */
import { markdownError } from './markdown-blocks.ts'
import { yjs } from './libraries.ts'
import { subtreesOf, type Tree } from './yjs-tree.ts'

interface Editor {
  /** The root that the editor's documentation uses. */
  readonly root: string
  /** The names of elements and marks that differ from Tiptap's. */
  readonly names: Readonly<Record<string, string>>
  /** What the editor's default schema lacks. */
  readonly optional: readonly string[]
}

const editors = {
  tiptap: { root: 'default', names: {}, optional: ['table', 'image', 'taskList'] },
  prosemirror: {
    root: 'prosemirror',
    names: {
      codeBlock: 'code_block',
      horizontalRule: 'horizontal_rule',
      hardBreak: 'hard_break',
      bulletList: 'bullet_list',
      orderedList: 'ordered_list',
      listItem: 'list_item',
      tableRow: 'table_row',
      tableCell: 'table_cell',
      tableHeader: 'table_header',
      bold: 'strong',
      italic: 'em',
      start: 'order',
    },
    optional: ['table', 'taskList', 'strike'],
  },
  blocknote: {
    root: 'document-store',
    names: { horizontalRule: 'divider', blockquote: 'quote', src: 'url', alt: 'name', title: 'caption' },
    optional: [],
  },
} satisfies Record<string, Editor>

type EditorName = keyof typeof editors

const editorNames = Object.keys(editors) as readonly EditorName[]
const schemaWords = [...editorNames, 'table', 'image', 'taskList', 'strike']

/** Validates the words of the option `schema`, and returns the usual root of the editor that they name. */
export function declaredRoot(declared: readonly unknown[]): string | undefined {
  if (!declared.every((word) => schemaWords.includes(word as string)))
    throw markdownError(`schema must list only these words: ${schemaWords.join(', ')}`)
  const editor = editorNames.find((name) => declared.includes(name))
  return editor && editors[editor].root
}

export class EditorSchema {
  readonly editor: EditorName
  readonly hasInlineImages: boolean
  readonly #isCertain: boolean
  /** The names that occur in the document, or that the caller has declared. */
  readonly #known = new Set<unknown>()

  constructor(rootName: string, root: Tree, declared: readonly unknown[]) {
    let hasInlineImages = false
    const visit = (tree: Tree): void => {
      this.#known.add(tree.name)
      if (tree.name === 'paragraph') hasInlineImages ||= subtreesOf(tree).some(({ name }) => name === 'image')
      for (const piece of tree.pieces) {
        if (piece.kind === 'tree') visit(piece)
        else if (piece.kind === 'leaf' && piece.content instanceof yjs().ContentFormat)
          this.#known.add(piece.content.key)
      }
    }
    visit(root)
    const uses = (names: readonly string[]): boolean => names.some((name) => this.#known.has(name))
    const { names } = editors.prosemirror
    const evident = uses(['blockGroup'])
      ? 'blocknote'
      : uses(Object.values(names))
        ? 'prosemirror'
        : uses(Object.keys(names))
          ? 'tiptap'
          : undefined
    const named = editorNames.find((name) => declared.includes(name))
    const isMisnamed =
      evident === undefined ? named === 'blocknote' && root.pieces.length > 0 : (named ?? evident) !== evident
    if (isMisnamed) throw markdownError(`the document does not have the schema of ${named}`)
    this.editor = named ?? evident ?? 'tiptap'
    // Many schemas share only some names with ProseMirror's examples.
    this.#isCertain =
      named !== undefined || (evident === undefined ? rootName === editors.tiptap.root : evident !== 'prosemirror')
    this.hasInlineImages = hasInlineImages || this.editor === 'prosemirror'
    for (const word of declared) this.#known.add(word)
  }

  /** Translates one of Tiptap's names. */
  nameOf(name: string): string {
    return (editors[this.editor] as Editor).names[name] ?? name
  }

  /** Like `nameOf`, but throws unless the editor is known to have that element or mark. */
  require(name: string): string {
    const own = this.nameOf(name)
    if (this.#known.has(own)) return own
    if (!this.#isCertain)
      throw markdownError(
        `the editor's schema is unknown, and may lack "${own}": name one of ${editorNames.join(', ')} in the option schema`,
      )
    if ((editors[this.editor] as Editor).optional.includes(name))
      throw markdownError(
        `an editor without the extension "${name}" would delete this content: if it has the extension, add "${name}" to the option schema`,
      )
    return own
  }
}
