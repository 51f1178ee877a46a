import { expect } from 'vitest'
import { cluster } from '../../packages/testing/cluster/index.ts'

const timeoutMs = 60_000

/** Takes three real `skein up` processes through a partition and a SIGKILL. */
export async function partitionAndKill(transport: 'ws' | 'libp2p'): Promise<void> {
  await using fleet = await cluster(3, { processes: true, transport })
  const [first, , last] = fleet.nodes
  await first.space('shop').record('order').set({ status: 'new' }).durable
  await first.space('shop').counter('visits').incr().durable
  await fleet.converged({ timeoutMs })

  await fleet.partition([0], [1], [2])
  for (const [index, node] of fleet.nodes.entries()) {
    await node.space('shop').counter('visits').incr(10).durable
    await node.space('shop').set('tags').add(`tag-${index}`).durable
  }
  await first.space('shop').record('order').set({ status: 'shipped' }).durable
  await last.space('shop').record('order').set({ status: 'cancelled' }).durable

  // Only the disk of node 2 has its writes.
  await fleet.kill(2)
  await fleet.restart(2)
  for (const node of fleet.nodes) expect((await node.space('shop').counter('visits').get()).value).toBe(11)
  await expect(fleet.converged({ timeoutMs: 0 })).rejects.toThrow('node 2: record {"status":"cancelled"}')

  await fleet.heal()
  await fleet.converged({ timeoutMs })
  for (const node of fleet.nodes) {
    expect((await node.space('shop').counter('visits').get()).value).toBe(31)
    expect((await node.space('shop').set('tags').get()).value).toEqual(['tag-0', 'tag-1', 'tag-2'])
    expect(await Array.fromAsync(node.conflicts.list())).toMatchObject([{ rule: 'field', keys: ['order'] }])
  }
}
