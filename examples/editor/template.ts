// The initial content. The backend writes it once, when it creates the document, so no editor has to decide whether
// an empty document needs a template.
import { getSchema, type JSONContent } from '@tiptap/core'
import StarterKit from '@tiptap/starter-kit'
import { prosemirrorJSONToYDoc } from '@tiptap/y-tiptap'
import * as Y from 'yjs'

const text = (words: string): JSONContent => ({ type: 'text', text: words })
const bold = (words: string): JSONContent => ({ ...text(words), marks: [{ type: 'bold' }] })
const paragraph = (...content: JSONContent[]): JSONContent => ({ type: 'paragraph', content })

const content = [
  { type: 'heading', attrs: { level: 2 }, content: [text('Service agreement')] },
  paragraph(text('Northwind hosts and maintains the web shop of Acme.')),
  paragraph(text('Acme pays within '), bold('7 days'), text(' of each invoice.')),
  paragraph(text('Notes:')),
]

/** Returns the template as a Yjs update. */
export function template(): Uint8Array {
  return Y.encodeStateAsUpdate(prosemirrorJSONToYDoc(getSchema([StarterKit]), { type: 'doc', content }, 'default'))
}
