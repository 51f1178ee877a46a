/**
 * A short-lived bucket job: it starts, reads everything, writes, waits for the bucket's acknowledgement and exits.
 * Prints the number of entries that it found.
 */
import { openNode } from 'skein'

const [bucket = '', fleetKey = ''] = process.argv.slice(2)
const node = await openNode({ bucket, fleetKey })
const space = node.space('jobs')
let entries = 0
for await (const _ of space.entries()) entries++
await space.record(`job-${process.pid}`).set({ state: 'done' }).reached({ peers: 1 })
await node.close()
process.stdout.write(String(entries))
