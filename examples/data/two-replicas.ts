import { openNode } from 'skein'

await using a = await openNode({ memory: true, agent: 'ada', listen: 'ws://127.0.0.1:0' })
await using b = await openNode({ memory: true, agent: 'bob', join: a.status().addresses })
const [atA, atB] = [a.space('work'), b.space('work')]

// Writes are local. These are concurrent, because neither replica has seen the other's yet.
atA.counter('tokens').incr(120)
atB.counter('tokens').incr(80)
atA.record('task-1').set({ owner: 'ada' })
atB.record('task-1').set({ owner: 'bob' })

await b.synced()
console.log(atA.counter('tokens').get().value, atB.counter('tokens').get().value)
for await (const { keys, sides } of b.conflicts.list())
  console.log('conflict:', keys, sides.map(({ name }) => name).sort())

// prints:
// 200 200
// conflict: [ 'task-1' ] [ 'ada', 'bob' ]
