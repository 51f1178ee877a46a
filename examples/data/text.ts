// A text is a Yjs document, which editors can share.
import { openNode } from 'skein'
import * as Y from 'yjs'

await using node = await openNode({ memory: true })
const text = node.space('docs').text('readme')

// Agents write without Yjs.
text.insert(0, 'Skein keeps every thread.')
text.delete(0, 5)
text.insert(0, 'A skein')
console.log(text.get().value)

// An editor loads the whole document.
const editor = new Y.Doc()
Y.applyUpdate(editor, text.asUpdate())

// Both edit concurrently. The node accepts Yjs updates in the V1 format.
editor.getText('text').insert(7, ' of yarn')
text.update(Y.encodeStateAsUpdate(editor))
text.insert(text.get().value.length, ' Always.')
console.log(text.get().value)

// With its state vector, the editor receives only the changes that it is missing.
Y.applyUpdate(editor, text.asUpdate(Y.encodeStateVector(editor)))
console.log('equal:', editor.getText('text').toJSON() === text.get().value)

// prints:
// A skein keeps every thread.
// A skein of yarn keeps every thread. Always.
// equal: true
