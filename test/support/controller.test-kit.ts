/** A fleet with one node and real keepers, which tests may kill. */
import type { System } from '../../packages/world/index.ts'
import { connect, type SkeinClient } from '../../packages/client/index.ts'
import { served, type Ask } from './service/http/server.test-kit.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { openNode } from '../../src/node/open/open.ts'
import { AgentController, keeperName, type KeeperOptions } from '../../packages/agents/keeper/keeper.ts'
import type { AgentsSettings } from '../../packages/agents/keeper/settings.ts'

export const soon = { timeout: 60_000, interval: 50 }

export interface Running {
  readonly client: SkeinClient
  /** Fails if it cannot go on. */
  readonly ended: Promise<void>
  /** It ends in the middle of what it does, as after `kill -9`. */
  kill(): Promise<void>
}

export interface Fleet extends AsyncDisposable {
  readonly node: SkeinNode
  readonly space: SpaceHandle
  readonly ask: Ask
  readonly url: string
  start(
    host: string,
    systems: Readonly<Record<string, System>>,
    settings?: AgentsSettings,
    more?: Partial<KeeperOptions>,
  ): Promise<Running>
}

export async function openFleet(): Promise<Fleet> {
  const { node, server, ask, ...it } = await served(await openNode({ memory: true, agent: 'ann' }))
  const running = new Set<Running>()
  return {
    node,
    space: node.space('cloud'),
    ask,
    url: server.url,
    async start(host, systems, settings = { repair: 'now' }, more) {
      const client = await connect({ node: server.url, agent: keeperName(host) })
      const stop = new AbortController()
      const { signal } = stop
      const usual = { client, node: server.url, settings, systems, host, startedMs: Date.now(), folder: '', signal }
      const ended = new AgentController({ ...usual, tell: () => undefined, ...more }).run()
      ended.catch(() => undefined)
      const one: Running = {
        client,
        ended,
        async kill() {
          running.delete(one)
          await client.close({ timeoutMs: 0 })
          stop.abort()
          // Its host shows no sign of life any more.
          node
            .space('cloud')
            .as({ agent: keeperName(host) })
            .presence.clear()
        },
      }
      running.add(one)
      return one
    },
    async [Symbol.asyncDispose]() {
      for (const one of running) await one.kill()
      await it[Symbol.asyncDispose]()
    },
  }
}

export function conditions(
  space: SpaceHandle,
  id: string,
): Readonly<Record<string, { is: string; reason: string; says: string }>> {
  return (space.record(`seen/agent/${id}`).get().value ?? {}) as ReturnType<typeof conditions>
}
