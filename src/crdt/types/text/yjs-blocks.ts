/**
 * Names the blocks that an edit of a Yjs document changed. A block is an element that holds text, such as a paragraph,
 * or a line of a plain text. Its name is a hash of the id of that element, or of the line break before the line, so two
 * edits can be compared without the document.
 */
import type * as Y from 'yjs'
import { utf8 } from '../../../base/encoding/bytes.ts'
import { checksum32 } from '../../../base/encoding/murmur-hash.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { structAt, structsIn, typeIn } from './yjs-deleted-content.ts'
import type { UnitRanges } from './yjs-id-ranges.ts'
import type { SharedType } from '../../../rich-text/yjs-text-roots.ts'

/** Where an edit took place. Each list is sorted, and omits the elements that the edit itself created. */
export interface EditedBlocks {
  /** The blocks that it changed, split, joined or removed. */
  readonly changed: readonly number[]
  /** The nested types that it deleted. */
  readonly removed: readonly number[]
  /** The nested types around its insertions, at any depth. Deleting one of them deletes an insertion. */
  readonly enclosing: readonly number[]
}

/** Items that are searched for the start of a line. A line with more counts as the first of its text. */
const maxLineItems = 4096
/** Names in each list. Three such lists fit into a cell. */
const maxNames = 12_000

export function shortName(name: string): number {
  const bytes = utf8(name)
  return checksum32(bytes, 0, bytes.length, 0) >>> 0
}

function nameOf({ id }: Y.Item, offset: number = 0): number {
  return (Math.imul(id.client, 0x9e3779b1) + id.clock + offset) >>> 0
}

/** Reports whether two sorted lists have a name in common. */
export function intersects(these: readonly number[], those: readonly number[]): boolean {
  for (let a = 0, b = 0; a < these.length && b < those.length;) {
    if (these[a] === those[b]) return true
    if ((these[a] as number) < (those[b] as number)) a++
    else b++
  }
  return false
}

/** Locates an edit in a document that contains it, and that still has the content that it deleted. */
export function locateEdit(doc: Y.Doc, inserted: UnitRanges, deleted: UnitRanges): EditedBlocks {
  const [changed, removed, enclosing] = [new Set<number>(), new Set<number>(), new Set<number>()]
  const lines = new Map<Y.Item, number>()
  const change = (item: Y.Item, from: number, to: number, isInsertion: boolean): void => {
    const parent = item.parent as SharedType
    const element = elementAround(item)
    const holder = element ?? parent._item
    if (holder !== null && inserted.has(holder.id)) return
    if (element !== undefined) return void changed.add(nameOf(element))
    if (!isInline(item) || (isInsertion && appendsLines(doc, item))) return
    changed.add(lineAt(item, from, lines))
    const text = charactersOf(item).slice(from, to)
    // Lines that were appended concurrently follow different line breaks until all have merged, and so have several
    // names. Two writers who replace the same words of such a line still share the ends of what they deleted.
    if (!isInsertion && text !== '') changed.add(nameOf(item, from)).add(nameOf(item, from + text.length - 1))
    for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) {
      // Of the lines that an insertion begins, only the last can have older text.
      if (isInsertion) at = text.lastIndexOf('\n')
      changed.add(nameOf(item, from + at))
    }
  }
  eachItem(doc, inserted, (item, from, to) => {
    if (item.parentSub !== null) return
    change(item, from, to, true)
    for (let outer = parentItem(item); outer !== null && !enclosing.has(nameOf(outer)); outer = parentItem(outer))
      if (!inserted.has(outer.id)) enclosing.add(nameOf(outer))
  })
  eachItem(doc, deleted, (item, from, to) => {
    if (inserted.has({ client: item.id.client, clock: item.id.clock + from })) return
    if (typeIn(item) !== undefined) removed.add(nameOf(item))
    if (item.parentSub === null) change(item, from, to, false)
  })
  return { changed: sorted(changed), removed: sorted(removed), enclosing: sorted(enclosing) }
}

function sorted(names: ReadonlySet<number>): number[] {
  return [...names].slice(0, maxNames).sort((a, b) => a - b)
}

/** Visits the items that overlap the ranges, with the offsets of the overlap. */
function eachItem(doc: Y.Doc, ranges: UnitRanges, visit: (item: Y.Item, from: number, to: number) => void): void {
  for (const range of ranges.all()) {
    for (const struct of structsIn(doc, range)) {
      const { clock } = struct.id
      if (struct instanceof yjs().Item) visit(struct, Math.max(0, range[1] - clock), range[2] - clock)
    }
  }
}

export function parentItem({ parent }: Y.Item): Y.Item | null {
  return (parent as SharedType)._item
}

function charactersOf({ content }: Y.Item): string {
  return content instanceof yjs().ContentString ? content.str : ''
}

function isInline({ content }: Y.Item): boolean {
  const { ContentEmbed, ContentFormat, ContentString } = yjs()
  return content instanceof ContentString || content instanceof ContentFormat || content instanceof ContentEmbed
}

/** Returns the element of whose text an item is a part, if the item belongs to rich text. */
export function elementAround(item: Y.Item): Y.Item | undefined {
  const { Text, XmlElement } = yjs()
  const outer = parentItem(item)
  if (outer === null) return undefined
  if (item.parent instanceof XmlElement) return isInline(item) || typeIn(item) instanceof Text ? outer : undefined
  return item.parent instanceof Text && outer.parent instanceof XmlElement
    ? (parentItem(outer) ?? undefined)
    : undefined
}

/** Reports whether an item added whole lines to the end of its text, which changes no existing line. */
function appendsLines(doc: Y.Doc, item: Y.Item): boolean {
  const { origin, rightOrigin } = item
  const text = rightOrigin === null ? charactersOf(item) : ''
  if (text.startsWith('\n')) return true
  if (!text.endsWith('\n')) return false
  if (origin === null) return true
  const before = structAt(doc, origin)
  return before instanceof yjs().Item && charactersOf(before)[origin.clock - before.id.clock] === '\n'
}

/** Names the line at an offset in an item. `known` caches the line in which each item ends. */
function lineAt(start: Y.Item, offset: number, known: Map<Y.Item, number>): number {
  const lastBreak = (item: Y.Item, end: number): number | undefined => {
    const at = item.deleted || end === 0 ? -1 : charactersOf(item).lastIndexOf('\n', end - 1)
    return at < 0 ? undefined : nameOf(item, at)
  }
  let line = lastBreak(start, offset)
  if (line !== undefined) return line
  let item = start.left
  for (let steps = 0; item !== null && line === undefined && steps < maxLineItems; steps++, item = item.left)
    line = (known.size > 0 ? known.get(item) : undefined) ?? lastBreak(item, item.length)
  const outer = parentItem(start)
  line ??= outer === null ? shortName(yjs().findRootTypeKey(start.parent as SharedType)) : nameOf(outer)
  if (start.left !== null) known.set(start.left, line)
  return line
}
