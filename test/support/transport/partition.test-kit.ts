/** Real nodes in one process, on a network that can be partitioned. Unlike a frozen connection, a partition loses messages. */
import { randomBytes } from 'node:crypto'
import { onTestFinished } from 'vitest'
import { SkeinError } from '../../../src/base/errors.ts'
import { SkeinNode } from '../../../src/node/node.ts'
import { openMemoryStore } from '../../../src/store/memory-store.ts'
import type { Store } from '../../../src/store/store-interface.ts'
import type { Transport } from '../../../src/transport/transport-interface.ts'
import { MemoryNetwork } from './memory-transport.test-kit.ts'

export interface PartitionedFleet {
  readonly nodes: readonly SkeinNode[]
  /** Separates these nodes from the others. */
  readonly partition: (side: readonly number[]) => void
  /** Ends the partition, and waits until all nodes are in sync. */
  readonly heal: () => Promise<void>
}

export function openOn(
  store: Store,
  agent: string,
  transport?: Transport,
  join: readonly string[] = [],
): Promise<SkeinNode> {
  const network = { join, zone: '', fleet: 'f1ee7f1ee7f1ee70', roster: 'auto', holds: () => true } as const
  return SkeinNode.open({
    store,
    agent,
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
    ...(transport && { network: { ...network, transports: [transport] } }),
  })
}

/** The nodes are closed when the test ends. Those without a store keep their data in memory. */
export async function partitionedFleet(
  count: number,
  stores: Readonly<Record<number, Store>> = {},
): Promise<PartitionedFleet> {
  const network = new MemoryNetwork()
  const addresses = Array.from({ length: count }, (_, index) => `memory:${index}`)
  const links: { readonly from: number; readonly to: number; drop(): void }[] = []
  let side: readonly number[] = []
  const areApart = (from: number, to: number): boolean => side.includes(from) !== side.includes(to)
  const transportOf = (from: number): Transport => {
    const transport = network.transport({ address: `memory:${from}` })
    const dial = transport.dial.bind(transport)
    transport.dial = async (address, opened, signal) => {
      const to = addresses.indexOf(address)
      if (areApart(from, to)) throw new SkeinError('peer_unreachable', `${address} is partitioned`, { address })
      const track: typeof opened = (connection) => {
        const handlers = opened(connection)
        const drop = (): void => {
          connection.close()
          handlers.closed(undefined)
        }
        links.push({ from, to, drop })
        if (areApart(from, to)) queueMicrotask(drop)
        return handlers
      }
      return dial(address, track, signal)
    }
    return transport
  }
  const nodes: SkeinNode[] = []
  onTestFinished(async () => void (await Promise.all(nodes.map((node) => node.close()))))
  for (let index = 0; index < count; index++) {
    const join = addresses.filter((_, other) => other !== index)
    nodes.push(await openOn(stores[index] ?? openMemoryStore(), `agent-${index}`, transportOf(index), join))
  }
  const heal = async (): Promise<void> => {
    side = []
    for (let round = 0; round < 2; round++) {
      await Promise.all(nodes.map((node) => node.synced({ peers: count - 1, timeoutMs: 60_000 })))
    }
  }
  await heal()
  const partition = (nodes: readonly number[]): void => {
    side = nodes
    for (const link of links.splice(0)) {
      if (areApart(link.from, link.to)) link.drop()
      else links.push(link)
    }
  }
  return { nodes, partition, heal }
}
