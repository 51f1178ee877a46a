/**
 * 1,000 managed agents with one controller, on a node with a disk. The adapters are in memory, so all measured time is
 * Skein's.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Fields, ObservedResource, ResourceAdapter } from '../../packages/worker/index.ts'
import { connect } from '../../packages/client/index.ts'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { AgentController, controllerAgentName } from '../../packages/agents/controller/controller.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, heldMb } from '../harness/measure.ts'
import type { Figure, Outcome, Scenario, Suite } from '../harness/scenario.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

class FakeAdapter implements ResourceAdapter {
  readonly resources: Map<string, ObservedResource> = new Map()
  readonly visibilityDelayMs = 0
  readonly #more: Fields

  constructor(more: Fields = {}) {
    this.#more = more
  }

  async *list({ only }: Parameters<ResourceAdapter['list']>[0]): AsyncGenerator<ObservedResource> {
    if (only === undefined) return yield* this.resources.values()
    const found = this.resources.get(only.desiredId)
    if (found !== undefined) yield found
  }

  async create(desiredId: string, fields: Fields): Promise<ObservedResource> {
    const created = { id: desiredId, desiredId, fields: { ...fields, ...this.#more } }
    this.resources.set(desiredId, created)
    return created
  }

  async update({ id, desiredId = '', fields }: ObservedResource, changes: Fields): Promise<void> {
    this.resources.set(desiredId, { id, desiredId, fields: { ...fields, ...changes } })
  }

  async remove({ desiredId = '' }: ObservedResource): Promise<void> {
    this.resources.delete(desiredId)
  }
}

/** A run that takes longer has failed. */
const timeoutMs = 480_000
const pollMs = 50
const idleSweeps = 10

const fleet: Scenario = {
  name: 'one controller',
  measures:
    'Time from the request that applies all manifests until every agent has its subscription, process and channel, and is ready. Then repeated sweeps that find no drift.',
  run: ({ quick, progress }) =>
    inFolder(async (dir): Promise<Outcome> => {
      const count = quick ? 200 : 1_000
      await writeFile(join(dir, 'bot'), 'token')
      await using node = await openNodeWithPlugins({ dir: join(dir, 'node'), agent: 'bench' })
      await using server = await createHttp({ node, auth: 'none', port: 0 })
      const space = node.space('cloud')
      const [access, runtime, telegram] = [new FakeAdapter({ status: 'active' }), new FakeAdapter(), new FakeAdapter()]
      const client = await connect({ node: server.url, agent: controllerAgentName('bench') })
      const stop = new AbortController()
      const working = new AgentController({
        client,
        node: server.url,
        settings: { repair: 'now', allow: 'any', escalate: [], secrets: dir },
        adapters: { access, runtime, telegram },
        host: 'bench',
        startedMs: 0,
        folder: dir,
        signal: stop.signal,
        log: progress,
      }).run()

      const plan = { plan: 'pro', price: 'price_1' }
      const apply = async (version: string): Promise<void> => {
        const agents = Array.from({ length: count }, (_, at) => ({
          agent: `a-${at}`,
          tenant: 'acme',
          plan: 'pro',
          runtime: { command: ['agent', version] },
          channels: { telegram: { secret: 'bot', webhook: `https://agents.example/a-${at}` } },
        }))
        const body = JSON.stringify({ manifests: [plan, ...agents], now: true })
        const headers = { 'content-type': 'application/json' }
        const response = await fetch(`${server.url}/v1/agents/cloud`, { method: 'POST', headers, body })
        if (!response.ok) throw new Error(await response.text())
      }
      const areReady = (version: string): boolean =>
        [access, telegram].every(({ resources }) => resources.size === count) &&
        runtime.resources.size === count &&
        [...runtime.resources].every(([id, { fields }]) => {
          const { Ready } = (space.record(`seen/agent/${id}`).get().value ?? {}) as {
            readonly Ready?: { readonly is: string }
          }
          return Ready?.is === 'yes' && JSON.stringify(fields['command']) === JSON.stringify(['agent', version])
        })
      const secondsUntil = async (version: string): Promise<number> => {
        const startMs = performance.now()
        await apply(version)
        while (!areReady(version)) {
          if (performance.now() - startMs > timeoutMs)
            throw new Error(`agents are not ready after ${timeoutMs / 1_000} s`)
          progress(`${access.resources.size} ${runtime.resources.size} ${telegram.resources.size}`)
          await sleep(pollMs)
        }
        return (performance.now() - startMs) / 1_000
      }
      const used = process.cpuUsage()
      const first = await secondsUntil('1')
      const { user, system } = process.cpuUsage(used)
      const second = await secondsUntil('2')

      let writes = 0
      const ended = new AbortController()
      const countWrites = async (prefix: string): Promise<void> => {
        for await (const event of space.watch({ prefix, signal: ended.signal })) {
          // A sweep's summary is a single entry for all resources.
          if (event.kind === 'change' && event.key.split('/').length > 2) writes += 1
        }
      }
      const sweep = async (request: string): Promise<void> => {
        const tasks = ['access', 'runtime-bench', 'telegram'].map((kind) => `skein:${kind}:look/${request}`)
        for (const task of tasks) await space.tasks.add(task, { input: { request } })
        for (const task of tasks) while ((await space.tasks.get(task))?.state !== 'done') await sleep(pollMs)
      }
      // Writes caused by the last changes may still be in flight.
      for (let at = 0; at < 3; at++) await sweep(`settle-${at}`)
      await sleep(1_000)
      const counting = Promise.allSettled(['want/', 'seen/'].map(countWrites))
      const before = heldMb()
      const startMs = performance.now()
      for (let at = 0; at < idleSweeps; at++) await sweep(`quiet-${at}`)
      const sweepMs = (performance.now() - startMs) / idleSweeps
      const after = heldMb()
      ended.abort()
      await counting
      stop.abort()
      await client.close({ timeoutMs: 0 })
      await working.catch(() => undefined)
      const figures: readonly Figure[] = [
        { name: `first start of ${count} agents`, unit: 's', value: exactly(first), goal: { atMost: 10 } },
        { name: 'its CPU time', unit: 's', value: exactly((user + system) / 1e6) },
        { name: `a new command for ${count} agents`, unit: 's', value: exactly(second), goal: { atMost: 10 } },
        { name: 'records written without drift', unit: 'entries', value: exactly(writes), goal: { atMost: 0 } },
        { name: `a sweep of ${3 * count} resources`, unit: 'ms', value: exactly(sweepMs) },
        {
          name: `heap after ${idleSweeps} sweeps / before`,
          unit: 'x',
          value: exactly(after / before),
          goal: { atMost: 1.1 },
        },
        { name: 'heap of node and controller', unit: 'MB', value: exactly(after) },
      ]
      return { figures }
    }),
}

export const agents: Suite = {
  name: 'agents',
  description: 'managed agents: a fleet that starts, changes, and then stays converged',
  scenarios: [fleet],
}
