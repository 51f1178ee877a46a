// Take a backup while the node is writing, and restore it into a new directory.
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SkeinError, backup, openNode, restore } from 'skein'

await using temporary = await mkdtempDisposable(join(tmpdir(), 'skein-'))
const file = join(temporary.path, 'monday.skein')

await using node = await openNode({ dir: join(temporary.path, 'data') })
const runs = node.space('stats').counter('runs')
runs.incr(5)
const { rows } = await backup(node, file) // has everything that was written before the call
runs.incr(100) // too late for the backup
console.log('rows in the file:', rows > 0)

// The file is verified first. The target must not exist, because `restore` never overwrites.
const again = join(temporary.path, 'restored')
await restore(file, again)
try {
  await restore(file, again)
} catch (error) {
  console.log(error instanceof SkeinError && error.code)
}

// A restored directory is a new node, so it may run beside the original. To replace a lost node, including its escrow
// rights, pass its `identity.key` to `restore`.
await using restored = await openNode({ dir: again })
restored.space('stats').counter('runs').incr(1)
console.log('restored:', restored.space('stats').counter('runs').get().value)
console.log('same node:', restored.status().node === node.status().node)

// prints:
// rows in the file: true
// invalid_argument
// restored: 6
// same node: false
