// Two disconnected nodes refund the same order. A rule detects the conflict, and an agent resolves it.
import { defineSpace, openNode } from 'skein'

const orders = defineSpace({
  rules: [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }], // two receipts mean that it was paid twice
  version: 1,
})
const listen = 'ws://127.0.0.1:0'

// The two nodes are not connected.
await using a = await openNode({ memory: true, agent: 'agent-a', listen })
await using b = await openNode({ memory: true, agent: 'agent-b', listen })
a.space('orders', orders).record('refund-7').set({ receipt: 'r-100' })
b.space('orders', orders).record('refund-7').set({ receipt: 'r-200' })

// A third node joins both, which merges their replicas and reveals the conflict.
const events = a.conflicts.watch()
await using _ = await openNode({ memory: true, listen, join: [...a.status().addresses, ...b.status().addresses] })
await events.next()
for await (const conflict of a.conflicts.list()) {
  console.log(conflict.rule, conflict.keys, conflict.severity)
  console.log(conflict.sides.map(({ name }) => name).toSorted())

  // A decision names the revision that it is based on, and fails with `version_mismatch` if the conflict has changed
  // since.
  const choice = { kind: 'pick', side: 'agent-a' } as const
  await a.conflicts.resolve(conflict.id, { revision: conflict.revision, choice, reason: 'r-200 was paid back' })
}
await a.synced()
console.log('decided:', b.space('orders').record('refund-7').get().value)

// prints:
// effect [ 'refund-7' ] critical
// [ 'agent-a', 'agent-b' ]
// decided: { receipt: 'r-100' }
