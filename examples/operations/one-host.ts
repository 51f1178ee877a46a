// Several processes on one host share a data directory. The first starts the node, which runs as a separate process and
// exits after its last client. Here, one process holds both clients.
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openOrConnect } from 'skein/client'

await using temporary = await mkdtempDisposable(join(tmpdir(), 'skein-'))
const dir = join(temporary.path, 'data')

const first = await openOrConnect({ dir, agent: 'planner' })
const second = await openOrConnect({ dir, agent: 'worker' })
console.log('one node:', first.node === second.node)

await first.space('tasks').record('t-1').set({ status: 'todo' })
console.log((await second.space('tasks').record('t-1').get()).value)

// The other clients are unaffected when the first one closes.
await first.close()
await second.space('tasks').record('t-1').set({ status: 'doing' })
const { value, by } = await second.space('tasks').record('t-1').get()
console.log(value, 'by', by?.agent)
await second.close()

// prints:
// one node: true
// { status: 'todo' }
// { status: 'doing' } by worker
