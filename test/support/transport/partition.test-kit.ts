/** A cluster in memory whose partitions lose messages, for tests that alternate between partitions and healing. */
import { onTestFinished } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

export interface PartitionedFleet {
  readonly nodes: readonly SkeinNode[]
  /** Separates these nodes from the others, in place of any earlier partition. */
  readonly partition: (side: readonly number[]) => void
  /** Ends the partition, and waits until all nodes are in sync. */
  readonly heal: () => Promise<void>
}

/** The nodes are closed when the test ends. */
export async function partitionedFleet(
  count: number,
  { memory = true }: { memory?: boolean } = {},
): Promise<PartitionedFleet> {
  const fleet = await cluster(count, { node: { memory } })
  onTestFinished(() => fleet.close())
  const { nodes } = fleet
  return {
    nodes,
    // Both calls take effect synchronously.
    partition: (side) => void Promise.all([fleet.heal(), fleet.partition(side, { mode: 'reset' })]),
    async heal() {
      await fleet.heal()
      // Unlike `converged`, this also waits for acknowledgements, and succeeds if two spaces have the same name.
      for (let round = 0; round < 2; round++) {
        await Promise.all(nodes.map((node) => node.synced({ peers: count - 1, timeoutMs: 60_000 })))
      }
    },
  }
}
