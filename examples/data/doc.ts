// A doc is an Automerge document: nested JSON that several clients can change concurrently.
import { openNode } from 'skein'

interface Plan {
  name?: string
  steps: { done: boolean; name: string }[]
}

await using node = await openNode({ memory: true })
const plan = node.space('docs').doc<Plan>('plan')

// Set values by path.
plan.set(['name'], 'Launch')
plan.set(['steps'], [{ done: true, name: 'write' }])
console.log(plan.get().value)

// Or edit a draft, as in Automerge. All edits of the function become one change.
plan.change((draft) => {
  for (const step of draft.steps) step.done = false
  draft.steps.push({ done: false, name: 'review' })
  delete draft.name
})
console.log(plan.get().value)

// prints:
// { name: 'Launch', steps: [ { done: true, name: 'write' } ] }
// {
//   steps: [ { done: false, name: 'write' }, { done: false, name: 'review' } ]
// }
