// The agent. It follows a script, so that the demo needs no model; a model would make the same two calls.
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClientSpace } from 'skein/client'
import * as Y from 'yjs'

/** Edits by quoting the text, as MCP's `edit_document` does. The new words keep the formatting of the old ones. */
export async function changePaymentTerm(docs: ClientSpace, key: string): Promise<void> {
  const text = String((await docs.read(key))?.roots?.['default'])
  const term = /within (.+?) of/.exec(text)?.[1]
  if (term === undefined) throw new Error('The agent looks for "within … of", and the document no longer has it.')
  await docs.text(key).replace(term, term === '30 days' ? '60 days' : '30 days')
}

/** Edits through a live Y.Doc, which suits a model that streams its answer. */
export async function writeClause(docs: ClientSpace, key: string): Promise<void> {
  await using binding = await docs.text(key).bind(new Y.Doc())
  const body = binding.doc.getXmlFragment('default')
  const clause = new Y.XmlText()
  const paragraph = new Y.XmlElement('paragraph')
  paragraph.insert(0, [clause])
  body.insert(Math.max(0, body.length - 1), [paragraph])

  for (const word of 'Either party may end this agreement with one month of notice.'.split(/(?= )/)) {
    clause.insert(clause.length, word)
    await sleep(90)
  }
}
