// Three collections: a set is unordered, a log is ordered by time, and a list is ordered by its writers.
import { openNode } from 'skein'

await using node = await openNode({ memory: true })
const space = node.space('work')

// Elements are compared by value: { a: 1, b: 2 } equals { b: 2, a: 1 }. An add wins over a concurrent removal.
const tags = space.set<string>('tags')
tags.add('urgent', 'billing')
tags.remove('urgent')
console.log('set:', tags.get().value)

// `removePermanently` wins over concurrent adds.
tags.removePermanently('spam')

const audit = space.log('audit')
audit.append({ did: 'asked' }, { did: 'refunded' })
audit.appendKeeping(2, { did: 'closed' }) // keeps only the newest two items
console.log('log:', audit.get().value)

const plan = space.list<string>('plan')
plan.insert(0, 'collect', 'check', 'pay')
plan.insert(2, 'ask') // before position 2
plan.move(0, 3) // it is at position 3 afterwards
plan.remove(0, 1)
console.log('list:', plan.get().value)

// prints:
// set: [ 'billing' ]
// log: [ { did: 'refunded' }, { did: 'closed' } ]
// list: [ 'ask', 'pay', 'collect' ]
