// Read who changed an entry, when and why.
import { openNode } from 'skein'

// Read who changed an entry, when and why.
// By default, a space retains its history for a day, up to 1 GiB on disk or 64 MiB in memory.
await using node = await openNode({ memory: true, log: { retentionMs: 7 * 24 * 60 * 60 * 1000 } })
const tasks = node.space('tasks')
const started = Date.now()
tasks.as({ agent: 'planner' }).record('t-1').set({ status: 'todo', owner: null })
tasks.as({ agent: 'agent-7', reason: 'next in the queue' }).record('t-1').set({ status: 'doing', owner: 'agent-7' })
tasks.as({ agent: 'operator', reason: 'duplicate' }).delete('t-1')

for (const { agent, reason, at, cleared, changes } of await tasks.record('t-1').history()) {
  const fields = changes.map(({ path, value }) => `${(path as string[]).join('.')}=${JSON.stringify(value)}`)
  console.log(at >= started, agent, cleared ? 'deleted it' : fields.join(' '), reason ?? 'without a reason')
}

// Each change has the values that it replaced, even if their own writes have left the history.
const deletion = (await tasks.history('t-1')).at(-1)
console.log(deletion?.replaced?.map(({ value }) => value))

// The siblings of an entry are its live values, each with its writer.
tasks.as({ agent: 'planner' }).record('t-2').set({ status: 'todo', size: 3 })
tasks.as({ agent: 'agent-7' }).record('t-2').set({ status: 'doing' })
console.log(
  tasks
    .record('t-2')
    .siblings()
    .map(({ path, value, agent }) => [path, value, agent]),
)

// prints:
// true planner status="todo" owner=null without a reason
// true agent-7 status="doing" owner="agent-7" next in the queue
// true operator deleted it duplicate
// [ 'agent-7', 'doing' ]
// [ [ [ 'size' ], 3, 'planner' ], [ [ 'status' ], 'doing', 'agent-7' ] ]
