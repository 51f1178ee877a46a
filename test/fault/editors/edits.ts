/** Random edits of a ProseMirror-shaped document, as changes of a `Y.Doc` or as quotations for `replace`. */
import * as Y from 'yjs'
import type { Prng } from '../../../src/base/prng.ts'
import { markerPattern, markersIn, type Event } from './checker.ts'

export type Edit = Pick<Event, 'action' | 'saw' | 'inserted' | 'deleted'>

export const revisions = ['erase', 'split', 'join', 'remove'] as const
export type EditKind = 'type' | (typeof revisions)[number]

export const bodyOf = (doc: Y.Doc): Y.XmlFragment => doc.getXmlFragment('default')

function element(name: string, ...children: (Y.XmlElement | Y.XmlText)[]): Y.XmlElement {
  const created = new Y.XmlElement(name)
  created.insert(0, children)
  return created
}

const paragraph = (text: string): Y.XmlElement => element('paragraph', new Y.XmlText(text))

/** Returns a document of 18 paragraphs, of which every third pair is nested in a quotation. */
export function template(prefix: string): Y.Doc {
  const doc = new Y.Doc()
  let count = 0
  for (let index = 0; index < 9; index++) {
    const pair = [0, 1].map(() => paragraph(`${prefix}${++count} ${prefix}${++count} ${prefix}${++count} `))
    bodyOf(doc).push(index % 3 === 1 ? [element('blockquote', ...pair)] : pair)
  }
  return doc
}

export function textsIn(parent: Y.XmlFragment): Y.XmlText[] {
  return [...parent.createTreeWalker((node) => node instanceof Y.XmlText)] as Y.XmlText[]
}

export const plainText = (parent: Y.XmlFragment): string => textsIn(parent).join('\n')

/** Picks an offset that is not inside a marker. Half are at the end, where people usually type. */
function pickOffset(line: string, random: Prng): number {
  const starts = Array.from(line.matchAll(markerPattern), ({ index }) => index)
  return starts.length === 0 || random.chance(0.5) ? line.length : random.pick(starts)
}

/** Edits at `text`, or returns undefined if that is impossible. As in ProseMirror, a join or a split copies text. */
export function editDoc(text: Y.XmlText, kind: EditKind, marker: string, random: Prng): Edit | undefined {
  const block = text.parent as Y.XmlElement
  const parent = block.parent as Y.XmlFragment
  const line = String(text.toString())
  const offset = pickOffset(line, random)
  const [word] = markersIn(line.slice(offset))
  const saw = plainText(block)
  switch (kind) {
    case 'type':
      text.insert(offset, `${marker} `)
      return { action: `types ${marker} before ${word ?? 'the end'}`, saw, inserted: marker }
    case 'erase':
      if (word === undefined) return undefined
      text.delete(offset, word.length)
      return { action: `erases ${word}`, saw, deleted: [word] }
    case 'split':
      text.delete(offset, line.length - offset)
      parent.insertAfter(block, [paragraph(line.slice(offset))])
      return { action: `splits before ${word ?? 'the end'}`, saw }
    case 'join': {
      const next = block.nextSibling
      if (!(next instanceof Y.XmlElement) || next.nodeName !== 'paragraph') return undefined
      const moved = textsIn(next).join('')
      text.insert(line.length, moved)
      remove(next)
      return { action: 'joins', saw: `${saw}\n${moved}` }
    }
    case 'remove': {
      const target = parent instanceof Y.XmlElement && (parent.length === 1 || random.chance(0.3)) ? parent : block
      const removed = plainText(target)
      remove(target)
      return { action: `removes a ${target.nodeName}`, saw: removed, deleted: markersIn(removed) }
    }
  }
}

function remove(block: Y.XmlFragment): void {
  const parent = block.parent as Y.XmlFragment
  parent.delete(parent.toArray().findIndex((child) => child === block))
}

/** Returns the same kinds of edit for `replace`. The quotation is `saw`. */
export function editByQuote(
  text: string,
  kind: EditKind,
  marker: string,
  random: Prng,
): (Edit & { readonly saw: string; readonly replacement: string }) | undefined {
  const lines = text.split('\n')
  const [line = '', next = ''] = lines.slice(random.below(lines.length))
  const [word] = markersIn(line)
  if (word === undefined) return undefined
  const offset = pickOffset(line, random)
  const withInserted = (added: string): string => line.slice(0, offset) + added + line.slice(offset)
  switch (kind) {
    case 'type':
      return { action: `adds ${marker}`, saw: line, replacement: withInserted(`${marker} `), inserted: marker }
    case 'erase':
      return { action: `erases ${word}`, saw: line, replacement: line.replace(word, ''), deleted: [word] }
    case 'split':
      return { action: `splits at ${offset}`, saw: line, replacement: withInserted('\n') }
    case 'join':
      return { action: 'joins', saw: `${line}\n${next}`, replacement: line + next }
    case 'remove':
      return { action: 'removes a paragraph', saw: `${line}\n`, replacement: '', deleted: markersIn(line) }
  }
}
