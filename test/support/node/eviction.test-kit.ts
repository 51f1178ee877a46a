/** Two served nodes, of which the second can evict the first. */
import { expect } from 'vitest'
import { newJoinToken, type SkeinNode } from '../../../src/index.ts'
import { openNodeWithPlugins } from '../node-with-plugins.ts'
import { serveNode } from '../service/http/server.test-kit.ts'

interface EvictableFleet extends AsyncDisposable {
  readonly urls: readonly [evicted: string, survivor: string]
  readonly evicted: SkeinNode
  readonly survivor: SkeinNode
  /** Resolves once the first node knows of its eviction. */
  evictFirst(): Promise<void>
}

export async function evictableFleet(): Promise<EvictableFleet> {
  const options = { memory: true, listen: 'ws://127.0.0.1:0', joinToken: newJoinToken(), observer: {} }
  await using stack = new AsyncDisposableStack()
  const second = stack.use(await serveNode(await openNodeWithPlugins(options)))
  const join = second.node.status().addresses
  const first = stack.use(await serveNode(await openNodeWithPlugins({ ...options, join, joinTimeoutMs: 60_000 })))
  const served = stack.move()
  return {
    urls: [first.server.url, second.server.url],
    evicted: first.node,
    survivor: second.node,
    async evictFirst() {
      await second.node.peers.evict(first.node.id)
      await expect.poll(() => first.node.status().membership.state).toBe('evicted')
    },
    [Symbol.asyncDispose]: () => served.disposeAsync(),
  }
}
