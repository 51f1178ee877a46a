// A secret was written to an entry. Deleting the entry leaves the secret in the history; purging erases it on every
// node.
import { openNode } from 'skein'

await using a = await openNode({ memory: true, agent: 'agent-a', listen: 'ws://127.0.0.1:0' })
await using b = await openNode({ memory: true, agent: 'agent-b', join: a.status().addresses })
const notes = a.space('notes')
await notes.register('n-1').set('the password is hunter2').reached({ peers: 1 })

notes.delete('n-1')
const [first] = await notes.register('n-1').history()
console.log('after deleting, history has:', first?.changes[0]?.value)

// An unreachable node executes the purge when it returns. Backups are not affected.
const { done, waiting } = await notes.purge('n-1')
console.log('purged at', done.length, 'nodes, waiting for', waiting.length)
for (const node of [a, b]) {
  const items = await node.space('notes').register('n-1').history()
  console.log(
    items.some(({ changes }) => changes.some(({ value }) => value !== undefined)) ? 'it is there' : 'it is gone',
  )
}

// prints:
// after deleting, history has: the password is hunter2
// purged at 2 nodes, waiting for 0
// it is gone
// it is gone
