// `hold` renews a claim while the work runs, and aborts a signal if the claim is lost.
import { SkeinError, openNode } from 'skein'

await using node = await openNode({ memory: true, agent: 'agent-7' })
const tasks = node.space('tasks')
tasks.record('t-4').set({ status: 'done' })

await tasks.claim('write the report').hold(async (signal, fence) => {
  // A real worker stops when `signal` aborts, and passes the fence to whatever it changes.
  tasks.record('report').set({ status: 'done', fence })
  console.log('worked, and still held:', !signal.aborted)
})
console.log('released:', tasks.claim('write the report').get().value.holder)

// An operator revokes the claim, and the worker's signal aborts at once.
const held = tasks.claim('deploy').hold(async (signal) => {
  tasks.as({ agent: 'operator' }).claim('deploy').delete()
  await new Promise((resolve) => signal.addEventListener('abort', resolve))
  return 'this result is discarded'
})
await held.catch((error: unknown) => console.log('lost:', error instanceof SkeinError && error.code))

// Find tasks by a field.
const { rows } = await tasks.query({ where: { status: 'done' } })
for (const { key } of rows) if (key === 't-4') console.log('done:', key)

// prints:
// worked, and still held: true
// released: null
// lost: stale_fence
// done: t-4
