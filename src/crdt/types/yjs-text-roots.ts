/**
 * Enumerates all texts in a Yjs document, wherever they are nested. Editors choose their own root name (`codemirror`),
 * and rich-text editors use an XML fragment with one text per paragraph.
 */
import type * as Y from 'yjs'
import { yjs } from './document-libraries.ts'

type Container = Pick<Y.AbstractType<unknown>, '_start'>

interface TextLocation {
  readonly root: string
  readonly holder: Y.Text
  /** The characters of the text. Each embedded object appears as U+FFFC, because it occupies one position. */
  readonly text: string
}

/** Lists the texts in document order. */
export function listTexts(doc: Y.Doc): readonly TextLocation[] {
  return [...doc.share.keys()].sort().flatMap((root) => collectTexts(doc, root, doc.share.get(root) as Container))
}

function collectTexts(doc: Y.Doc, root: string, holder: Container): readonly TextLocation[] {
  const { ContentEmbed, ContentString, ContentType, Text } = yjs()
  let text = ''
  const inner: TextLocation[] = []
  let isText = false
  for (let item = holder._start; item !== null; item = item.right) {
    const { content, deleted } = item
    if (deleted) continue
    if (content instanceof ContentString) {
      isText = true
      text += content.str
    } else if (content instanceof ContentEmbed) text += '\ufffc'
    else if (content instanceof ContentType) {
      text += '\ufffc'
      inner.push(...collectTexts(doc, root, content.type as unknown as Container))
    }
  }
  if (!isText) return inner
  // Yjs updates do not carry the type of a root, so a root that contains characters is treated as a text.
  return [{ root, holder: holder instanceof Text ? holder : doc.getText(root), text }, ...inner]
}

/** Returns the plain text of every root other than `except` that has any, one line per paragraph. */
export function otherTexts(doc: Y.Doc, except: string): Readonly<Record<string, string>> | undefined {
  if (doc.share.size < 2) return undefined
  const lines = new Map<string, string[]>()
  for (const { root, text } of listTexts(doc)) {
    if (root !== except) lines.set(root, [...(lines.get(root) ?? []), text.replaceAll('\ufffc', '')])
  }
  return lines.size === 0 ? undefined : Object.fromEntries([...lines].map(([root, all]) => [root, all.join('\n')]))
}
