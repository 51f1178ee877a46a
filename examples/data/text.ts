// A text is a Yjs document, which editors can share.
import { openNode } from 'skein'
import * as Y from 'yjs'

await using node = await openNode({ memory: true })
const text = node.space('docs').text('readme')

// Agents write without Yjs.
text.insert(0, 'Skein keeps every thread.')
text.replace('Skein', 'A skein')
console.log(text.get().value)

// A bound Y.Doc stays in step with the entry, in both directions.
await using binding = await text.bind(new Y.Doc())
const live = binding.doc.getText('text')
live.insert(7, ' of yarn')
text.replace('', ' Always.')

await binding.flush()
console.log(text.get().value)
console.log('equal:', live.toJSON() === text.get().value)

// prints:
// A skein keeps every thread.
// A skein of yarn keeps every thread. Always.
// equal: true
