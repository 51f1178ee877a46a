/**
 * Produces the replication status of a large fleet during a partition. The nodes are real, but run on a virtual clock:
 * one process cannot run 100 nodes in real time on a small machine, and their failure detectors would suspect each other.
 */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { vi } from 'vitest'
import { MemoryNetwork } from '../../../packages/testing/cluster/memory-network.ts'
import type { ReplicationStatus } from '../../../src/node/fleet/monitoring/replication-status-schema.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/open/open.ts'

const stepMs = 10
/** Enough turns of the event loop for a message to be delivered and handled. */
const turnsPerStep = 3
const writeEveryMs = 100
const watchEveryMs = 2_000

/** Advances the virtual clock until `isDone`. */
async function runUntil(isDone: () => boolean): Promise<void> {
  while (!isDone()) {
    vi.advanceTimersByTime(stepMs)
    for (let turn = 0; turn < turnsPerStep; turn++) await nextTurn()
  }
}

function runFor(durationMs: number): Promise<void> {
  const endMs = Date.now() + durationMs
  return runUntil(() => Date.now() >= endMs)
}

async function settle<Result>(work: Promise<Result>): Promise<Result> {
  let isSettled = false
  const onSettled = (): void => void (isSettled = true)
  void work.then(onSettled, onSettled)
  await runUntil(() => isSettled)
  return work
}

/** All nodes write in turn. The last `lostCount` are then partitioned. Returns the status of the first node. */
export async function statusOfPartitionedFleet(size: number, lostCount: number): Promise<ReplicationStatus> {
  // The nodes need directories, because a diskless member is dropped instead of being reported as unreachable.
  await using home = await mkdtempDisposable(join(tmpdir(), 'skein-large-fleet-'))
  vi.useFakeTimers({ toFake: ['Date', 'performance', 'setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] })
  const network = new MemoryNetwork()
  const nodes: SkeinNode[] = []
  try {
    for (let index = 0; index < size; index++) {
      const transports = [network.transport({ address: `memory:${index}` })]
      const name = `h${index + 1}`
      const storage = { dir: join(home.path, name), durability: 'os' } as const
      const seeds = index === 0 ? [] : [`memory:${index - 1}`]
      nodes.push(await settle(openNode({ ...storage, name, observer: {}, transports, join: seeds })))
    }
    const first = nodes[0] as SkeinNode
    await runUntil(() => nodes.every(({ peers }) => peers.names().size === size))
    for (const name of ['metrics', 'orders']) first.space(name)
    await runUntil(() => nodes.every(({ replica }) => replica.spaces.length === 2))

    let turn = 0
    /** Writes for two seconds, and then reads the status as an open console does. */
    const writeAndWatch = async (): Promise<ReplicationStatus> => {
      for (let elapsedMs = 0; elapsedMs < watchEveryMs; elapsedMs += writeEveryMs) {
        await runFor(writeEveryMs)
        for (const node of [nodes[turn++ % size] as SkeinNode, ...(turn % 5 === 0 ? [first] : [])]) {
          node.space('orders').register(`order-${node.settings.name}`).set(turn)
        }
      }
      return settle(first.replication.status({ space: 'orders' }))
    }
    for (let elapsedMs = 0; elapsedMs <= size * writeEveryMs; elapsedMs += watchEveryMs) await writeAndWatch()
    for (let near = 0; near < size - lostCount; near++) {
      for (let far = size - lostCount; far < size; far++) network.set(near, far, { partition: 'reset' })
    }
    for (;;) {
      const status = await writeAndWatch()
      if (status.unreachable?.count === lostCount) return status
    }
  } finally {
    await network.close()
    await settle(Promise.all(nodes.map((node) => node.close())))
    vi.useRealTimers()
  }
}
