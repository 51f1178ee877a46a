// A doc is an Automerge document: nested JSON that several clients can change concurrently.
import * as Automerge from '@automerge/automerge'
import { openNode } from 'skein'

await using node = await openNode({ memory: true })
const plan = node.space('docs').doc('plan')

// Agents set values by path, without Automerge.
plan.set(['name'], 'Launch')
plan.set(['steps'], [{ done: true, name: 'write' }])
console.log(plan.get().value)

// A client changes its own copy.
const before = plan.asDoc() as Automerge.Doc<{ name: string; steps: { done: boolean; name: string }[] }>
const after = Automerge.change(before, (draft) => {
  draft.steps.push({ done: false, name: 'review' })
})

// Meanwhile an agent changes another part. Then the client's change is applied, and both are kept.
plan.set(['steps', 0, 'done'], false)
for (const change of Automerge.getChanges(before, after)) plan.change(change)
plan.unset(['name'])
console.log(plan.get().value)

// prints:
// { name: 'Launch', steps: [ { done: true, name: 'write' } ] }
// {
//   steps: [ { done: false, name: 'write' }, { done: false, name: 'review' } ]
// }
