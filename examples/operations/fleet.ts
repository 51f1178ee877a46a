// Three nodes that replicate. Here they run in one process; usually each runs on its own host.
import { newJoinToken, openNode } from 'skein'

// All nodes of a fleet share a key. Without one, a node only talks to nodes on its own host.
const joinToken = newJoinToken()
const listen = 'ws://127.0.0.1:0'

await using a = await openNode({ memory: true, agent: 'agent-a', listen, joinToken })
const join = a.status().addresses
await using b = await openNode({ memory: true, agent: 'agent-b', listen, join, joinToken })
await using c = await openNode({ memory: true, agent: 'agent-c', listen, join, joinToken })

// Each node was given one seed address, and discovers the others by gossip.
for (const node of [a, b, c]) {
  while (node.peers.list().filter((peer) => peer.linked).length < 2) await new Promise((done) => setTimeout(done, 10))
}

// Write on one node, and wait until the two others have it.
const receipt = a.space('tasks').record('t-1').set({ status: 'doing' })
console.log('peers that have it:', (await receipt.reached({ peers: 2 })).length)
console.log('read elsewhere:', c.space('tasks').record('t-1').get().value)

// Two nodes write different fields concurrently, and both writes survive.
b.space('tasks').record('t-1').set({ owner: 'agent-b' })
c.space('tasks').record('t-1').set({ reviewer: 'agent-c' })
await a.synced()
console.log('merged:', a.space('tasks').record('t-1').get().value)

// Compare the Merkle roots of all replicas.
const { spaces } = await a.verify()
console.log(
  'equal:',
  spaces.every(({ equal }) => equal),
)

// prints:
// peers that have it: 2
// read elsewhere: { status: 'doing' }
// merged: { owner: 'agent-b', status: 'doing', reviewer: 'agent-c' }
// equal: true
