// A value with a TTL is deleted when it expires, unless it was overwritten.
import { setTimeout as sleep } from 'node:timers/promises'
import { openNode } from 'skein'

await using node = await openNode({ memory: true })
const cache = node.space('cache')
const expiring = cache.as({ agent: 'agent-7', ttlMs: 2_000 })

expiring.register('kept').set('old')
cache.register('kept').set('new') // overwritten by a value that stays
expiring.register('gone').set('soon')
console.log('at first:', cache.register('gone').get().value)

// Reads hide a value as soon as it has expired.
while (cache.register('gone').get().exists) await sleep(10)
console.log('then:', cache.register('gone').get().value, cache.register('kept').get().value)

// Soon after, the node deletes it in the writer's name, with the reason `expired`. That appears in the history.
while ((await cache.register('gone').history()).length < 2) await sleep(10)
const last = (await cache.register('gone').history()).at(-1)
console.log('deleted by', last?.agent, 'because it', last?.reason)

// prints:
// at first: soon
// then: undefined new
// deleted by agent-7 because it expired
