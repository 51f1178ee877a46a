import { cluster } from 'skein/testing'

await using fleet = await cluster(2, { node: (index) => ({ memory: true, agent: index === 0 ? 'ada' : 'bob' }) })

/** Each agent reads the order at its own node, and both take it at the same moment. */
async function race(key: string): Promise<number> {
  const takes = fleet.nodes.map((node) => node.space('work').record(key).get().update({ owner: node.settings.agent }))
  return (await Promise.allSettled(takes)).filter(({ status }) => status === 'fulfilled').length
}

console.log('winners while connected:', await race('order-1'))

await fleet.partition([0], [1])
console.log('winners in a partition:', await race('order-2'))
for (const node of fleet.nodes) await node.space('work').counter('tokens').incr(100)

await fleet.heal()
await fleet.converged()
console.log('tokens:', fleet.nodes[0].space('work').counter('tokens').get().value)
for await (const { keys, sides } of fleet.nodes[0].conflicts.list())
  console.log('conflict:', keys, sides.map(({ name }) => name).sort())

// prints:
// winners while connected: 1
// winners in a partition: 2
// tokens: 200
// conflict: [ 'order-2' ] [ 'ada', 'bob' ]
