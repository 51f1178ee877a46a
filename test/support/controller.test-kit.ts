/** A single-node fleet with real controllers, which tests can kill. */
import type { ResourceAdapter } from '../../packages/worker/index.ts'
import { connect, type SkeinClient } from '../../packages/client/index.ts'
import { serveNode, temporaryDir, type Requester } from './service/http/server.test-kit.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import {
  AgentController,
  controllerAgentName,
  type ControllerOptions,
} from '../../packages/agents/controller/controller.ts'
import type { AgentsSettings } from '../../packages/agents/controller/settings.ts'
import { openNodeWithPlugins } from './node-with-plugins.ts'

export const soon = { timeout: 150_000, interval: 50 }

export interface RunningController {
  readonly client: SkeinClient
  /** Rejects if the controller fails. */
  readonly ended: Promise<void>
  /** Stops the controller in the middle of its work, like `kill -9`. */
  kill(): Promise<void>
}

export interface Fleet extends AsyncDisposable {
  readonly node: SkeinNode
  readonly space: SpaceHandle
  readonly ask: Requester
  readonly url: string
  start(
    host: string,
    adapters: Readonly<Record<string, ResourceAdapter>>,
    settings?: AgentsSettings,
    more?: Partial<ControllerOptions>,
  ): Promise<RunningController>
}

export async function openFleet(): Promise<Fleet> {
  const {
    node,
    server,
    request: ask,
    ...it
  } = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const folders = await temporaryDir()
  const running = new Set<RunningController>()
  return {
    node,
    space: node.space('cloud'),
    ask,
    url: server.url,
    async start(host, adapters, settings = { repair: 'now' }, more) {
      const client = await connect({ node: server.url, agent: controllerAgentName(host) })
      const stop = new AbortController()
      const { signal } = stop
      const defaults = {
        client,
        node: server.url,
        adapters,
        host,
        startedMs: Date.now(),
        folder: folders.path(host),
        signal,
      }
      const ended = new AgentController({
        ...defaults,
        settings: { allow: 'any', ...settings },
        log: () => undefined,
        ...more,
      }).run()
      ended.catch(() => undefined)
      const controller: RunningController = {
        client,
        ended,
        async kill() {
          running.delete(controller)
          await client.close({ timeoutMs: 0 })
          stop.abort()
          // Its host stops sending heartbeats.
          node
            .space('cloud')
            .as({ agent: controllerAgentName(host) })
            .presence.clear()
        },
      }
      running.add(controller)
      return controller
    },
    async [Symbol.asyncDispose]() {
      for (const controller of running) await controller.kill()
      await it[Symbol.asyncDispose]()
      await folders[Symbol.asyncDispose]()
    },
  }
}

export function conditions(
  space: SpaceHandle,
  id: string,
): Readonly<Record<string, { is: string; reason: string; says: string }>> {
  return (space.record(`.skein/seen/agent/${id}`).get().value ?? {}) as ReturnType<typeof conditions>
}
