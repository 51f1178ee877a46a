/** A short-lived program with a bucket: it starts, reads everything, writes, is sure, and ends. Prints the entries that it found. */
import { openNode } from '../../src/index.ts'

const [bucket = '', fleetKey = ''] = process.argv.slice(2)
const node = await openNode({ bucket, fleetKey })
const space = node.space('jobs')
let entries = 0
for await (const _ of space.entries()) entries++
await space.record(`job-${process.pid}`).set({ state: 'done' }).reached({ peers: 1 })
await node.close()
process.stdout.write(String(entries))
