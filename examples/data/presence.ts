// Presence shows what agents are currently doing. It is gossiped immediately and never stored.
import { openNode } from 'skein'

await using a = await openNode({ memory: true, agent: 'agent-a', listen: 'ws://127.0.0.1:0' })
await using b = await openNode({ memory: true, agent: 'agent-b', join: a.status().addresses })

const there = a.space('tasks').presence
const here = b.space('tasks').presence

// `set` publishes a value for 30 s, or for `ttlMs`. `keep` renews it until its signal aborts.
here.set({ doing: 't-42' })
for await (const event of there.watch()) {
  if (event.kind !== 'update') continue // the first event, `snapshot`, lists the agents already present
  console.log(event.agent, 'is here:', event.value)
  break
}

here.clear()
while (there.list().length > 0) await new Promise((done) => setTimeout(done, 10))
console.log('nobody is here')

// prints:
// agent-b is here: { doing: 't-42' }
// nobody is here
