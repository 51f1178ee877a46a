/**
 * One process of the `merge` suite. `conflict-detection-child.ts write dir agent count rules` fills a directory and
 * exits. `conflict-detection-child.ts heal dir agent count rules [address]` opens it, connects to the other process,
 * and reports the time and memory that this node needed to open every conflict.
 */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { limitHeapGrowth } from '../../packages/cli/daemon/v8-heap.ts'
import { defineSpace, openNode, type RuleDeclaration, type SkeinNode } from '../../src/index.ts'
import { keyOf } from '../harness/data.ts'
import { indexed } from './conflict-detection-rules.ts'

export type HealAnswer =
  | { readonly kind: 'opened'; readonly address: string }
  | { readonly kind: 'closed' }
  | {
      readonly kind: 'healed'
      /** Wall time, and the processor time of the whole process. */
      readonly seconds: number
      readonly processorSeconds: number
      /** Above the memory of the process before it connected to the other. */
      readonly peakBytes: number
      /** The memory of objects and buffers at the end, after garbage collection. */
      readonly heldBytes: number
      readonly open: number
    }

const batchWrites = 1000
const pollIntervalMs = 50

const [task = '', dir = '', agent = '', given = '', kind = '', address = ''] = process.argv.slice(2)
const count = Number(given)
const rules: readonly RuleDeclaration[] =
  kind === 'indexed' ? indexed : kind === 'none' ? [] : [{ rule: kind } as RuleDeclaration]
const declared = rules.length === 0 ? {} : defineSpace({ rules })

async function write(): Promise<void> {
  await using node = await openNode({ dir, agent, durability: 'os' })
  const space = node.space('tasks', declared)
  for (let at = 0; at < count; at++) {
    space.record(keyOf(at)).set({ status: `${agent} did ${at}` })
    if (at % batchWrites === batchWrites - 1) await node.flush()
  }
  await node.flush()
}

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

function heldBytes(): number {
  collect()
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}

function processorSeconds(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1e6
}

/** Whether all deltas of both nodes are here and, with rules, each entry has its conflict. */
function isWhole(node: SkeinNode): boolean {
  const [space] = node.replica.spaces
  if (space === undefined || space.catchingUp) return false
  let deltas = 0
  for (const seq of space.vector.values()) deltas += seq
  if (deltas < 2 * count) return false
  const entries = kind === 'none' ? count : 2 * count + 1
  return space.entries.count >= entries && node.machine.conflicts.of(space).stats.pending === 0
}

async function heal(): Promise<void> {
  // `skein up` does the same.
  limitHeapGrowth()
  // Open the node once before, so that code and caches are loaded before memory is first measured.
  await (await openNode({ dir, agent: 'bench' })).close()
  const heldBefore = heldBytes()
  const residentBefore = process.memoryUsage.rss()
  const node = await openNode({
    dir,
    agent: 'bench',
    durability: 'os',
    listen: 'ws://127.0.0.1:0',
    ...(address !== '' && { join: [address] }),
  })
  say({ kind: 'opened', address: node.status().addresses[0] ?? '' })
  let startedMs = 0
  let startedAt = 0
  let peak = 0
  while (!isWhole(node)) {
    if (startedMs === 0 && node.peers.list().some(({ linked }) => linked)) {
      startedMs = performance.now()
      startedAt = processorSeconds()
    }
    await new Promise((resolve) => setTimeout(resolve, pollIntervalMs))
    peak = Math.max(peak, process.memoryUsage.rss())
  }
  const seconds = (performance.now() - startedMs) / 1000
  const busy = processorSeconds() - startedAt
  const held = heldBytes() - heldBefore
  let open = 0
  if (rules.length > 0) for (const status of await node.conflicts.stats()) open += status.open
  say({ kind: 'healed', seconds, processorSeconds: busy, peakBytes: peak - residentBefore, heldBytes: held, open })
  // The other node may still need data from this one.
  await new Promise((resolve) => process.once('message', resolve))
  await node.close()
  say({ kind: 'closed' })
  process.disconnect()
}

function say(answer: HealAnswer): void {
  process.send?.(answer)
}

await (task === 'write' ? write() : heal())
