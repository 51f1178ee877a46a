// Wait until a write is durable.
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openNode } from 'skein'

await using temporary = await mkdtempDisposable(join(tmpdir(), 'skein-'))
const dir = join(temporary.path, 'data')

await using node = await openNode({ dir }) // the default durability is 'disk'
const space = node.space('work')

// A write is readable at once. Once its receipt resolves, it also survives a power failure.
const receipt = space.register('result').set('expensive')
console.log('read before it is durable:', space.register('result').get().value)
await receipt

// Durability `os` is faster. It survives a process crash, but not a power failure.
const quick = space.as({ durability: 'os' })
await quick.counter('progress').incr()

// Concurrent writes share one disk sync (group commit), so do not await each one separately.
const receipts = Array.from({ length: 1_000 }, (_, i) => space.counter(`n-${i % 10}`).incr())
await Promise.all(receipts)
console.log('a thousand writes, waiting:', node.status().waitingBytes)

// Wait until all earlier writes are durable.
space.register('result').set('better')
await node.flush()

// Read everything back and compare checksums.
const { corruptions, complete } = await node.scrub()
console.log('corrupt:', corruptions.length, 'complete:', complete)

// prints:
// read before it is durable: expensive
// a thousand writes, waiting: 0
// corrupt: 0 complete: true
