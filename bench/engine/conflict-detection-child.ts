/**
 * One process of the `merge` suite. `conflict-detection-child.ts write dir value count` fills a directory and exits.
 * `conflict-detection-child.ts heal dir value count [address]` opens it, connects to the other process, and reports what
 * the node holds: once after the merge, and once after every entry was overwritten.
 */
import { once } from 'node:events'
import { readdir, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { limitHeapGrowth } from '../../packages/cli/daemon/v8-heap.ts'
import { openNode, type SkeinNode } from '../../src/index.ts'
import { keyOf } from '../harness/data.ts'
import { conflictsOf } from '../../src/conflicts/protocol.ts'

export interface Footprint {
  /** The memory of objects and buffers after garbage collection, above that of the process before it opened the node. */
  readonly heldBytes: number
  /** The resident memory of the whole process. */
  readonly residentBytes: number
  /** The data directory after a compaction. */
  readonly diskBytes: number
  readonly open: number
  /** Rows in the index of conflicts. */
  readonly rows: number
}

const batchWrites = 1000
const pollIntervalMs = 50

const [task = '', dir = '', value = '', given = '', address = ''] = process.argv.slice(2)
const count = Number(given)

async function writeAll(node: SkeinNode, status: string): Promise<void> {
  const space = node.space('tasks')
  for (let at = 0; at < count; at++) {
    space.record(keyOf(at)).set({ status: `${status} ${at}` })
    if (at % batchWrites === batchWrites - 1) await node.flush()
  }
  await node.flush()
}

async function write(): Promise<void> {
  await using node = await openNode({ dir, agent: basename(dir), durability: 'os' })
  await writeAll(node, value)
}

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

function heldBytes(): number {
  collect()
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}

async function diskBytes(): Promise<number> {
  const files = (await readdir(dir, { recursive: true, withFileTypes: true })).filter((file) => file.isFile())
  const sizes = await Promise.all(files.map(async ({ parentPath, name }) => (await stat(join(parentPath, name))).size))
  return sizes.reduce((sum, size) => sum + size, 0)
}

/** Waits until the node has applied and evaluated this many deltas. */
async function footprintAfter(node: SkeinNode, deltas: number, heldBefore: number): Promise<Footprint> {
  const space = node.replica.open('tasks')
  const conflicts = conflictsOf(node.machine).of(space)
  const applied = (): number => [...space.vector.values()].reduce((sum, seq) => sum + seq, 0)
  while (space.catchingUp || applied() < deltas || conflicts.pending > 0) await sleep(pollIntervalMs)
  await node.flush()
  const memory = { heldBytes: heldBytes() - heldBefore, residentBytes: process.memoryUsage.rss() }
  await node.store.compact()
  const open = node.conflicts.counts.byRule().get('field') ?? 0
  return { ...memory, diskBytes: await diskBytes(), open, rows: conflicts.index.rows.size }
}

/** Reports to the parent, and waits until it has the reports of both processes. */
async function report(message: string | Footprint): Promise<void> {
  const next = once(process, 'message')
  process.send?.(message)
  await next
}

async function heal(): Promise<void> {
  // `skein up` does the same.
  limitHeapGrowth()
  // Open the node once before, so that code and caches are loaded before memory is first measured.
  await (await openNode({ dir, agent: 'bench' })).close()
  const heldBefore = heldBytes()
  const options = { dir, agent: 'bench', durability: 'os', listen: 'ws://127.0.0.1:0' } as const
  const node = await openNode({ ...options, ...(address !== '' && { join: [address] }) })
  await report(node.status().addresses[0] ?? '')
  await report(await footprintAfter(node, 2 * count, heldBefore))
  // Only a declaration ends this many conflicts without a record of each. The next write then removes the hidden value.
  if (address === '') {
    await node.conflicts.lastWriteWins('tasks', { add: [{ prefix: '' }] })
    await writeAll(node, 'agreed')
  }
  await report(await footprintAfter(node, 3 * count + 1, heldBefore))
  await node.close()
  process.disconnect()
}

await (task === 'write' ? write() : heal())
