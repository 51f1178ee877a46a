/** The content that Markdown expresses, between its syntax and the schema of an editor. The names are Tiptap's. */
import { SkeinError } from '../base/errors.ts'
import type { Tree } from './yjs-tree.ts'

export type BlockKind =
  | 'paragraph'
  | 'heading'
  | 'codeBlock'
  | 'blockquote'
  | 'horizontalRule'
  | 'bulletList'
  | 'orderedList'
  | 'taskList'
  | 'listItem'
  | 'taskItem'
  | 'table'
  | 'tableRow'
  | 'tableCell'

export interface Block {
  readonly kind: BlockKind
  /** The one attribute that Markdown shows for this kind; see `shownAttributes`. */
  readonly setting?: string | number | boolean | undefined
  readonly children: readonly Block[]
  readonly inlines: readonly Inline[]
  /** In a block of the document: the elements that store it, unless it is only a part of one. */
  readonly stored?: readonly Tree[]
  /** In a block of the document: the element whose other attributes an edit of the block keeps. */
  readonly source?: Tree
}

export const shownAttributes: Readonly<Partial<Record<BlockKind, string>>> = {
  heading: 'level',
  codeBlock: 'language',
  orderedList: 'start',
  taskItem: 'checked',
  tableCell: 'align',
}

/** `keep` stands for a mark that Markdown lacks. The order is that of nesting, from the outside. */
export const markKinds = ['keep', 'link', 'bold', 'italic', 'strike', 'code'] as const

export interface Mark {
  readonly kind: (typeof markKinds)[number]
  /** The URL of a link, or the id of a kept mark. */
  readonly target?: string
  readonly title?: string
}

/** An image whose URL begins with `placeholderScheme` stands for an element that Markdown lacks. */
export interface Image {
  readonly kind: 'image'
  readonly src: string
  readonly alt: string
  readonly title: string
}

export type Inline =
  | { readonly kind: 'text'; readonly text: string; readonly marks: readonly Mark[] }
  | { readonly kind: 'break' }
  | Image

export const placeholderScheme = 'skein:'
export const emptyParagraph = '<p></p>'
/** Far more marks than editors put on one character. */
const maxMarks = 32

export function checkMarkCount(count: number): void {
  if (count > maxMarks) throw markdownError(`a character must have at most ${maxMarks} marks`)
}

export function blockOf(kind: BlockKind, fields: Partial<Block> = {}): Block {
  return { kind, children: [], inlines: [], ...fields }
}

/** Appends characters in canonical form: marks are sorted, and adjacent runs differ in their marks. */
export function addText(inlines: Inline[], text: string, unsorted: readonly Mark[]): void {
  if (text === '') return
  checkMarkCount(unsorted.length)
  const marks = unsorted
    .toSorted(
      (a, b) => markKinds.indexOf(a.kind) - markKinds.indexOf(b.kind) || ((a.target ?? '') < (b.target ?? '') ? -1 : 1),
    )
    .filter((mark, at, all) => !isSameMark(mark, all[at - 1]))
  const last = inlines.at(-1)
  if (
    last?.kind === 'text' &&
    last.marks.length === marks.length &&
    marks.every((mark, at) => isSameMark(mark, last.marks[at]))
  )
    inlines[inlines.length - 1] = { kind: 'text', text: last.text + text, marks }
  else inlines.push({ kind: 'text', text, marks })
}

export function isSameMark(a: Mark, b: Mark | undefined): boolean {
  return a.kind === b?.kind && a.target === b.target && a.title === b.title
}

/** Blocks have the same key if they mean the same in Markdown. */
export function blockKey({ kind, setting, inlines, children }: Block): string {
  return `${JSON.stringify([kind, setting, inlines])}(${children.map(blockKey).join('')})`
}

export function blockText({ inlines, children }: Block): string {
  return (
    inlines.map((inline) => (inline.kind === 'text' ? inline.text : ' ')).join('') + children.map(blockText).join(' ')
  )
}

/** Groups the consecutive items that have the same key. */
export function runsOf<T, Key>(items: readonly T[], keyOf: (item: T) => Key): readonly (readonly [Key, T[]])[] {
  const runs: [Key, T[]][] = []
  for (const item of items) {
    const [key, last] = [keyOf(item), runs.at(-1)]
    if (last !== undefined && last[0] === key) last[1].push(item)
    else runs.push([key, [item]])
  }
  return runs
}

export function markdownError(message: string): SkeinError {
  return new SkeinError('invalid_argument', message)
}
